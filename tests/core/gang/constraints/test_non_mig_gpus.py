"""Pods with whole GPUs leave those in MIG mode to partitions."""

from dataclasses import replace

import pytest

from scheduler.core.gang import decision_machine, events
from scheduler.core.model import gangs, node_constraints, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.snapshot import snapshots
from tests.core.placement import fleets
from tests.support import installed


def machine(*cut: int) -> decision_machine.Machine:
    """Return a machine with nodes of which each has so many of its first GPUs in MIG mode."""
    built = {}
    for number, count in enumerate(cut):
        node = catalog.build_node_of_model("hgx-h100", f"n{number}")
        built[node.name] = replace(node, gpus=tuple(replace(gpu, mig_enabled=gpu.index < count) for gpu in node.gpus))
    fleet = fleets.fleet(dict.fromkeys(built, ("b0", "r0")), built)
    return decision_machine.Machine(fleets.compiled(fleet), installed.queue())


def submit(core: decision_machine.Machine, name: str, count: int, pod: requests.PodRequest) -> gangs.Gang:
    gang = gangs.Gang(name, (gangs.Role("w", count, pod),))
    core.handle(events.GangSubmitted(gang), 0)
    core.handle(events.Bound(name), 0)
    return gang


def in_mig_mode(core: decision_machine.Machine, name: str) -> int:
    nodes, grants = core.scoring.topology.nodes, core.placed_gangs[name].placement.grants
    return sum(nodes[grant.node].gpus[gpu].mig_enabled for grant in grants for gpu in grant.gpus)


@pytest.mark.parametrize("cut", [(2,), (4,), (8, 0), (0, 8), (2, 2)])
@pytest.mark.parametrize(("count", "gpus"), [(1, 1), (2, 1), (2, 2), (1, 4)])
def test_whole_gpus_and_their_successors_are_plain_ones(cut: tuple[int, ...], count: int, gpus: int) -> None:
    core = machine(*cut)
    gang = submit(core, "whole", count, requests.PodRequest(gpus=gpus))
    assert not in_mig_mode(core, "whole")
    core.handle(events.GangChanged(gang, (*range(count - 1), -1)), 1)
    assert not in_mig_mode(core, "whole")
    submit(core, "part", 1, requests.PodRequest(gpus=1, mig="1g.10gb"))
    assert in_mig_mode(core, "part")


def test_a_gang_takes_gpus_in_mig_mode_rather_than_two_nodes() -> None:
    core = machine(2, 2)
    submit(core, "whole", 8, requests.PodRequest(gpus=1))
    assert len(core.placed_gangs["whole"].placement.nodes) == 1


def test_the_wish_of_a_pod_goes_first() -> None:
    core = machine(8, 0)
    there = node_constraints.Requirement(node_constraints.NODE_NAME_FIELD, "In", ("n0",), field=True)
    submit(
        core,
        "whole",
        1,
        requests.PodRequest(gpus=1, nodes=node_constraints.NodeConstraints(preferred=((1, (there,)),))),
    )
    assert in_mig_mode(core, "whole")


def test_replicas_of_a_pool_stay_apart() -> None:
    core, roles = machine(8, 0), (gangs.Role("w", 1, requests.PodRequest(gpus=1)),)
    core.handle(events.Occupied("other", "n0", snapshots.Grant(0, 0b1111_0000, snapshots.FULL)), 0)
    for name in "ab":
        core.handle(events.GangSubmitted(gangs.Gang(name, roles, replica=gangs.Replica("pool"))), 0)
    assert core.placed_gangs["a"].placement.nodes != core.placed_gangs["b"].placement.nodes


def test_the_spread_of_a_successor_goes_first() -> None:
    core, rule = machine(8, 0, 0), gangs.Balance("node", "app", skew=1)
    gang = gangs.Gang("g", (gangs.Role("w", 4, requests.PodRequest(gpus=1, caps=(("node", 2),))),), balances=(rule,))
    grants = tuple(snapshots.Grant(node, mask, snapshots.FULL) for node, mask in ((1, 1), (1, 2), (2, 1), (0, 1)))
    core.handle(events.Adopted(gang, grants), 0)
    core.handle(events.GangChanged(gang, (0, 1, 2, -1)), 1)
    assert core.placed_gangs["g"].placement.grants[3].node == 0
