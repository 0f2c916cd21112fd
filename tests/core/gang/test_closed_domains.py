"""Domains that are closed to a gang: those of gangs from which it stays apart, refused nodes, and one that drains."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

import pytest
from hypothesis import given, settings, strategies

from scheduler.controller.messages import refusal_messages
from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.model import gangs, node_constraints, reasons, requests
from tests.core.placement import fleets
from tests.support.small_core import NAMES, core, gang

ALONE = gangs.Apart("rack", "replicas")


def starts(answer: Sequence[effects.Effect]) -> dict[str, str]:
    return {effect.gang.name: effect.placement.domain for effect in answer if isinstance(effect, effects.Start)}


def racks(machine: decision_machine.Machine) -> dict[str, set[str]]:
    """Return the racks of every gang that runs."""
    nodes = machine.scoring.topology.nodes
    return {
        holder.gang.name: {nodes[node].name[:2] for node in holder.placement.nodes} for holder in machine.placed_gangs
    }


def test_gangs_that_start_in_one_pass_stay_apart() -> None:
    machine = core()
    machine.handle(events.GangSubmitted(gang("all", 6)), 0)
    for name in "abc":
        machine.handle(events.GangSubmitted(gang(name, 1, 1, "rack", apart=ALONE)), 1)
    machine.handle(events.GangSubmitted(gang("other", 1, 1)), 1)
    assert set(starts(machine.handle(events.GangFinished("all"), 2))) == {"a", "b", "other"}
    assert racks(machine)["a"].isdisjoint(racks(machine)["b"])
    refused = machine.wait_reason("c")
    assert refused is not None and refused.reason is reasons.Reason.CLOSED and not refused.permanent
    assert set(starts(machine.handle(events.GangFinished("a"), 3))) == {"c"}


@settings(max_examples=50, deadline=None)
@given(data=strategies.data())
def test_gangs_of_one_group_never_share_a_rack(data: strategies.DataObject) -> None:
    machine = core(
        preempt=data.draw(strategies.booleans()), defragment=data.draw(strategies.booleans()), move_after_s=0.0
    )
    for step in range(25):
        name = f"g{data.draw(strategies.integers(0, 5))}"
        apart = data.draw(strategies.sampled_from((None, ALONE, gangs.Apart("node", "replicas"))))
        size, gpus = data.draw(strategies.integers(1, 3)), data.draw(strategies.sampled_from((1, 4)))
        asked = gang(name, size, gpus, priority=data.draw(strategies.integers(0, 2)), apart=apart)
        end = data.draw(strategies.booleans())
        machine.handle(events.GangFinished(name) if end else events.GangSubmitted(asked), step)
        machine.check_invariants()
        alone = [held for held in machine.placed_gangs if held.gang.apart]
        for held in alone:
            for other in alone:
                if other is not held:
                    assert not set(held.placement.nodes) & set(other.placement.nodes)
                    if ALONE in (held.gang.apart, other.gang.apart):
                        assert racks(machine)[held.gang.name].isdisjoint(racks(machine)[other.gang.name])


def test_a_gang_goes_elsewhere_when_a_node_refused_it() -> None:
    machine = core()
    first = gang("a", 1)
    home = starts(machine.handle(events.GangSubmitted(first), 0))["a"]
    machine.handle(events.GangCancelled("a"), 1)
    assert starts(machine.handle(events.GangSubmitted(gangs.with_excluded_domains(first, [home])), 2))["a"] != home
    machine.handle(events.GangCancelled("a"), 3)
    refused = machine.handle(events.GangSubmitted(gangs.with_excluded_domains(first, NAMES)), 4)
    assert [type(effect) for effect in refused] == [effects.Wait]
    assert starts(machine.handle(events.GangChanged(first), 5)) == {"a": home}


def overtaken(patience_s: float, steps: int = 400) -> float:
    """Let gangs of one node come for ever, each for 100 s, so that two racks never empty; return when a large one starts."""
    machine = core(patience_s=patience_s)
    ends: dict[str, float] = {}
    for step in range(steps):
        now = step * 15.0
        for name in [name for name, end in ends.items() if end <= now]:
            del ends[name]
            ends |= dict.fromkeys(starts(machine.handle(events.GangFinished(name), now)), now + 100)
        if step == 20:
            machine.handle(events.GangSubmitted(gang("large", 3, required="rack")), now)
        if "large" in machine.placed_gangs:
            return now - 300
        ends |= dict.fromkeys(starts(machine.handle(events.GangSubmitted(gang(f"s{step}", 1)), now)), now + 100)
        machine.check_invariants()
    return float("inf")


def test_a_large_gang_is_overtaken_for_a_bounded_time() -> None:
    assert overtaken(0) == float("inf")
    assert 200 <= overtaken(200) <= 200 + 100 + 15


def test_one_rack_drains_for_a_gang_that_waits_too_long_and_opens_when_it_starts() -> None:
    machine = core(patience_s=10)
    for name in "abcdef":
        machine.handle(events.GangSubmitted(gang(name, 1)), 0)
    machine.handle(events.GangSubmitted(gang("large", 3, required="rack")), 0)
    for number in range(6):
        machine.handle(events.GangSubmitted(gang(f"s{number}", 1)), 1)
    assert set(starts(machine.handle(events.GangFinished("a"), 5))) == {"s0"}
    for name in "bcdef":
        began = starts(machine.handle(events.GangFinished(name), 20))
        if "large" in began:
            assert (
                not machine.reservations.of_starving_gangs
                or machine.reservations.of_starving_gangs[0].owner.name != "large"
            )
            return
        assert (
            machine.reservations.of_starving_gangs and machine.reservations.of_starving_gangs[0].owner.name == "large"
        )
        assert (
            len({node[:2] for node in machine.reservations.of_starving_gangs[0].nodes}) == 1
            and len(machine.reservations.of_starving_gangs[0].nodes) == 3
        )
        assert machine.reservations.of_starving_gangs[0].nodes.isdisjoint(began.values())
    assert "large" in starts(machine.handle(events.GangFinished("s0"), 21))


def domains_of(machine: decision_machine.Machine, level: str, but: str = "") -> Counter[str]:
    """Count the pods of balanced gangs by domain, empty ones too."""
    name = {"node": slice(None), "rack": slice(2)}[level]
    counts = Counter(dict.fromkeys({node[name] for node in NAMES}, 0))
    nodes = machine.scoring.topology.nodes
    for held in machine.placed_gangs:
        if held.gang.name != but and any(rule.level == level for rule in held.gang.balances):
            counts.update(nodes[grant.node].name[name] for grant in held.placement.grants)
    return counts


@pytest.mark.parametrize(("level", "counts"), [("rack", [2, 2]), ("node", [0, 0, 1, 1, 1, 1])])
def test_lone_pods_with_one_rule_are_spread_also_when_they_start_in_one_pass(level: str, counts: list[int]) -> None:
    machine = core()
    machine.handle(events.GangSubmitted(gang("all", 6)), 0)
    even = (gangs.Balance(level, "app=serve", skew=1),)
    for number in range(4):
        machine.handle(events.GangSubmitted(gang(f"serve-{number}", 1, 1, balances=even)), 1)
    machine.handle(events.GangFinished("all"), 2)
    assert sorted(domains_of(machine, level).values()) == counts


@pytest.mark.parametrize(("wanted", "counts"), [(2, [2, 2]), (3, [1, 1])])
def test_the_emptiest_domain_counts_as_empty_while_there_are_too_few(wanted: int, counts: list[int]) -> None:
    machine = core()
    rule = (gangs.Balance("rack", "app=serve", skew=1, wanted=wanted),)
    for number in range(4):
        machine.handle(events.GangSubmitted(gang(f"serve-{number}", 1, 1, balances=rule)), 1)
    assert sorted(domains_of(machine, "rack").values()) == counts
    refusal = machine.wait_reason("serve-3")
    assert "it has to be spread over rack" in refusal_messages.detail(refusal) if refusal else wanted == 2


@settings(max_examples=40, deadline=None)
@given(data=strategies.data())
def test_no_pod_starts_where_kube_scheduler_would_refuse_it(data: strategies.DataObject) -> None:
    """By its own rule: the pods of a domain, with the new one, exceed those of the emptiest by no more than the skew."""
    machine = core()
    for step in range(25):
        name, skew = f"g{data.draw(strategies.integers(0, 12))}", data.draw(strategies.integers(0, 2))
        level = data.draw(strategies.sampled_from(("rack", "node")))
        if data.draw(strategies.integers(0, 3)) == 0:
            machine.handle(events.GangFinished(name), step)
            continue
        rule = gangs.Balance(level, "one", skew=skew, most=0 if skew else 1)
        for started, domain in starts(
            machine.handle(events.GangSubmitted(gang(name, 1, 1, balances=(rule,))), step)
        ).items():
            wanted = machine.placed_gangs[started].gang.balances[0]
            others = domains_of(machine, wanted.level, but=started)
            pods = others[domain if wanted.level == "node" else domain[:2]]
            assert pods + 1 - min(others.values()) <= wanted.skew if wanted.skew else not pods


def test_wishes_decide_where_there_is_a_choice_and_only_there() -> None:
    apart = (gangs.Balance("node", "web", most=1, soft=True),)
    machine = core()
    for number in range(7):
        machine.handle(events.GangSubmitted(gang(f"web-{number}", 1, 1, balances=apart)), 0)
        assert max(domains_of(machine, "node").values()) == (1 if number < 6 else 2)


@pytest.mark.parametrize("most", [0, 1], ids=["spread", "anti-affinity"])
def test_a_wish_that_can_not_be_met_is_broken_as_little_as_possible(most: int) -> None:
    """The emptiest node is full of other work."""
    rules = tuple(gangs.Balance(level, "web", most, 1 - most, soft=True) for level in ("node", "rack"))
    machine = core()
    machine.handle(events.GangSubmitted(gang("other", 1)), 0)
    for number in range(11):
        machine.handle(events.GangSubmitted(gang(f"web-{number}", 1, 1, balances=rules)), 0)
    assert sorted(domains_of(machine, "rack").values()) == [5, 6]
    assert sorted(domains_of(machine, "node").values()) == [0, 2, 2, 2, 2, 3]


def test_preferred_nodes_come_first_and_avoided_ones_last() -> None:
    spot = node_constraints.Requirement("capacity", "In", ("spot",))
    paths = {name: ("b0", name[:2]) for name in NAMES}
    labels = {NAMES[0]: ((node_constraints.AVOIDED_TAINTS_LABEL, "true"),), NAMES[5]: (("capacity", "spot"),)}
    built = {name: replace(fleets.machine(name, 4, 16), labels=labels.get(name, ())) for name in NAMES}
    machine = core()
    machine.handle(events.TopologyChanged(fleets.compiled(fleets.fleet(paths, built))), 0)
    request = requests.PodRequest(gpus=4, nodes=node_constraints.NodeConstraints(preferred=((100, (spot,)),)))
    order = []
    for number in range(6):
        gang = gangs.Gang(f"g{number}", (gangs.Role("w", 1, request),))
        order += starts(machine.handle(events.GangSubmitted(gang), 1)).values()
    assert order[0] == NAMES[5] and order[-1] == NAMES[0] and len(order) == 6


SPOT = node_constraints.Requirement("capacity", "In", ("spot",))


def labelled(**labels: dict[str, str]) -> decision_machine.Machine:
    """Return a machine with labels on some of its nodes."""
    paths = {name: ("b0", name[:2]) for name in NAMES}
    built = {name: replace(fleets.machine(name, 4, 16), labels=tuple(labels.get(name, {}).items())) for name in NAMES}
    machine = core()
    machine.handle(events.TopologyChanged(fleets.compiled(fleets.fleet(paths, built))), 0)
    return machine


def test_who_tolerates_a_taint_that_asks_likes_its_nodes_as_much_as_others() -> None:
    taints = node_constraints.format_avoided_taints([("team", "ml", "PreferNoSchedule")])
    machine = labelled(**{NAMES[4]: {node_constraints.AVOIDED_TAINTS_LABEL: taints, "capacity": "spot"}})
    tolerations = (node_constraints.Toleration("team", "Equal", "ml", "PreferNoSchedule"),)
    for name, tolerated in (("others", ()), ("ml", tolerations)):
        admission = node_constraints.NodeConstraints(preferred=((100, (SPOT,)),), tolerations=tolerated)
        role = gangs.Role("w", 1, requests.PodRequest(gpus=4, nodes=admission))
        [node] = starts(machine.handle(events.GangSubmitted(gangs.Gang(name, (role,))), 1)).values()
        assert (node == NAMES[4]) is bool(tolerated)


def test_nodes_are_taken_in_the_order_of_many_weights() -> None:
    machine = core()
    named = (
        node_constraints.Requirement(node_constraints.NODE_NAME_FIELD, "In", (name,), field=True) for name in NAMES
    )
    wishes = node_constraints.NodeConstraints(
        preferred=tuple((weight, (each,)) for weight, each in enumerate(named, 1))
    )
    for node in reversed(NAMES):
        asked = gangs.Gang(node, (gangs.Role("w", 1, requests.PodRequest(gpus=4, nodes=wishes)),))
        assert starts(machine.handle(events.GangSubmitted(asked), 1)) == {node: node}


def test_pods_that_join_a_gang_keep_off_its_nodes_if_they_wish_to() -> None:
    machine, rules = core(), (gangs.Balance("node", "web", most=1, soft=True),)
    machine.handle(events.GangSubmitted(gang("g", 1, 1, balances=rules)), 0)
    for size in (2, 3):
        machine.handle(events.GangChanged(gang("g", size, 1, balances=rules), (*range(size - 1), -1)), size)
    assert len(set(machine.placed_gangs["g"].placement.nodes)) == 3


@pytest.mark.parametrize("wish", [{"most": 1}, {"skew": 1}])
@pytest.mark.parametrize("size", [4, len(NAMES), 2 * len(NAMES)])
def test_pods_that_join_a_gang_together_keep_off_each_other_if_they_wish_to(size: int, wish) -> None:
    machine, rules = core(), (gangs.Balance("node", "web", soft=True, **wish),)
    machine.handle(events.GangSubmitted(gang("g", 1, 1, balances=rules)), 0)
    machine.handle(events.GangChanged(gang("g", size, 1, balances=rules), (0, *[-1] * (size - 1))), 1)
    nodes = [grant.node for grant in machine.placed_gangs["g"].placement.grants]
    assert len(nodes) == size
    assert max(map(nodes.count, nodes)) == -(-size // len(NAMES))


def test_each_role_has_its_own_wishes() -> None:
    wish = node_constraints.NodeConstraints(preferred=((100, (SPOT,)),))
    for wishing in ("driver", "worker", "both"):
        machine = labelled(**{NAMES[3]: {"capacity": "spot"}, NAMES[4]: {"capacity": "spot"}})
        roles = tuple(
            gangs.Role(
                name,
                1,
                requests.PodRequest(
                    gpus=4, nodes=wish if wishing in (name, "both") else node_constraints.NodeConstraints()
                ),
            )
            for name in ("driver", "worker")
        )
        machine.handle(events.GangSubmitted(gangs.Gang("g", roles)), 1)
        nodes = [NAMES[grant.node] for grant in machine.placed_gangs["g"].placement.grants]
        for role, node in zip(("driver", "worker"), nodes, strict=True):
            assert wishing not in (role, "both") or node in NAMES[3:5]


def test_one_role_has_its_wish_where_another_can_not() -> None:
    machine = labelled(**{NAMES[4]: {"capacity": "spot"}, NAMES[1]: {"disk": "fast"}})
    taken = gangs.Gang(
        "t", (gangs.Role("w", 1, requests.PodRequest(gpus=4, nodes=node_constraints.NodeConstraints((SPOT,)))),)
    )
    machine.handle(events.GangSubmitted(taken), 1)
    fast = node_constraints.Requirement("disk", "In", ("fast",))
    roles = [
        gangs.Role(
            name, 1, requests.PodRequest(gpus=4, nodes=node_constraints.NodeConstraints(preferred=((1, (wish,)),)))
        )
        for name, wish in (("driver", SPOT), ("worker", fast))
    ]
    machine.handle(events.GangSubmitted(gangs.Gang("g", tuple(roles))), 2)
    assert NAMES[machine.placed_gangs["g"].placement.grants[1].node] == NAMES[1]
