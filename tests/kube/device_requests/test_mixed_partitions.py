"""One claim for MIG partitions of several profiles, all on one GPU."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from scheduler.gang import quotas
from scheduler.kube.device_requests import device_assignment, pod_requests
from scheduler.kube.objects.claims import Spec
from scheduler.model import claims, gangs
from scheduler.placement import device_choice, scoring_policies
from scheduler.placement.feasibility import device_capacity
from scheduler.snapshot import demands, snapshots
from tests.kube import fleets
from tests.kube.cluster.test_fleet import MUSTER
from tests.kube.device_requests.test_pod_requests import MIG, OURS, asks, cut

ONE_GPU = [{"matchAttribute": "gpu.muster.dev/parentUUID"}]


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
    demand = demands.compile_demand(snapshot.topology, asks(claim(profiles), of=fleet))
    assert device_capacity.devices_that_fit(snapshot, demand).tolist() == [each * gpus]
    for grant in device_choice.grants(snapshot, demand, 0, each * gpus, rule):
        snapshot.take(grant)
        granted = device_assignment.Granted(grant, [])
        specs = {"c": claim(profiles)}
        rows = device_assignment.assign(specs, fleets.device_classes(), fleet.catalog(), own, granted)["c"]
        parts = [claims.published(own.topology)[row.device] for row in rows]
        assert tuple(part.profile.name for part in parts if isinstance(part, claims.Partition)) == profiles
        assert sorted(claims.held(own.topology, rows).partitions) == sorted(grant.partitions)
        assert grant.mask.bit_count() == 1


def test_the_quota_counts_all_of_them() -> None:
    role = gangs.Role("main", 7, asks(claim(("1g.10gb", "3g.40gb"))))
    alike = replace(role, request=asks(claim(("4g.40gb",))))
    assert quotas.gpu_milli(gangs.Gang("a", (role,))) == quotas.gpu_milli(gangs.Gang("b", (alike,)))


def test_without_the_constraint_the_refusal_names_it() -> None:
    with pytest.raises(pod_requests.RequestError, match="matchAttribute on parentUUID"):
        asks(claim(("1g.10gb", "3g.40gb"), together=False))
