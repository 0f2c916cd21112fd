"""One claim for MIG partitions of several profiles, all on one GPU."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from scheduler.core.gang.tenants import quotas
from scheduler.core.model import claims, gangs
from scheduler.core.placement import device_choice, scoring_policies
from scheduler.core.placement.feasibility import device_capacity
from scheduler.core.snapshot import demands, snapshots
from scheduler.inputs.claims import device_assignment, pod_requests
from scheduler.inputs.objects.claims import Spec
from tests.inputs.claims.partitioned_nodes import EVERY, MIXED, ONE_GPU, partitioned
from tests.inputs.claims.pod_requests import MIG, OURS, asks, cut
from tests.support import fleets
from tests.support.fleets import MUSTER


def claim(profiles: Sequence[str], together: bool = True) -> Spec:
    wanted = (fleets.exactly(f"m{i}", MIG, 1, f"{OURS}.profile == '{name}'") for i, name in enumerate(profiles))
    return fleets.spec(*wanted, constraints=ONE_GPU if together else [])


@pytest.mark.parametrize("rule", ["best-subset", "first-fit"])
@pytest.mark.parametrize("gpus", [1, 2])
@pytest.mark.parametrize(
    ("profiles", "each"),
    [
        (("4g.40gb", "2g.20gb", "1g.10gb"), 1),
        (("1g.10gb", "1g.10gb", "2g.20gb", "3g.40gb"), 1),
        (("3g.40gb", "4g.40gb"), 1),
        (("1g.20gb", "2g.20gb"), 2),
        (("4g.40gb", "4g.40gb", "1g.10gb"), 0),
    ],
)
def test_as_many_pods_as_fit_get_their_profiles_on_one_gpu_each(
    profiles: tuple[str, ...], each: int, gpus: int, rule: scoring_policies.DeviceRule
) -> None:
    machine = cut("a0")
    fleet = fleets.told(replace(machine, gpus=tuple(replace(g, mig_enabled=g.index < gpus) for g in machine.gpus)))
    own = fleet.machine("a0")
    assert own is not None
    snapshot = snapshots.empty(fleet.compile(MUSTER).topology)
    demand = demands.compile_pod_request(snapshot.topology, asks(claim(profiles), of=fleet))
    assert device_capacity.count_pods_fitting_free_gpus(snapshot, demand).tolist() == [each * gpus]
    for grant in device_choice.choose_devices_on_node(snapshot, demand, 0, each * gpus, rule):
        snapshot.take(grant)
        granted = device_assignment.Granted(grant, [])
        specs = {"c": claim(profiles)}
        rows = device_assignment.assign(specs, fleets.device_classes(), fleet.catalog(), own, granted)["c"]
        parts = [claims.devices_by_any_published_name(own.topology)[row.device] for row in rows]
        assert tuple(part.profile.name for part in parts if isinstance(part, claims.Partition)) == profiles
        assert sorted(claims.devices_from_allocations(own.topology, rows).partitions) == sorted(grant.partitions)
        assert grant.mask.bit_count() == 1


def test_the_quota_counts_all_of_them() -> None:
    role = gangs.Role("main", 7, asks(claim(("1g.10gb", "3g.40gb"))))
    alike = replace(role, request=asks(claim(("4g.40gb",))))
    assert quotas.gang_cost_milli(gangs.Gang("a", (role,))) == quotas.gang_cost_milli(gangs.Gang("b", (alike,)))


def test_without_the_constraint_the_refusal_names_it() -> None:
    with pytest.raises(pod_requests.RequestError, match="matchAttribute on parentUUID"):
        asks(claim(("1g.10gb", "3g.40gb"), together=False))


@pytest.mark.parametrize(("memory", "first"), [("1Gi", "1g.10gb"), ("30Gi", "3g.40gb")])
def test_a_request_that_names_no_profile_gets_the_smallest_that_suits_or_another(memory: str, first: str) -> None:
    fleet = fleets.told(cut("a0"))
    large = f"device.capacity['gpu.muster.dev'].memory.compareTo(quantity('{memory}')) >= 0"
    specs = {"c": fleets.spec(fleets.exactly("m", MIG, 1, large))}
    wanted, own = asks(specs["c"], of=fleet), fleet.machine("a0")
    assert own is not None
    assert (wanted.mig, wanted.alternatives[-1].mig) == (first, "7g.80gb")
    snapshot = snapshots.empty(fleet.compile(MUSTER).topology)
    for way in (wanted, *wanted.alternatives):
        demand = demands.compile_pod_request(snapshot.topology, replace(way, alternatives=(), mixes=False))
        [grant] = device_choice.choose_devices_on_node(snapshot, demand, 0, 1, "first-fit")
        granted = device_assignment.Granted(grant, [])
        rows = device_assignment.assign(specs, fleets.device_classes(), fleet.catalog(), own, granted)["c"]
        assert claims.devices_from_allocations(own.topology, rows).partitions == grant.partitions


def test_all_partitions_of_a_node_are_those_of_each_profile() -> None:
    fleet = partitioned(mixed=[MIXED] * 2, one=[MIXED], small=[MIXED[1:3]] * 2)
    wanted, given = asks(EVERY, of=fleet), []
    snapshot = snapshots.empty(fleet.compile(MUSTER).topology)
    for way in (wanted, *wanted.alternatives):
        demand = demands.compile_pod_request(snapshot.topology, replace(way, alternatives=(), mixes=False))
        for row, node in enumerate(snapshot.topology.nodes):
            if node.name not in way.nodes.closed and (own := fleet.machine(node.name)):
                assert device_capacity.count_pods_fitting_free_gpus(snapshot, demand)[row] == 1
                [grant] = device_choice.choose_devices_on_node(snapshot, demand, row, 1, "first-fit")
                granted = device_assignment.Granted(grant, [])
                rows = device_assignment.assign({"c": EVERY}, fleets.device_classes(), fleet.catalog(), own, granted)
                given.append((node.name, len({row.device for row in rows["c"]})))
    assert sorted(given) == [("mixed", 8), ("one", 4), ("small", 4)]


def test_all_partitions_of_gpus_that_differ_are_refused() -> None:
    with pytest.raises(pod_requests.RequestError, match=r"on node odd, .* partitioned alike; give a count"):
        asks(EVERY, of=partitioned(odd=[MIXED, MIXED[1:]]))


@pytest.mark.parametrize("rule", ["best-subset", "first-fit"])
@pytest.mark.parametrize(("profile", "count"), [("1g.10gb", 5), ("2g.20gb", 2), ("3g.40gb", 3), ("", 1)])
def test_each_gpu_of_a_node_may_be_partitioned_in_its_own_way_or_be_whole(
    profile: str, count: int, rule: scoring_policies.DeviceRule
) -> None:
    turned = ("3g.40gb", 9, 0, 4), ("2g.20gb", 14, 4, 2), ("1g.10gb", 19, 6, 1)
    fleet = partitioned(odd=[MIXED, MIXED[1:], (), turned])
    own, compiled = fleet.machine("odd"), fleet.compile(MUSTER)
    assert own is not None, compiled.rejected
    that = f"device.attributes['gpu.nvidia.com'].profile == '{profile}'"
    request = fleets.exactly("m", "mig.nvidia.com", 1, that) if profile else fleets.exactly("g", "gpu.nvidia.com")
    specs, snapshot = {"c": fleets.spec(request)}, snapshots.empty(compiled.topology)
    demand = demands.compile_pod_request(snapshot.topology, asks(specs["c"], of=fleet))
    assert device_capacity.count_pods_fitting_free_gpus(snapshot, demand).tolist() == [count]
    grants = (
        device_assignment.Granted(each, [])
        for each in device_choice.choose_devices_on_node(snapshot, demand, 0, count, rule)
    )
    rows = [device_assignment.assign(specs, fleets.device_classes(), fleet.catalog(), own, each) for each in grants]
    assert len({row.device for each in rows for row in each["c"]}) == count
