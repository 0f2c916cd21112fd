"""Preemptions on small clusters, beside an exhaustive search that knows only the manual's rules and the effects."""

import itertools
import random
from collections import Counter
from dataclasses import dataclass, field

import pytest

from scheduler.core.gang import effects, events
from scheduler.core.gang.preemption.eviction_contexts import RESTART_GPU_S
from tests.core.gang.tenants.teams import quota, tenant
from tests.support.small_core import NAMES, core, gang, nodes_of

GPUS = 4
MUCH_LESS = 0.75
SHAPES = [(1, 1), (1, 2), (1, 4), (1, 4), (2, 2), (2, 4), (2, 4), (3, 4)]


@dataclass(eq=False)
class Job:
    name: str
    tenant: str
    pods: int
    gpus: int
    priority: int
    serves: bool
    start: float
    nodes: list = field(default_factory=list)

    @property
    def size(self):
        return self.pods * self.gpus

    @property
    def rank(self):
        return -self.priority, not self.serves


def subsets(items):
    return (some for count in range(len(items) + 1) for some in itertools.combinations(items, count))


def size(jobs):
    return sum(each.size for each in jobs)


def giving_way(jobs, new, nominal, services_too=False):
    """Return the small jobs that borrow so that `new` fits beside the other `jobs`, or None. Later ones are preferred."""
    small = [each for each in reversed(jobs) if (services_too or not each.serves) and 3 * each.size <= new.size]
    able = [some for some in subsets(small) if size(jobs) + new.size - nominal <= size(some) <= new.size / 3]
    equals = [some for some in able if not any(each.serves or each.priority > new.priority for each in some)]

    def order(some):
        turns = sorted(map(small.index, some), reverse=True)
        return turns[:1], size(some), turns

    return min(equals or [some for some in able if size(some) < new.gpus], key=order, default=None)


def covered(jobs, nominal, services_too=False):
    found = []
    for job in sorted(jobs, key=lambda each: (each.rank, each.start)):
        if (small := giving_way(found, job, nominal, services_too)) is not None:
            found = [each for each in found if each not in small] + [job]
    return found


@dataclass
class Model:
    nominal: dict
    cordoned: set = field(default_factory=set)
    running: dict = field(default_factory=dict)

    def of(self, team):
        return [each for each in self.running.values() if each.tenant == team]

    def used(self, but=()):
        return Counter(node for each in self.running.values() if each not in but for node in each.nodes * each.gpus)

    def fits(self, new, victims):
        used = self.used(victims)
        return sum((GPUS - used[node]) // new.gpus for node in NAMES if node not in self.cordoned) >= new.pods

    def allowed(self, new):
        """Return the gangs that `new` may preempt, each with the rule that allows it."""
        own, nominal, used = self.of(new.tenant), self.nominal[new.tenant], self.used()
        claims = giving_way([each for each in own if each.rank <= new.rank], new, nominal) is not None
        is_near = 0 < size([*own, new]) - nominal < min(new.gpus, new.size // 3 + 1) and new in covered(
            [*own, new], nominal, True
        )
        is_covered = (claims or is_near) and new in covered([*own, new], nominal)
        is_short = sum(self.nominal.values()) > sum(used[node] if node in self.cordoned else GPUS for node in NAMES)
        is_within = size(each for each in [*own, new] if each.priority >= new.priority) <= nominal
        displaces_higher = any(each.priority > new.priority for each in {*own} - {*covered([*own, new], nominal)})
        found = {}
        for other in self.running.values():
            is_lower = other.priority < new.priority
            if other.tenant == new.tenant:
                found[other] = is_lower and "priority"
            elif not any(
                other in covered(self.of(other.tenant), self.nominal[other.tenant], each) for each in (False, is_short)
            ):
                is_far = other not in covered(self.of(other.tenant), self.nominal[other.tenant], True)
                if is_covered:
                    found[other] = (is_far or not displaces_higher) and "reclaim"
                else:
                    found[other] = (is_far if is_near else claims and is_lower) and "reclaim"
            else:
                found[other] = (
                    is_short
                    and is_covered
                    and is_within
                    and new.serves
                    and is_lower
                    and not other.serves
                    and "shortage"
                ) or (is_covered and other.size < new.size and self.can_exchange([other]) and "exchange")
        return {other: rule for other, rule in found.items() if rule}

    def can_exchange(self, jobs, further=()):
        """Return whether small borrowers of no lower priority replace covered jobs, if `further` gangs go too."""
        for team in {each.tenant for each in jobs}:
            own, lost = self.of(team), [each for each in jobs if each.tenant == team]
            staying = [each for each in own if each not in (*jobs, *further)]
            small = [each for each in staying if each.size < GPUS and each not in covered(own, self.nominal[team])]
            if size(staying) < self.nominal[team] or any(each.serves or each.size >= GPUS for each in lost):
                return False
            for least in {each.priority for each in lost}:
                if size(each for each in lost if each.priority >= least) > size(
                    each for each in small if each.priority >= least
                ):
                    return False
        return True

    def check(self, new, victims, started):
        """Return the rules that the victims fell under."""
        allowed = self.allowed(new)
        assert set(victims) <= allowed.keys(), "a covered gang, or one of the same tenant and priority, was evicted"

        def suffices(some):
            return self.fits(new, some) and self.can_exchange(
                [each for each in some if allowed[each] == "exchange"], some
            )

        def fits_by(*rules):
            return self.fits(new, [each for each in allowed if allowed[each] in rules])

        assert started == (fits_by("priority", "reclaim", "shortage") or any(map(suffices, subsets(list(allowed)))))
        assert not started or suffices(victims), "a tenant has lost more than it had borrowed"
        assert not any(self.fits(new, set(victims) - {each}) for each in victims), "a victim could have stayed"

        def work(some):
            return sum(each.size * (new.start - each.start) + each.pods * RESTART_GPU_S for each in some)

        def work_from(some, victim):
            return work(each for each in some if allowed[each] == allowed[victim] and each.priority >= victim.priority)

        for other in subsets(list(allowed)) if victims else ():
            # Priority comes before cost, so another set must not shift the loss to a higher one.
            if work(other) < MUCH_LESS * work(victims) and suffices(other):
                assert any(work_from(other, each) > work_from(victims, each) for each in other), (victims, other)
        rules = {allowed[each] for each in victims}
        assert "shortage" not in rules or not fits_by("priority", "reclaim")
        assert "exchange" not in rules or not fits_by("reclaim")
        return rules


def play(seed, shapes=SHAPES):
    """Only one gang waits at a time, so the order of the queue and fair share take no part."""
    dice, seen, now = random.Random(seed), Counter(), 0.0
    model = Model(
        dict(zip("abc", dice.choice([(12, 12, 0), (8, 8, 8), (12, 8, 4), (8, 8, 0), (16, 12, 0)]), strict=True))
    )
    teams = tuple(tenant(name, quota(gpus)) for name, gpus in model.nominal.items())
    machine = core(mode="skip", least_bandwidth=0, tenants=teams)
    for number in range(40):
        now += dice.choice((60, 600, 7200))
        if model.running and dice.random() < 0.2:
            machine.handle(events.GangFinished(model.running.pop(dice.choice(sorted(model.running))).name), now)
        if not model.cordoned and dice.random() < 0.04:
            model.cordoned.add(node := dice.choice(NAMES))
            machine.handle(events.NodeCordoned(node), now)
        new = Job(
            f"g{number}", dice.choice("abc"), *dice.choice(shapes), dice.choice((0, 0, 1, 2)), dice.random() < 0.25, now
        )
        asked = gang(new.name, new.pods, new.gpus, tenant=new.tenant, priority=new.priority, serves=new.serves)
        decided = machine.handle(events.GangSubmitted(asked), now)
        victims = [model.running[each.gang.name] for each in decided if isinstance(each, effects.Evict)]
        seen.update(model.check(new, victims, new.name in machine.placed_gangs))
        for each in victims if new.name in machine.placed_gangs else [new]:
            model.running.pop(each.name, None)
            machine.handle(events.GangCancelled(each.name), now)
        if new.name in machine.placed_gangs:
            new.nodes, model.running[new.name] = nodes_of(machine.placed_gangs[new.name].placement, machine), new
    return seen


@pytest.mark.slow
@pytest.mark.regression
def test_no_victim_is_needless():
    assert sum(map(play, range(300, 312)), Counter()).keys() == {"priority", "reclaim", "shortage"}


@pytest.mark.slow
@pytest.mark.regression
def test_no_victim_is_needless_among_small_jobs():
    shapes = [(1, 1), (1, 1), (1, 2), (1, 2), (1, 3), (1, 4), (2, 4)]
    assert "exchange" in sum((play(seed, shapes) for seed in range(30)), Counter())


@pytest.mark.slow
@pytest.mark.parametrize("first", range(100, 400, 50))
def test_no_victim_is_needless_in_many_more_histories(first):
    assert sum(map(play, range(first, first + 50)), Counter()).total() > 50
