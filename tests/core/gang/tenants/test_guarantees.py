"""The guarantees of quotas in random trees, against a model that knows only the specs and the effects.

Pods fill their nodes, so the model counts nodes. Each seed draws a tree, settings, reservations and events.
"""

import itertools
import math
import random
from collections import Counter
from dataclasses import dataclass, field

import pytest

from scheduler.core.gang import effects, events
from scheduler.core.model.advance_reservations import AdvanceReservation
from scheduler.core.model.time_limits import TimeLimits
from tests.core.gang.tenants.teams import quota, tenant
from tests.support.small_core import NAMES, core, gang, nodes_of

LEAVES = "abc"


@dataclass
class Model:
    """Amounts are in nodes. `booked` has the tenant of each reserved node, or "" for maintenance."""

    parent: dict
    nominal: dict
    cap: dict
    min_runtime: set
    booked: dict
    preempt: bool
    waiting: dict = field(default_factory=dict)
    running: dict = field(default_factory=dict)
    planned: set = field(default_factory=set)
    seen: Counter = field(default_factory=Counter)

    def path(self, name):
        return [name, *self.path(self.parent[name])] if name else []

    def side(self, one, other):
        return [name for name in self.path(one.tenant) if name not in self.path(other.tenant)]

    def used(self, name, but=()):
        return sum(each.size for each in self.running if name in self.path(each.tenant) and each not in but)

    def is_within(self, name, new):
        return self.used(name) + new.size <= self.nominal[name]

    def usable(self, new):
        return {node for node in NAMES if self.booked.get(node, new.tenant) in self.path(new.tenant)}

    def fits(self, new, but=()):
        taken = {node for each, nodes in self.running.items() if each not in but for node in nodes}
        allowed = all(self.used(name, but) + new.size <= self.cap[name] for name in self.path(new.tenant))
        return allowed and len(self.usable(new) - taken) >= new.size

    def is_reclaimable(self, other):
        return other.preemptible and other.tenant not in self.min_runtime

    def are_borrowed(self, victims, owner):
        """In some order, each victim's side of the tree is above its quotas. For a started one, plans do not count."""

        def is_over(victim, before):
            but = {*before, *(() if victim in self.planned else self.planned)}
            return all(self.used(name, but) > self.nominal[name] for name in self.side(victim, owner))

        orders = itertools.permutations(victims)
        return any(all(is_over(each, order[:turn]) for turn, each in enumerate(order)) for order in orders)

    def check_loan(self, new, nodes, fifo, swapped):
        """Nothing is lent that a waiting owner needs, unless it can be reclaimed at once.

        The nodes of the borrower's own victims are `swapped`: they were lent already, and the owner may wait for others.
        """
        for owner in self.waiting.values():
            borrows = owner.tenant != new.tenant and not any(
                self.is_within(each, new) for each in self.side(new, owner)
            )
            own = [each for each in self.waiting.values() if each.tenant == owner.tenant]
            within = self.used(owner.tenant) + sum(each.size for each in own) <= self.nominal[owner.tenant]
            if not (borrows and within and self.fits(owner, self.running)) or (fifo and len(own) > 1):
                continue
            self.seen["loans beside an owner"] += 1
            if self.preempt and owner.preempts and self.is_reclaimable(new):
                continue
            left = self.usable(owner).difference(nodes, *self.running.values())
            if nodes <= swapped:
                left = self.usable(owner) - nodes
            assert nodes.isdisjoint(self.usable(owner)) or len(left) >= owner.size, (new, owner)
            for name in set(self.path(new.tenant)) & set(self.path(owner.tenant)):
                assert self.used(name) + new.size + owner.size <= self.cap[name], (new, owner)

    def check_victims(self, new, victims):
        """Victims are on nodes that the gang may use. An owner takes only what is borrowed, and its own work last."""
        for victim in victims:
            self.seen["victims beside bookings"] += bool(self.booked)
            assert self.running[victim] & self.usable(new), (new, victim)
        if not victims or not self.is_within(new.tenant, new):
            return
        others = [each for each in victims if each.tenant != new.tenant]
        assert self.are_borrowed(others, new), (new, others)
        self.seen["reclaims"] += bool(others)
        if len(others) < len(victims):
            able = [each for each in self.running if each.tenant != new.tenant and self.is_reclaimable(each)]
            able = [each for each in able if self.running[each] & self.usable(new)]
            for some in (some for count in range(len(able)) for some in itertools.combinations(able, count + 1)):
                assert not (self.fits(new, some) and self.are_borrowed(some, new)), (new, victims, some)

    def apply(self, answer, machine):
        victims = []
        for effect in answer:
            if isinstance(effect, effects.Evict):
                victims.append(effect.gang)
            elif isinstance(effect, effects.Reject):
                del self.waiting[effect.gang.name]
            elif isinstance(effect, effects.Start):
                new, nodes = self.waiting.pop(effect.gang.name), set(nodes_of(effect.placement, machine))
                self.check_victims(new, victims)
                swapped = {node for each in victims if each.tenant == new.tenant for node in self.running[each]}
                self.running = {each: own for each, own in self.running.items() if each not in victims}
                self.check_loan(new, nodes, machine.config.mode == "fifo", swapped)
                self.waiting |= {each.name: each for each in victims}
                self.running[new], self.planned, victims = nodes, self.planned - set(victims) | {new}, []
        assert not victims


def draw(rng, preempt):
    parent = {name: rng.choice(["", "east", "east", "top"]) for name in LEAVES} | {"east": "top", "top": ""}
    nominal = dict(zip(LEAVES, rng.choice([(6, 0, 0), (4, 2, 0), (4, 1, 1), (3, 1, 0), (2, 2, 2)]), strict=True))
    for name in ("east", "top"):
        nominal[name] = sum(nominal[child] for child in parent if parent[child] == name)
    borrow = {name: rng.choice([None, None, None, 0, 2]) for name in parent}
    cap = {name: math.inf if borrow[name] is None else nominal[name] + borrow[name] for name in parent}
    booked = {node: rng.choice(["", *LEAVES, "east"]) for node in rng.sample(NAMES, rng.choice([0, 0, 1, 2]))}
    model = Model(parent, nominal, cap, {name for name in LEAVES if rng.random() < 0.2}, booked, preempt)
    tenants = tuple(
        tenant(
            name,
            quota(4 * nominal[name], borrow=borrow[name] and 4 * borrow[name]),
            parent=parent[name],
            times=TimeLimits(min_runtime_s=1e6 if name in model.min_runtime else None),
        )
        for name in parent
    )
    mode = rng.choice(["quick", "quick", "skip", "easy", "fifo"])
    return model, core(tenants=tenants, mode=mode, preempt=preempt, reservation_s=1e6)


def play(seed, preempt):
    rng, clock = random.Random(seed), itertools.count()
    model, machine = draw(rng, preempt)

    def send(event):
        model.apply(machine.handle(event, float(next(clock))), machine)
        for each in [each for each in model.running if each in model.planned and rng.random() < 0.7]:
            model.planned.discard(each)
            model.apply(machine.handle(events.Bound(each.name), machine.now), machine)

    def finish():
        ended = rng.choice(list(model.running))
        del model.running[ended]
        send(events.GangFinished(ended.name))

    calendar = (AdvanceReservation(node, 0, 1e6, owner, domains=(node,)) for node, owner in model.booked.items())
    send(events.CalendarChanged(tuple(calendar)))
    for number in range(24):
        if model.running and rng.random() < 0.35:
            finish()
            continue
        fields = {"priority": rng.randrange(3), "preemptible": rng.random() < 0.75, "preempts": rng.random() < 0.85}
        new = gang(f"g{number}", rng.choice([1, 1, 2, 3]), tenant=rng.choice(LEAVES), **fields)
        model.waiting[new.name] = new
        send(events.GangSubmitted(new))
    while model.running:
        finish()
    able = [model.fits(each) for each in model.waiting.values()]
    is_blocked = machine.config.mode in ("fifo", "easy") and not all(able)
    assert is_blocked or not any(able), "gangs wait for each other in an empty cluster"
    return model.seen


@pytest.mark.regression
@pytest.mark.parametrize("preempt", [False, True])
def test_the_guarantees_hold(preempt):
    seen = sum((play(seed, preempt) for seed in range(40)), Counter())
    assert seen["loans beside an owner"] and (not preempt or (seen["reclaims"] and seen["victims beside bookings"]))


@pytest.mark.slow
@pytest.mark.parametrize("preempt", [False, True])
def test_the_guarantees_hold_in_many_more_trees(preempt):
    assert sum((play(seed, preempt) for seed in range(40, 150)), Counter())


def test_maintenance_is_refused_only_if_the_bookings_by_count_have_nowhere_to_go():
    for rng in map(random.Random, range(20)):
        machine, sizes = core(), [rng.randint(1, 2) for _ in range(rng.randint(1, 3))]
        teams = [
            AdvanceReservation(name, 100, 300, name, gpus=4 * size) for name, size in zip(LEAVES, sizes, strict=False)
        ]
        service = AdvanceReservation("service", 200, 400, domains=tuple(rng.sample(NAMES, rng.randint(1, 3))))
        machine.handle(events.CalendarChanged(tuple(teams)), 0.0)
        machine.handle(events.CalendarChanged((*teams, service)), rng.choice([1.0, 150.0]))
        booked = [each.booking.nodes for each in machine.calendar.entries.values() if not each.refusal]
        every = [*sizes, len(service.domains)]
        assert list(map(len, booked)) == (every if sum(every) <= len(NAMES) else sizes)
        assert max(Counter(itertools.chain(*booked)).values()) == 1
