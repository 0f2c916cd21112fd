"""Whatever users write, quotas, time limits and maintenance hold. The models know only the specs and the effects."""

import math
from collections import Counter
from types import SimpleNamespace

from hypothesis import example, given, settings, strategies

from scheduler.controller.messages import eviction_advice, unavailable_nodes
from scheduler.core.gang import effects, events
from scheduler.core.gang.diagnosis import verdicts
from scheduler.core.model.advance_reservations import AdvanceReservation
from scheduler.core.model.time_limits import TimeLimits
from scheduler.inputs.workloads import gang_specs
from tests.core.gang.tenants.teams import quota, tenant
from tests.core.gang.time_model import Days, Eviction
from tests.support.small_core import core, gang

one_of = strategies.sampled_from
LEAVES = "abc"
PARENTS = strategies.fixed_dictionaries({name: one_of(["", "east", "west"]) for name in LEAVES})
NODES = one_of([(6, 0, 0), (3, 2, 1), (2, 2, 2), (0, 4, 1)]).map(lambda nodes: dict(zip(LEAVES, nodes, strict=True)))
MODES = one_of(["skip", "quick"])
PROTECTIONS = one_of(["", "annotation", "cooldown", "budget"])
USERS = strategies.tuples(one_of([*LEAVES, "stranger"]), one_of([0, 5, 10**9]), PROTECTIONS)
FOR_GANGS = {
    Eviction.PREEMPTED,
    Eviction.RECLAIMED,
    Eviction.FAIR_SHARE,
    Eviction.SHORTAGE,
    Eviction.SOFT_LIMIT,
    Eviction.MOVED,
}


class Witness:
    """A machine whose every eviction must name the gang that starts next, if it is for a gang."""

    def __init__(self, parents, nodes, times=None, **config):
        leaves = [tenant(name, quota(4 * nodes[name]), parent=parents[name]) for name in LEAVES]
        east = tenant("east", times=times or TimeLimits())
        self.machine = core(tenants=(*leaves, east, tenant("west")), **config)

    def __getattr__(self, name):
        return getattr(self.machine, name)

    def handle(self, event, now):
        decided = self.machine.handle(event, now)
        for turn, effect in enumerate(decided):
            if isinstance(effect, effects.Evict) and effect.reason in FOR_GANGS:
                starts = next(each.gang for each in decided[turn:] if isinstance(each, effects.Start))
                assert effect.by == effects.Claimant(starts.name, starts.tenant)
            elif isinstance(effect, effects.Evict) and effect.reason is Eviction.RESERVED:
                assert effect.detail == "window"
        return decided


def submit(days, user, pods=1, lasts_s=math.inf, **fields):
    (team, priority, protection), name = user, f"g{len(days.lasts_s)}"
    days.submit(
        gang(name, pods, tenant=team, priority=priority, preemptible=protection != "annotation", **fields), lasts_s
    )
    if protection == "cooldown":
        days.send(events.GangHangs(name, cooldown=True))
    elif protection == "budget":
        days.send(events.BudgetsChanged(name, 1))
    days.until(days.now + 10)
    return name


@settings(max_examples=30, deadline=None)
@given(PARENTS, NODES, strategies.lists(USERS, min_size=7, max_size=14), MODES)
def test_no_setting_of_a_user_keeps_a_tenant_from_its_quota(parents, nodes, users, mode):
    days, wanted, protected = Days(Witness(parents, nodes, mode=mode, preempt=True)), Counter(), Counter()
    for user in users:
        submit(days, user)
        wanted[user[0]] += 1
        protected[user[0]] += user[2] in ("annotation", "cooldown")
        used = Counter(run.gang.tenant for run in days.running.values())
        assert all(used[name] >= min(wanted[name], nodes[name]) for name in LEAVES)
        for run in days.runs:
            if run.eviction and not run.gang.preemptible:
                assert protected[run.gang.tenant] > nodes.get(run.gang.tenant, 0), "protection holds within the quota"


OWN = strategies.fixed_dictionaries(
    {"pods": one_of([1, 2, 4]), "time_limit_s": one_of([0, 70, 10**6]), "expected_s": one_of([0, 1])}
)


@settings(max_examples=30, deadline=None)
@given(
    PARENTS,
    NODES,
    strategies.lists(strategies.tuples(USERS, OWN), min_size=3, max_size=7),
    one_of([35, 150]),
    strategies.booleans(),
)
def test_no_gang_outlasts_a_time_limit_or_enters_a_maintenance_window(parents, nodes, users, start, preempt):
    limits = TimeLimits(min_runtime_s=30, limit_s=300)
    days = Days(Witness(parents, nodes, TimeLimits(limit_s=200), preempt=preempt, limits=limits))
    days.book(AdvanceReservation("window", start, start + 100, domains=("r0",), drain_s=30))
    for user, own in users:
        submit(days, user, **own)
    days.until(math.inf)
    for run in days.runs:
        limit_s = min(run.gang.time_limit_s or math.inf, 200 if parents.get(run.gang.tenant) == "east" else 300)
        assert run.end - run.start == limit_s if run.eviction is Eviction.TIME_LIMIT else run.end - run.start < limit_s
        assert run.end <= start or run.start >= start + 100 or not any(node.startswith("r0") for node in run.nodes)
    assert sorted(run.gang.name for run in days.runs if run.eviction is Eviction.TIME_LIMIT) == sorted(days.lasts_s)


@settings(max_examples=15, deadline=None)
@given(PARENTS, USERS.filter(lambda user: user[0] != "a"), MODES)
def test_no_borrower_outlasts_its_soft_limit_while_the_owner_waits(parents, user, mode):
    days = Days(
        Witness(parents, {"a": 4, "b": 1, "c": 1}, mode=mode, limits=TimeLimits(soft_limit_s=50), preempt=False)
    )
    borrower, owner = submit(days, user, 6, soft_limit_s=10**6), submit(days, ("a", 0, ""), 2)
    days.until(60)
    assert days.history() == [(borrower, 0, 50, Eviction.SOFT_LIMIT), (owner, 50, math.inf, None)]


@settings(max_examples=40, deadline=None)
@given(
    strategies.lists(strategies.tuples(one_of("ab"), one_of([0, 5]), PROTECTIONS), min_size=1, max_size=5),
    strategies.sets(one_of(["a", "east"])),
    strategies.sets(one_of("ab")),
    one_of(["", "east"]),
    strategies.booleans(),
)
@example([("b", 0, ""), ("a", 0, "")], {"a", "east"}, set(), "east", False)
def test_a_wait_names_all_that_blocks_it(users, capped, with_minimum, parent_of_b, maintenance):
    """The waiting gang needs the whole cluster, so every gang that stays is in its way."""

    def team(name, gpus, parent):
        times = TimeLimits(min_runtime_s=1000 if name in with_minimum else None)
        return tenant(name, quota(gpus, borrow=0 if name in capped else None), parent=parent, times=times)

    days = Days(core(tenants=(team("a", 24, "east"), team("b", 0, parent_of_b), team("east", 24, "")), preempt=True))
    running = {submit(days, user): user for user in users}
    if maintenance:
        days.book(AdvanceReservation("window", 500, 600, domains=("r0",), drain_s=500))
    name = submit(days, ("a", 9, ""), 6)
    blockers = {"window"} if maintenance else set()
    for other, (owner, _, protection) in running.items():
        if owner in with_minimum or (owner == "a" and protection in ("annotation", "cooldown")):
            blockers.add(other)
    assert (name in days.waiting) == bool(blockers)
    if not blockers:
        return
    paths = {"a": {"a", "east"}, "b": {parent_of_b}}
    blockers |= {limited for owner, _, _ in users for limited in paths[owner] & capped}
    wait = SimpleNamespace(
        machine=days.machine,
        refusal=days.machine.wait_reason(name),
        workload=SimpleNamespace(gang=days.machine.queue.waiting[name].gang, members=()),
        objects=gang_specs.NOTHING,
        cooldown_end=lambda other: math.inf if running[other][2] == "cooldown" else 0,
        epoch_s=0,
        is_far_back=False,
        further=(),
    )
    finders = eviction_advice.not_preempted, unavailable_nodes.booked
    verdict = verdicts.explain_rejection_with_remedies(days.machine, wait.workload.gang, wait.refusal)
    limits = (each for each in verdict.further if each.reason == "OverLimit")
    facts = repr(
        [
            *wait.refusal.causes,
            *(each.get_fact("tenant") for each in limits),
            *(cause for find in finders for cause in find(wait)),
        ]
    )
    assert {each for each in (*running, "window", *capped) if repr(each) in facts} == blockers
