"""Nodes that pods ask for or that keep them off: masks, plans inside them, and refusals that name them."""

from dataclasses import replace

import msgspec
import pytest
from hypothesis import given, settings, strategies

from scheduler.controller.messages import refusal_messages
from scheduler.core.model import gangs, node_constraints, nodes, reasons, requests
from scheduler.core.model.node_constraints import NodeConstraints, Requirement, Toleration
from scheduler.core.placement import bandwidths, engine, placements, scorings
from scheduler.core.snapshot import node_masks, snapshots, topologies
from scheduler.record import fleet_files
from tests.core.placement import fleets

DEDICATED = ("dedicated", "ml", "NoSchedule")
LAST = NodeConstraints(terms=((Requirement("metadata.name", "In", ("r1n2",), field=True),),))


def pools(taint: tuple[str, str, str] | None = None) -> topologies.Topology:
    """Two racks of three nodes; r0n2 and r1n* are of pool b, the last with a taint where one is given."""
    names = [f"r{rack}n{index}" for rack in range(2) for index in range(3)]
    built: dict[str, nodes.NodeTopology] = {}
    for name in names:
        labels = (("pool", "b" if name[:2] == "r1" or name == "r0n2" else "a"), ("size", name[-1]))
        taints = (taint,) if taint and name == "r1n2" else ()
        built[name] = replace(fleets.machine(name), labels=labels, taints=taints)
    return fleets.fleet({name: ("b0", name[:2]) for name in names}, built)


def gang(pods: int, nodes: NodeConstraints, gpus: int = 4, **fields: object) -> gangs.Gang:
    asked = requests.PodRequest(cpu_milli=1000, gpus=gpus, nodes=nodes)
    return gangs.Gang("g", (gangs.Role("w", pods, asked),), **fields)  # type: ignore[arg-type]


def selector(**labels: str) -> NodeConstraints:
    return NodeConstraints(tuple(Requirement(key, "In", (value,)) for key, value in sorted(labels.items())))


def place(fleet: topologies.Topology, gang: gangs.Gang) -> placements.Placement | reasons.Rejection:
    return engine.place(snapshots.empty(fleet), gang, fleets.compiled(fleet))


def names(answer: object, fleet: topologies.Topology) -> list[str]:
    assert isinstance(answer, placements.Placement), answer
    return [fleet.nodes[grant.node].name for grant in answer.grants]


MASKS: list[tuple[NodeConstraints, str]] = [
    (NodeConstraints(), "111110"),
    (node_constraints.EVERYWHERE, "111111"),
    (selector(pool="b"), "001110"),
    (selector(pool="b", size="1"), "000010"),
    (selector(nowhere="x"), "000000"),
    (NodeConstraints(terms=((Requirement("size", "Gt", ("0",)), Requirement("pool", "In", ("a",))),)), "010000"),
    (NodeConstraints(terms=((Requirement("size", "Lt", ("1",)),), (Requirement("pool", "NotIn", ("b",)),))), "110100"),
    (NodeConstraints(terms=((),)), "000000"),
    (NodeConstraints(terms=((Requirement("metadata.name", "In", ("r1n0",), field=True),),)), "000100"),
    (NodeConstraints(terms=((Requirement("metadata.uid", "In", ("r1n0",), field=True),),)), "000000"),
    (replace(selector(size="2"), tolerations=(Toleration("dedicated", "Exists"),)), "001001"),
    (replace(selector(size="2"), tolerations=(Toleration("dedicated", "Equal", "web"),)), "001000"),
]


@pytest.mark.parametrize(("wanted", "mask"), MASKS)
def test_masks(wanted: NodeConstraints, mask: str) -> None:
    admitted = node_masks.find_eligible_nodes(pools(DEDICATED), wanted)
    assert "".join("1" if side else "0" for side in admitted.allowed_by_all_constraints) == mask


@pytest.mark.parametrize(("wanted", "mask"), MASKS)
@pytest.mark.parametrize("gpus", [0, 1, 4])
@pytest.mark.parametrize("pods", [1, 2, 4])
def test_a_gang_gets_admitted_nodes_only_and_all_that_it_can_use(
    wanted: NodeConstraints, mask: str, gpus: int, pods: int
) -> None:
    fleet = pools(DEDICATED)
    asked = gang(pods, wanted, gpus)
    able = {n.name for n, bit in zip(fleet.nodes, mask, strict=True) if bit == "1"}
    answer = place(fleet, asked)
    if isinstance(answer, placements.Placement):
        assert set(names(answer, fleet)) <= able
    else:
        assert len(able) * (4 // gpus if gpus else 32) < pods
    assert engine.minimum_size_fits(
        snapshots.empty(fleet), asked, fleets.compiled(fleet), bandwidths.DEFAULT
    ) == isinstance(answer, placements.Placement)


@pytest.mark.parametrize("kind", [{"gpus": 1, "gpu_milli": 300}, {"gpus": 2}, {"gpus": 0}])
@pytest.mark.parametrize("domains", fleets.DOMAINS)
def test_every_kind_of_pod_and_every_rule_keeps_to_the_mask(kind: dict[str, int], domains: str) -> None:
    fleet = pools()
    asked = requests.PodRequest(cpu_milli=100, nodes=selector(pool="b", size="1"), **kind)
    gang = gangs.Gang("g", (gangs.Role("w", 2, asked),))
    answer = engine.place(snapshots.empty(fleet), gang, fleets.compiled(fleet, domains))
    assert set(names(answer, fleet)) == {"r1n1"}


def test_roles_have_masks_of_their_own() -> None:
    fleet = pools()
    asked = [requests.PodRequest(gpus=4, nodes=selector(pool=pool)) for pool in "ab"]
    gang = gangs.Gang("g", tuple(gangs.Role(pool, 2, each) for pool, each in zip("ab", asked, strict=True)))
    placed = names(place(fleet, gang), fleet)
    assert set(placed[:2]) == {"r0n0", "r0n1"} and set(placed[2:]) <= {"r0n2", "r1n0", "r1n1", "r1n2"}


def refused(answer: object) -> reasons.Rejection:
    assert isinstance(answer, reasons.Rejection)
    return answer


def test_a_selector_that_no_node_has_is_named_and_permanent() -> None:
    refusal = refused(place(pools(), gang(1, selector(pool="nowhere"))))
    assert refusal.reason is reasons.Reason.NO_SUCH_NODE and refusal.permanent
    assert "none of 6 nodes with the requested devices has pool=nowhere" in refusal_messages.summary(refusal)


def test_taints_are_named_and_never_permanent() -> None:
    refusal = refused(place(pools(DEDICATED), gang(1, LAST)))
    assert refusal.reason is reasons.Reason.TAINTS and not refusal.permanent
    assert "dedicated=ml:NoSchedule (1 node)" in refusal_messages.summary(refusal)


@pytest.mark.parametrize(("pods", "wanted"), [(1, selector(pool="b", size="1")), (4, selector(pool="b"))])
def test_closed_nodes_are_named_only_where_the_selector_leaves_them(pods: int, wanted: NodeConstraints) -> None:
    """Of the second gang some nodes are open, but too few."""
    refusal = refused(place(pools(), gang(pods, replace(wanted, closed=("r0n0", "r1n1")))))
    assert "excluded: r1n1" in refusal_messages.summary(refusal) and "r0n0" not in refusal_messages.summary(refusal)


def test_what_the_selector_and_taints_leave_is_told_beside_the_reason() -> None:
    fleet = pools(DEDICATED)
    asked = gang(4, selector(pool="b"))
    refusal = refused(place(fleet, asked))
    assert refusal.reason is reasons.Reason.GPUS and refusal.missing == 4 and not refusal.permanent
    assert "4 of 6 nodes have pool=b" in refusal_messages.detail(
        refusal
    ) and "untolerated taints exclude 1 node: dedicated=ml:NoSchedule" in refusal_messages.detail(refusal)
    assert len(names(place(fleet, replace(asked, roles=(_tolerant(asked.roles[0]),))), fleet)) == 4


def _tolerant(role: gangs.Role) -> gangs.Role:
    nodes = replace(role.request.nodes, tolerations=(Toleration("dedicated", "Equal", "ml", "NoSchedule"),))
    return replace(role, request=replace(role.request, nodes=nodes))


def test_devices_that_nobody_has_come_before_nodes() -> None:
    asked = requests.PodRequest(gpus=1, gpu_models=("H999",), nodes=selector(pool="nowhere"))
    refusal = refused(place(pools(), gangs.Gang("g", (gangs.Role("w", 1, asked),))))
    assert refusal.reason is reasons.Reason.NO_SUCH_DEVICE


def test_labels_taints_and_requests_survive_the_log() -> None:
    fleet = pools(DEDICATED)
    assert fleet_files.load(fleet_files.dump(fleet)).nodes == fleet.nodes
    tolerant = _tolerant(gang(2, selector(pool="b")).roles[0])
    tolerant = replace(tolerant, places=(gangs.Place("r1n0", 2),))
    assert msgspec.json.decode(msgspec.json.encode(tolerant), type=gangs.Role) == tolerant


@settings(deadline=None, max_examples=100)
@given(
    snapshot=fleets.snapshots(),
    gang=fleets.gangs(),
    bits=strategies.integers(0, (1 << 12) - 1),
)
def test_a_mask_is_the_same_as_a_fleet_without_the_other_nodes(
    snapshot: snapshots.Snapshot, gang: gangs.Gang, bits: int
) -> None:
    """Whoever may use some nodes only is placed exactly when he would be with the others down."""
    fleet = snapshot.topology
    able = [bool(bits >> row & 1) for row in range(len(fleet.nodes))]
    name = Requirement(
        "metadata.name", "In", tuple(n.name for n, ok in zip(fleet.nodes, able, strict=True) if ok), True
    )
    bound = replace(
        gang,
        roles=tuple(
            replace(r, request=replace(r.request, nodes=NodeConstraints(terms=((name,),)))) for r in gang.roles
        ),
    )
    down = snapshot.copy()
    for row, ok in enumerate(able):
        if not ok:
            down.set_schedulable(row, False)
    score: scorings.Scoring = fleets.compiled(fleet)
    answer, expected = engine.place(snapshot, bound, score), engine.place(down, gang, score)
    assert isinstance(answer, placements.Placement) == isinstance(expected, placements.Placement)
    if isinstance(answer, placements.Placement):
        assert all(able[grant.node] for grant in answer.grants)
