"""Gangs whose domain somebody else has chosen."""

from dataclasses import replace

from scheduler.controller.messages import refusal_messages
from scheduler.core.gang import effects, events
from scheduler.core.model import gangs, levels, node_constraints, reasons, requests
from scheduler.inputs.node_rules import assigned_domains
from scheduler.inputs.objects import pod_spreading, pods
from scheduler.inputs.workloads import observed_gangs
from tests.core.placement import fleets
from tests.support import small_core

SPELLINGS = {"example.com/rack": "rack", "rack": "rack"}


def found(*within: observed_gangs.AssignedDomain, required: str = "") -> observed_gangs.ObservedGang:
    gang = small_core.gang("ml/g", 2, required=required)
    return observed_gangs.ObservedGang(observed_gangs.Identity("ml", "g", "JobSet"), pods.Owner(), gang, within=within)


def test_a_domain_by_its_label_binds_the_gang() -> None:
    core = small_core.core()
    seen = assigned_domains.confined(
        found(observed_gangs.AssignedDomain("worker", "example.com/rack", "r1")), core.scoring.topology, SPELLINGS
    )
    assert seen.gang and seen.gang.within == "b0/r1"
    started = small_core.only(core.handle(events.GangSubmitted(seen.gang), 0), effects.Start)
    assert {name[:2] for name in small_core.nodes_of(started.placement, core)} == {"r1"}


def test_the_domain_of_a_leader_binds_its_workers() -> None:
    core = small_core.core()
    for name in small_core.NAMES[:3]:
        seen = assigned_domains.confined(
            found(observed_gangs.AssignedDomain("worker", "rack", node=name)), core.scoring.topology, SPELLINGS
        )
        assert seen.gang and seen.gang.within == "b0/r0"


def test_a_full_domain_makes_a_bound_gang_wait_although_another_is_free() -> None:
    core = small_core.core()
    for name in small_core.NAMES[:2]:
        core.handle(events.Occupied(name, name, small_core.gpus(1)), 0)
    bound = replace(small_core.gang("g", 2), within="b0/r0")
    waits = small_core.only(core.handle(events.GangSubmitted(bound), 0), effects.Wait)
    assert waits.rejection.missing > 0
    free = small_core.only(core.handle(events.GangSubmitted(small_core.gang("h", 2)), 1), effects.Start)
    assert {name[:2] for name in small_core.nodes_of(free.placement, core)} == {"r1"}, "the shapes are not the same"


def test_a_domain_that_is_not_there_is_named() -> None:
    core = small_core.core()
    seen = assigned_domains.confined(
        found(observed_gangs.AssignedDomain("worker", "rack", "r9")), core.scoring.topology, SPELLINGS
    )
    assert seen.gang
    waits = small_core.only(core.handle(events.GangSubmitted(seen.gang), 0), effects.Wait)
    assert waits.rejection.reason is reasons.Reason.DOMAIN and "r9" in refusal_messages.summary(waits.rejection)


def test_several_domains_bind_the_ranks_one_by_one() -> None:
    two = found(
        observed_gangs.AssignedDomain("worker", "rack", "r1", count=1),
        observed_gangs.AssignedDomain("worker", "rack", "r0", count=1),
    )
    core = small_core.core()
    seen = assigned_domains.confined(two, core.scoring.topology, SPELLINGS)
    assert seen.gang and seen.gang.roles[0].places == (gangs.Place("b0/r1", 1), gangs.Place("b0/r0", 1))
    started = small_core.only(core.handle(events.GangSubmitted(seen.gang), 0), effects.Start)
    ranks = [core.scoring.topology.nodes[grant.node].name for grant in started.placement.grants]
    assert [name[:2] for name in ranks] == ["r1", "r0"]


def test_hosts_are_places_by_name() -> None:
    hosts = found(
        *(
            observed_gangs.AssignedDomain("worker", levels.HOSTNAME, name, count=1)
            for name in (small_core.NAMES[3], small_core.NAMES[0])
        )
    )
    seen = assigned_domains.confined(hosts, small_core.core().scoring.topology, SPELLINGS)
    assert seen.gang and [place.domain for place in seen.gang.roles[0].places] == [
        small_core.NAMES[3],
        small_core.NAMES[0],
    ]


def test_a_rack_of_a_name_that_two_blocks_have_is_told_by_its_block() -> None:
    fleet = fleets.fleet({"a": ("b0", "r0"), "b": ("b1", "r0")}, {name: fleets.machine(name) for name in ("a", "b")})
    spellings = {"x/rack": "rack", "x/block": "block"}
    for block in ("b0", "b1"):
        seen = assigned_domains.confined(
            found(observed_gangs.AssignedDomain("worker", "x/rack", "r0", above=(("x/block", block),))),
            fleet,
            spellings,
        )
        assert seen.gang and seen.gang.within == f"{block}/r0"


def test_places_for_another_number_of_pods_are_refused() -> None:
    few = found(
        observed_gangs.AssignedDomain("worker", "rack", "r0", count=1),
        observed_gangs.AssignedDomain("worker", "rack", "r1", count=2),
    )
    seen = assigned_domains.confined(few, small_core.core().scoring.topology, SPELLINGS)
    assert "places were chosen for 3 pods, but 2 have to run" in seen.problem


def test_a_gang_with_topology_spread_is_even_with_the_pods_that_run() -> None:
    core = small_core.core()
    rule = gangs.Balance("example.com/rack", "app=x", skew=1)

    def spread(name: str, count: int, nodes: node_constraints.NodeConstraints) -> gangs.Gang:
        caps = ((f"{pod_spreading.BALANCED}example.com/rack", 1),)
        request = requests.PodRequest(gpus=1, caps=caps, nodes=nodes)
        gang = gangs.Gang(f"ml/{name}", (gangs.Role("pods", count, request),), balances=(rule,))
        identity = observed_gangs.Identity("ml", name, "Job")
        seen = observed_gangs.ObservedGang(identity, pods.Owner(), gang)
        confined = assigned_domains.confined(seen, core.scoring.topology, SPELLINGS).gang
        assert confined is not None
        return confined

    in_one_rack = node_constraints.NodeConstraints(
        (node_constraints.Requirement(node_constraints.NODE_NAME_FIELD, "In", small_core.NAMES[:3], field=True),)
    )
    first = core.handle(events.GangSubmitted(spread("old", 3, in_one_rack)), 0)
    started = small_core.only(first, effects.Start)
    assert {name[:2] for name in small_core.nodes_of(started.placement, core)} == {"r0"}
    second = core.handle(events.GangSubmitted(spread("new", 3, node_constraints.EVERYWHERE)), 1)
    started = small_core.only(second, effects.Start)
    assert {name[:2] for name in small_core.nodes_of(started.placement, core)} == {"r1"}
