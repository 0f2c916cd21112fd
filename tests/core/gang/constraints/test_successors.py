"""Missing pods go where their whole gang is fastest, within all that it asks for."""

import itertools
import random

import pytest

from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.model import gangs, node_constraints, reasons, requests
from scheduler.core.snapshot import snapshots
from tests.core.gang.constraints.mixed_fleets import machine, occupy
from tests.support import installed

ONE, TWO, EIGHT = (requests.PodRequest(gpus=gpus) for gpus in (1, 2, 8))


def adopt(core: decision_machine.Machine, gang: gangs.Gang, *places: tuple[int, int]) -> None:
    grants = tuple(snapshots.Grant(node, mask, snapshots.FULL) for node, mask in places)
    core.handle(events.Adopted(gang, grants), 0)
    assert core.placed_gangs[gang.name].placement.grants == grants


def nodes(core: decision_machine.Machine) -> list[int]:
    return [grant.node for grant in core.placed_gangs["g"].placement.grants]


def test_a_successor_stays_in_the_preferred_rack_of_its_role() -> None:
    core, near = machine(r0n0="hgx-h100", r1n0="hgx-h100"), gangs.TopologyConstraint(preferred="rack")
    gang = gangs.Gang("g", (gangs.Role("a", 3, TWO, near), gangs.Role("b", 1, TWO, near)))
    adopt(core, gang, (0, 0b11), (0, 0b1100), (0, 0b110000), (1, 0b11))
    core.handle(events.GangChanged(gang, (0, 1, -1, 3)), 1)
    assert nodes(core) == [0, 0, 0, 1]


@pytest.mark.parametrize("busy", [0, 0b1111_0000, 0b1111_1000])
@pytest.mark.parametrize("lost", [1, 2, 3])
def test_successors_keep_a_spread_that_counts_pods_of_others(busy: int, lost: int) -> None:
    """Two such pods are on the first node. It has the fewest GPUs of the gang, and if it is busy the fewest free ones."""
    core = machine(r0n0="hgx-h100", r0n1="hgx-h100")
    rule = gangs.Balance("node", "app", skew=1, there=(("r0n0", 2),))
    gang = gangs.Gang("g", (gangs.Role("w", 6, requests.PodRequest(gpus=1)),), balances=(rule,))
    if busy:
        occupy(core, "r0n0", busy)
    adopt(core, gang, (0, 1), (0, 2), (1, 1), (1, 2), (1, 4), (1, 8))
    core.handle(events.GangChanged(gang, (*range(6 - lost), *[-1] * lost)), 1)
    assert nodes(core) == [0, 0, 1, 1, 1, 1]


def test_a_slower_place_beside_ending_pods_is_taken_where_theirs_are_no_better() -> None:
    core = machine(r0n0="hgx-h100", r0n1="dgx-1v")
    gang = gangs.Gang("g", (gangs.Role("w", 4, TWO, segment=gangs.Segment(2, "node")),))
    occupy(core, "r0n1", 0b11)
    adopt(core, gang, (0, 0b11), (0, 0b1100), (1, 0b110000), (1, 0b11000000))
    done = core.handle(events.GangChanged(gang, (-1, -1, 2, -1), (0, 1, 3)), 1)
    assert [type(effect) for effect in done] == [effects.Refill]


@pytest.mark.parametrize("shut", list(itertools.combinations(range(2, 8), 2)))
def test_gpus_that_are_closed_count_as_those_that_are_taken(shut: tuple[int, ...]) -> None:
    speeds, mask = [], sum(1 << gpu for gpu in shut)
    lost = sum([1 << gpu for gpu in range(2, 8) if gpu not in shut][:2])
    for closed in ((node_constraints.format_device_exclusion("r0n0", [f"gpu-{gpu}" for gpu in shut]),), ()):
        core, pod = (
            machine(r0n0="dgx-1v"),
            requests.PodRequest(gpus=2, nodes=node_constraints.NodeConstraints(closed=closed)),
        )
        gang = gangs.Gang("g", (gangs.Role("w", 2, pod),))
        if not closed:
            occupy(core, "r0n0", mask)
        adopt(core, gang, (0, 0b11), (0, lost))
        core.handle(events.GangChanged(gang, (0, -1)), 1)
        assert not core.placed_gangs["g"].placement.grants[1].mask & mask
        used = sum(grant.mask for grant in core.placed_gangs["g"].placement.grants)
        speeds.append(core.scoring.topology.shapes[0].all_reduce_mb_s(used))
    assert speeds[0] == speeds[1]


def test_a_gang_that_lost_all_pods_keeps_its_roles_apart() -> None:
    core = machine(r0n0="hgx-h100", r0n1="hgx-h100")
    roles = gangs.Role("a", 1, TWO), gangs.Role("b", 1, TWO)
    gang = gangs.Gang("g", roles, roles_apart=(gangs.RolesApart("node", ("a", "b")),))
    adopt(core, gang, (0, 0b11), (1, 0b11))
    core.handle(events.GangChanged(gang, (-1, -1)), 1)
    assert sorted(nodes(core)) == [0, 1]


def test_a_gang_that_lost_all_pods_keeps_its_spread() -> None:
    core = machine(r0n0="hgx-h100", r0n1="hgx-h100")
    gang = gangs.Gang("g", (gangs.Role("w", 4, TWO),), balances=(gangs.Balance("node", "app", skew=1),))
    adopt(core, gang, (0, 0b11), (0, 0b1100), (1, 0b11), (1, 0b1100))
    core.handle(events.GangChanged(gang, (-1,) * 4), 1)
    assert sorted(nodes(core)) == [0, 0, 1, 1]


def test_a_gang_is_not_evicted_for_a_place_that_its_spread_forbids() -> None:
    """The free rack has room for all four pods, but only on one node."""
    core = machine(r0n0="hgx-h100", r0n1="hgx-h100", r1n0="hgx-h100")
    rule, rack = gangs.Balance("node", "app", most=2), gangs.TopologyConstraint("rack")
    gang = gangs.Gang("g", (gangs.Role("w", 4, TWO),), constraint=rack, balances=(rule,))
    occupy(core, "r0n0", 0b1111_0000)
    adopt(core, gang, (0, 0b11), (0, 0b1100), (1, 0b11), (1, 0b1100))
    core.handle(events.NodeCordoned("r0n1"), 1)
    done = core.handle(events.GangChanged(gang, (0, 1, 2, -1)), 2)
    assert [type(effect) for effect in done] == [effects.Wait]


def test_a_gang_that_chooses_again_goes_before_one_that_is_due_sooner() -> None:
    core = machine(r0n0="hgx-h100")
    core = decision_machine.Machine(core.scoring, installed.queue(mode="quick"))
    for name, gpus, lasts_s in (("big", 8, 86400.0), ("small", 2, 60.0)):
        gang = gangs.Gang(name, (gangs.Role("w", 1, requests.PodRequest(gpus=gpus)),), expected_s=lasts_s)
        core.handle(events.GangSubmitted(gang), 0)
    core.handle(events.Reconsidered("big"), 10)
    assert [placed.gang.name for placed in core.placed_gangs] == ["big"]


def test_a_successor_passes_several_full_nodes_over() -> None:
    core = machine(r0n0="hgx-h100", r0n1="hgx-h100", r0n2="hgx-h100")
    gang = gangs.Gang("g", (gangs.Role("w", 6, ONE),), balances=(gangs.Balance("node", "app", skew=1),))
    for node in ("r0n0", "r0n1"):
        occupy(core, node, 0b1111_0000)
    adopt(core, gang, (0, 1), (0, 2), (1, 1), (1, 2), (2, 1), (2, 2))
    core.handle(events.GangChanged(gang, (0, 1, 2, 3, 4, -1)), 1)
    assert nodes(core) == [0, 0, 1, 1, 2, 2]


def test_a_wish_of_a_successor_breaks_no_spread() -> None:
    core = machine(r0n0="hgx-h100", r0n1="hgx-h100")
    there = node_constraints.Requirement(node_constraints.NODE_NAME_FIELD, "In", ("r0n1",), field=True)
    pod = requests.PodRequest(gpus=1, nodes=node_constraints.NodeConstraints(preferred=((1, (there,)),)))
    gang = gangs.Gang("g", (gangs.Role("w", 4, pod),), balances=(gangs.Balance("node", "app", skew=1),))
    adopt(core, gang, (0, 1), (0, 2), (1, 1), (1, 2))
    core.handle(events.GangChanged(gang, (0, -1, 2, 3)), 1)
    assert nodes(core) == [0, 0, 1, 1]


def test_a_victim_does_not_count_for_the_rule_of_the_gang_that_takes_its_place() -> None:
    core = machine(**dict.fromkeys(("r0n0", "r0n1", "r0n2", "r0n3"), "hgx-h100"))
    core = decision_machine.Machine(core.scoring, installed.queue(preempt=True))
    rule, roles = (gangs.Balance("node", "app", most=1),), (gangs.Role("w", 2, EIGHT),)
    gang = gangs.Gang("g", roles, priority=100, balances=rule)
    adopt(core, gang, (0, 255), (1, 255))
    adopt(core, gangs.Gang("low", roles, balances=rule), (2, 255), (3, 255))
    for node in ("r0n0", "r0n1"):
        core.handle(events.NodeCordoned(node), 1)
    core.handle(events.GangChanged(gang, (-1, -1)), 2)
    assert nodes(core) == [2, 3]


def test_a_gang_that_chooses_again_stays_behind_a_more_important_one() -> None:
    core, roles = machine(r0n0="hgx-h100", r0n1="hgx-h100", r0n2="hgx-h100"), (gangs.Role("w", 2, EIGHT),)
    occupy(core, "r0n2", 255)
    core.handle(events.GangSubmitted(gangs.Gang("low", roles)), 0)
    occupy(core, "r0n0", 255)
    core.handle(events.GangSubmitted(gangs.Gang("high", roles, priority=100)), 1)
    core.handle(events.Vacated("on r0n2"), 2)
    core.handle(events.Reconsidered("low"), 3)
    assert [placed.gang.name for placed in core.placed_gangs] == ["high"]


def test_a_successor_waits_rather_than_break_its_spread() -> None:
    """kube-scheduler would bind it: it compares only the node to which a pod is pinned."""
    core = machine(r0n0="hgx-h100", r0n1="hgx-h100")
    gang = gangs.Gang("g", (gangs.Role("w", 4, TWO),), balances=(gangs.Balance("node", "app", skew=1),))
    adopt(core, gang, (0, 0b11), (0, 0b1100), (1, 0b11), (1, 0b1100))
    core.handle(events.NodeCordoned("r0n1"), 1)
    [waits] = core.handle(events.GangChanged(gang, (0, 1, 2, -1)), 2)
    assert isinstance(waits, effects.Wait) and waits.rejection.reason is reasons.Reason.SPREAD
    core.handle(events.NodeUncordoned("r0n1"), 3)
    core.handle(events.GangChanged(gang, (0, 1, 2, -1)), 4)
    assert nodes(core) == [0, 0, 1, 1]


def test_a_lost_segment_moves_whole_for_its_spread() -> None:
    core = machine(r0n0="hgx-h100", r1n0="hgx-h100")
    role = gangs.Role("w", 4, ONE, segment=gangs.Segment(2, "node"))
    gang = gangs.Gang("g", (role,), balances=(gangs.Balance("rack", "app", skew=2),))
    adopt(core, gang, (0, 1), (0, 2), (1, 1), (1, 2))
    core.handle(events.GangChanged(gang, (0, 1, -1, -1)), 1)
    assert nodes(core) == [0, 0, 1, 1]


@pytest.mark.parametrize("seed", range(300))
def test_new_pods_get_places_exactly_if_some_keep_their_spread(seed: int) -> None:
    """The model tries every way to share the new pods out."""
    dice, names = random.Random(seed), ["r0n0", "r0n1", "r1n0", "r1n1"]
    core, skew, new = machine(**dict.fromkeys(names, "hgx-h100")), dice.randint(1, 2), dice.randint(1, 9)
    own, free, others = ([dice.randint(least, most) for _ in names] for least, most in ((0, 2), (0, 5), (0, 3)))
    own[0] = max(1, own[0])
    rule = gangs.Balance("node", "app", skew=skew, there=tuple(zip(names, others, strict=True)))
    for name, taken, left in zip(names, own, free, strict=True):
        occupy(core, name, 255 & ~((1 << taken + left) - 1))

    def gang(size: int) -> gangs.Gang:
        return gangs.Gang("g", (gangs.Role("w", size, ONE),), balances=(rule,), waits_in_place=True)

    def is_even(added: tuple[int, ...]) -> bool:
        counts = [sum(each) for each in zip(own, others, added, strict=True)]
        return all(count - min(counts) <= skew for count, more in zip(counts, added, strict=True) if more)

    adopt(core, gang(sum(own)), *((node, 1 << gpu) for node, count in enumerate(own) for gpu in range(count)))
    core.handle(events.GangChanged(gang(sum(own) + new), (*range(sum(own)), *[-1] * new)), 1)
    added = tuple(nodes(core)[sum(own) :].count(node) for node in range(len(names)))
    ways = (way for way in itertools.product(*(range(left + 1) for left in free)) if sum(way) == new)
    assert sum(added) == (new if any(map(is_even, ways)) else 0) and is_even(added)


@pytest.mark.parametrize("seed", range(100))
def test_successors_find_places_where_nothing_else_has_changed(seed: int) -> None:
    dice, names = random.Random(seed), ["r0n0", "r0n1", "r1n0", "r1n1", "r2n0"]
    core, sizes = machine(**dict.fromkeys(names, "hgx-h100")), dice.sample([ONE, TWO], dice.randint(1, 2))
    roles = tuple(gangs.Role(f"of-{pod.gpus}", dice.randint(2, 8 // len(sizes)), pod) for pod in sizes)
    rules = tuple(gangs.Balance(level, "app", skew=1) for level in ("node", "rack")[: 3 - len(sizes)])
    gang = gangs.Gang("g", roles, balances=rules)
    for name in dice.sample(names, 2):
        occupy(core, name, 0b1111_0000)
    core.handle(events.GangSubmitted(gang), 0)
    lost = dice.sample(range(gang.size), dice.randint(1, gang.size - 1))
    done = core.handle(events.GangChanged(gang, tuple(-1 if rank in lost else rank for rank in range(gang.size))), 1)
    assert [type(effect) for effect in done] == [effects.Refill] * ("g" in core.placed_gangs)


def test_many_new_pods_are_shared_out_evenly() -> None:
    names = [f"r{rack}n{node}" for rack in range(2) for node in range(8)]
    core, rule = machine(**dict.fromkeys(names, "hgx-h100")), gangs.Balance("rack", "app", skew=1)
    small, large = (gangs.Gang("g", (gangs.Role("w", size, ONE),), balances=(rule,)) for size in (2, 62))
    adopt(core, small, (0, 1), (8, 1))
    core.handle(events.GangChanged(large, (0, 1, *[-1] * 60)), 1)
    assert sum(node < 8 for node in nodes(core)) == 31 and len(nodes(core)) == 62
