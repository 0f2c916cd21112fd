"""Replicas of inference pools: where they go while there is a choice, and that a wish keeps none of them waiting."""

from dataclasses import replace

import pytest
from hypothesis import given, settings, strategies

from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.gang.constraints import pool_replicas
from scheduler.core.model import gangs, requests
from tests.core.placement import fleets
from tests.support.small_core import NAMES, core

POOL = "InferencePool ml/chat"


def zones() -> decision_machine.Machine:
    """Three zones with two racks of two nodes with four GPUs."""
    names = [f"z{zone}r{rack}n{node}" for zone in range(3) for rack in range(2) for node in range(2)]
    paths = {name: (name[:2], name[:4]) for name in names}
    fleet = fleets.fleet(paths, {name: fleets.machine(name, 4, 32) for name in names}, ("zone", "rack"))
    machine = core()
    machine.handle(events.TopologyChanged(fleets.compiled(fleet)), 0)
    return machine


def replica(name: str, gpus: int = 1, stage: str = "", spread: bool = True, pods: int = 1) -> gangs.Gang:
    role = gangs.Role("pod", pods, requests.PodRequest(gpus=gpus, cpu_milli=1000))
    return gangs.Gang(name, (role,), replica=gangs.Replica(POOL, stage, spread))


def start(machine: decision_machine.Machine, gang: gangs.Gang, now: float = 1.0) -> tuple[str, str]:
    """Submit a gang that fits; return its first node, and why it is there."""
    [started] = machine.handle(events.GangSubmitted(gang), now)
    assert isinstance(started, effects.Start), started
    return machine.scoring.topology.nodes[started.placement.grants[0].node].name, started.placement.wish


def test_replicas_are_spread_over_zones_racks_and_nodes() -> None:
    machine = zones()
    nodes = [start(machine, replica(f"r{number}"))[0] for number in range(6)]
    assert len({node[:2] for node in nodes[:3]}) == 3
    assert sorted(node[:2] for node in nodes) == ["z0", "z0", "z1", "z1", "z2", "z2"]


def test_many_small_replicas_leave_whole_nodes_to_others() -> None:
    machine = zones()
    places = [start(machine, replica(f"r{number}")) for number in range(12)]
    assert len({node for node, _ in places}) == 3
    assert places[-1][1].endswith("its model already runs on this node")


def test_replicas_share_two_racks_evenly_and_a_full_one_keeps_none_waiting() -> None:
    machine = core()
    nodes = [start(machine, replica(f"r{number}", 4))[0] for number in range(len(NAMES))]
    assert sorted(node[:2] for node in nodes[:4]) == ["r0", "r0", "r1", "r1"]
    assert sorted(nodes) == sorted(NAMES)


def test_pods_that_report_how_they_are_spread_are_not_spread_otherwise() -> None:
    machine = zones()
    assert len({start(machine, replica(f"r{number}", spread=False))[0] for number in range(4)}) == 1


@pytest.mark.parametrize("order", ["ppdd", "ddpp", "pdpd", "dpdp"])
def test_prefill_and_decode_are_in_pairs_on_two_nodes(order: str) -> None:
    machine = zones()
    stages = {"p": "prefill", "d": "decode"}
    nodes: dict[str, list[str]] = {"p": [], "d": []}
    for number, stage in enumerate(order):
        nodes[stage].append(start(machine, replica(f"{stage}{number}", 2, stages[stage]))[0])
    assert sorted(nodes["p"]) == sorted(nodes["d"])
    assert len({node[:4] for node in nodes["p"]}) == 2, "in two racks"


@pytest.mark.parametrize(
    ("order", "zoned"), [("ppdddd", False), ("ppdddd", True), ("ddpppp", False), ("pdpddd", True), ("ddppddd", False)]
)
def test_surplus_replicas_stay_in_the_racks_that_have_a_partner(order: str, zoned: bool) -> None:
    names = [f"r{rack}n{node}" for rack in range(4) for node in range(4)]
    paths = {name: (f"z{name[1]}", name[:2]) if zoned else (name[:2],) for name in names}
    machines = {name: fleets.machine(name, 4, 32) for name in names}
    machine = core()
    fleet = fleets.fleet(paths, machines, ("zone", "rack") if zoned else ("rack",))
    machine.handle(events.TopologyChanged(fleets.compiled(fleet)), 0)
    racks: dict[str, set[str]] = {"p": set(), "d": set()}
    for number, stage in enumerate(order):
        racks[stage].add(start(machine, replica(f"{stage}{number}", 4, {"p": "prefill", "d": "decode"}[stage]))[0][:2])
    assert racks["p"] == racks["d"] and len(racks["p"]) == 2


def test_prefill_is_near_the_decode_of_its_own_slice() -> None:
    machine = zones()

    def of_slice(name: str, stage: str, unit: str) -> gangs.Gang:
        gang = replica(name, 2, stage)
        assert gang.replica
        return replace(gang, replica=replace(gang.replica, unit=unit))

    decode = {unit: start(machine, of_slice(f"d{unit}", "decode", unit))[0] for unit in "012"}
    assert len({node[:2] for node in decode.values()}) == 3
    assert {unit: start(machine, of_slice(f"p{unit}", "prefill", unit))[0] for unit in "210"} == decode


def test_more_prefill_than_decode_stays_in_the_zone_of_the_decode_but_for_one() -> None:
    machine = zones()
    first, _ = start(machine, replica("d", 4, "decode"))
    others = [start(machine, replica(f"p{number}", 4, "prefill")) for number in range(4)]
    assert [node[:2] == first[:2] for node, _ in others] == [True, False, True, True]
    assert others[0][0][:4] == first[:4] and others[0][1].startswith("near decode in rack")


def test_a_replica_goes_back_to_the_gpus_that_have_its_model_while_they_are_free() -> None:
    machine = core()
    home = NAMES[4]
    first = gangs.build_single_pod_gang("first", requests.PodRequest(gpus=2), within=home)
    machine.handle(events.GangSubmitted(first), 1)
    machine.handle(events.GangSubmitted(replace(replica("old", 2), within=home)), 2)
    before = machine.placed_gangs["old"].placement.grants[0]
    for name in ("first", "old"):
        machine.handle(events.GangFinished(name), 3)
    assert start(machine, replica("new", 2), 4) == (home, "its model ran on these GPUs before")
    assert machine.placed_gangs["new"].placement.grants[0].mask == before.mask
    assert start(machine, replica("second", 2, spread=False), 5) == (home, "its model ran on this node before")
    assert start(machine, replica("third", 2), 6)[0] != home
    machine.handle(events.GangFinished("new"), 7)
    assert start(machine, replica("late", 2, spread=False), 7 + pool_replicas.LOCATION_RETENTION_S + 1)[1] == ""


def test_a_replica_of_several_nodes_is_not_torn_apart_by_a_wish() -> None:
    machine = core()
    start(machine, replica("a", 4, pods=2))
    start(machine, replica("b", 4, pods=2))
    racks = {name: {NAMES[grant.node][:2] for grant in machine.placed_gangs[name].placement.grants} for name in "ab"}
    assert racks["a"] != racks["b"] and all(len(several) == 1 for several in racks.values())


@settings(max_examples=25, deadline=None)
@given(data=strategies.data())
def test_a_wish_keeps_no_replica_waiting_and_gives_it_no_slower_links(data: strategies.DataObject) -> None:
    machine = zones()
    for step in range(20):
        name = f"g{data.draw(strategies.integers(0, 9))}"
        if name in machine.placed_gangs or name in machine.queue.waiting:
            machine.handle(events.GangFinished(name), step)
            continue
        pods, gpus = data.draw(strategies.sampled_from(((1, 1), (1, 2), (1, 4), (2, 4), (3, 2), (6, 4))))
        gang = replica(name, gpus, data.draw(strategies.sampled_from(("", "prefill", "decode"))), pods=pods)
        gang = replace(gang, serves=True)  # A job may wait for faster links, with or without a wish.
        plain = machine.copy()
        plain.handle(events.GangSubmitted(replace(gang, replica=None)), step)
        machine.handle(events.GangSubmitted(gang), step)
        machine.check_invariants()
        assert (name in machine.placed_gangs) == (name in plain.placed_gangs)
        if name in machine.placed_gangs:
            assert (
                machine.placed_gangs[name].placement.bandwidth_mb_s >= plain.placed_gangs[name].placement.bandwidth_mb_s
            )


def test_a_gang_that_is_no_replica_is_placed_as_before() -> None:
    plain, pool = zones(), zones()
    for number in range(8):
        gang = replace(replica(f"r{number}", 3), replica=None)
        assert start(plain, gang) == start(pool, gang)


def test_as_many_replicas_stay_as_their_pool_keeps_warm() -> None:
    machine = core(defragment=True, move_after_s=0.0)
    for number in range(len(NAMES)):
        gang = replica(f"r{number}", 4)
        assert gang.replica
        start(machine, replace(gang, replica=replace(gang.replica, warm=2)), number)
    important = gangs.Gang("important", (gangs.Role("w", 4, requests.PodRequest(gpus=4)),), priority=9)
    answer = machine.handle(
        events.GangSubmitted(replace(important, name="large", roles=(replace(important.roles[0], count=5),))), 10
    )
    assert [type(effect) for effect in answer] == [effects.Wait]
    answer = machine.handle(events.GangSubmitted(important), 11)
    assert {effect.gang.name for effect in answer if isinstance(effect, effects.Evict)} == {"r2", "r3", "r4", "r5"}
    assert {"r0", "r1", "important"} == {placed.gang.name for placed in machine.placed_gangs}
