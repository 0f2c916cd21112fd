"""Limits, guarantees and shares in random trees, against an account that knows only the specs and the effects."""

from dataclasses import replace

import pytest
from hypothesis import given, settings, strategies

from scheduler.core.gang import events
from scheduler.core.gang.preemption import candidates, victim_prechecks
from scheduler.core.model import gangs
from tests.core.gang.tenants.teams import B200, L40S, Teams, quota, tenant

CLUSTER = {L40S: 12, B200: 12, "": 24}
PARENTS = {"a": "east", "b": "east", "c": "west", "d": "west", "e": "", "east": "top", "west": "top", "top": ""}
LEAVES = ("a", "b", "c", "d", "e")

limits = strategies.sampled_from([None, None, 0, 2, 4])
kinds = strategies.sampled_from([(), ("",), ("",), (L40S,), (L40S, B200), ("", B200)])


@strategies.composite
def trees(draw):
    """Draw a tree in which no parent has less than its children."""
    made, nominal = {}, {}
    for name, parent in PARENTS.items():
        children = [child for child, above in PARENTS.items() if above == name]
        promised = {model: sum(nominal[child][model] for child in children) for model in CLUSTER}
        models = draw(strategies.sampled_from([(), ("",), ("", B200)]) if children else kinds)
        own = {model: promised[model] + draw(strategies.sampled_from([0, 0, 2, 4])) for model in models}
        nominal[name] = promised | own | ({"": sum(own.values())} if own and "" not in own else {})
        quotas = (quota(gpus, model, draw(limits), draw(limits)) for model, gpus in own.items())
        made[name] = tenant(name, *quotas, parent=parent, weight=draw(strategies.sampled_from([1, 1, 3])))
    return made


steps = strategies.lists(
    strategies.fixed_dictionaries(
        {
            "tenant": strategies.sampled_from([*LEAVES, "stranger"]),
            "count": strategies.integers(1, 3),
            "pods": strategies.integers(1, 2),
            "gpus": strategies.sampled_from([1, 2, 4]),
            "models": strategies.sampled_from([(), (), (L40S,), (B200,)]),
            "priority": strategies.sampled_from([0, 0, 1]),
            "min_member": strategies.sampled_from([0, 0, 1]),
        }
    )
    | strategies.tuples(strategies.sampled_from(["finish", "grow"]), strategies.integers(0, 20)),
    min_size=8,
    max_size=20,
)


def load(teams, tree, name, model):
    """Return what a tenant and its descendants hold, with the idle GPUs that its children do not lend."""
    total = teams.used(name, model) if name else teams.used("stranger", model)
    for child in (child for child in tree.values() if child.parent == name):
        own = [each for each in child.quotas if each.model == model and each.lending_limit]
        withheld = own[0].nominal.value - own[0].lending_limit.value if own else 0
        total += max(withheld, load(teams, tree, child.name, model))
    return total


def check_limits(teams, tree, idle):
    for name, spec in tree.items():
        for each in spec.quotas:
            if each.borrowing_limit is not None:
                assert load(teams, tree, name, each.model) <= each.nominal.value + each.borrowing_limit.value, name
        listed = {each.model for each in spec.quotas}
        if listed and "" not in listed:
            assert not any(teams.used(name, model) for model in {L40S, B200} - listed), name
    for model, gpus in CLUSTER.items():
        assert load(teams, tree, "", model) <= max(gpus, idle[model])


def check_prospects(machine):
    """The shortcut that spares a search for victims never hides one."""
    found = victim_prechecks.build_precheck(
        machine.ledger, machine.placed_gangs, machine.now, machine.gang_history.fair_share_preemptors
    )
    for entry in machine.queue.waiting.values():
        gang, context = (
            machine.ledger.trimmed_to_quota(entry.gang, within_nominal=True),
            machine.build_eviction_context(machine.now, entry.gang),
        )
        if not found.may_have_victims(entry.gang):
            assert not list(candidates.generate_candidate_sets(gang, context, shrink=True)), gang.name


@settings(max_examples=40, deadline=None)
@given(trees(), steps, strategies.sampled_from(["fifo", "skip", "easy", "quick"]), strategies.booleans())
def test_no_limit_is_exceeded_and_evictions_come_to_an_end(tree, steps, mode, evicts):
    teams = Teams.of(*tree.values(), mode=mode, preempt=evicts, defragment=evicts and mode == "skip", move_after_s=0.0)
    idle = {model: load(teams, tree, "", model) for model in CLUSTER}
    for step in steps:
        if isinstance(step, dict):
            teams.submit(**step)
        elif teams.holds:
            holding = teams.machine.placed_gangs[sorted(teams.holds)[step[1] % len(teams.holds)]]
            pods = len(holding.placement.grants)
            if step[0] == "finish":
                teams.finish(holding.gang.name)
            else:
                larger = replace(holding.gang, roles=(gangs.Role("worker", pods + 1, holding.gang.roles[0].request),))
                teams.handle(events.GangChanged(larger, (*range(pods), -1), evicts=True))
        check_limits(teams, tree, idle)
    teams.machine.check_invariants()
    check_prospects(teams.machine)
    for _ in range(teams.made + 2):
        before = len(teams.evictions)
        teams.handle(events.QueueAged(), 86_400)
        teams.handle(events.QueueAged(), 86_400)
        check_limits(teams, tree, idle)
        if len(teams.evictions) == before:
            return
    pytest.fail(f"gangs go on evicting each other: {[each.gang.name for each in teams.evictions[-6:]]}")


@settings(max_examples=10, deadline=None)
@given(strategies.permutations([0, 0, 4, 8, 12]), strategies.permutations(LEAVES), limits)
def test_every_tenant_gets_its_nominal_quota_back(nominals, arrivals, borrow):
    own = dict(zip(LEAVES, nominals, strict=True))
    leaves = [tenant(name, quota(gpus), parent=PARENTS[name]) for name, gpus in own.items()]
    east = tenant("east", quota(own["a"] + own["b"], borrow=borrow), parent="top")
    teams = Teams.of(*leaves, east, tenant("west", parent="top"), tenant("top"), preempt=True)
    for name in arrivals:
        teams.submit(name, 6)
    assert teams.usage() == {name: gpus for name, gpus in own.items() if gpus}


@settings(max_examples=4, deadline=None)
@given(
    strategies.lists(strategies.integers(1, 4), min_size=4, max_size=4),
    strategies.sampled_from(["skip", "quick", "fifo"]),
)
def test_shares_converge_to_the_weights_on_each_level(weights, mode):
    east, e, a, b = weights
    teams = Teams.of(
        tenant("east", weight=east, half_life_s=7200),
        tenant("e", weight=e, half_life_s=7200),
        tenant("a", parent="east", weight=a),
        tenant("b", parent="east", weight=b),
        nodes=(6, 0),
        mode=mode,
    )
    for name in "abe":
        teams.submit(name, 14, gpus=2)
    teams.churn(50)
    of_east = 24 * east / (east + e)
    wanted = {"a": of_east * a / (a + b), "b": of_east * b / (a + b), "e": 24 - of_east}
    assert teams.churn(50) == pytest.approx(wanted, abs=1.2), "within little more than half a gang"
