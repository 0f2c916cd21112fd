"""Each kind of workload, applied as a user does, lands as a gang on exact devices."""

import pytest

from scheduler.core.model import levels, names
from tests.live import racks, teams, work
from tests.live.workloads import serving_sets
from tests.live.workloads.rack_checks import lands_in_one_rack

GROUP = "leaderworkerset.sigs.k8s.io/group-index"
CLIQUE = "nvidia.com/gpu.clique"


@pytest.mark.proof
@pytest.mark.floor
async def test_a_jobset_lands_in_one_rack(team: teams.Team) -> None:
    await team.apply(work.jobset("train", {"workers": work.job_spec(4, notes=work.IN_ONE_RACK)}))
    await lands_in_one_rack(team, "jobset-train")
    shown = team.kubectl("get", "gangplacements").splitlines()
    assert "PHASE" in shown[0] and "DOMAIN" in shown[0]
    assert "jobset-train" in shown[1] and "Running" in shown[1] and "rack" in shown[1]
    await team.event_note("JobSet/train", "GangPlanned")
    events = team.kubectl("events")
    assert "GangPlanned" in events and "4 pods on 4 nodes in rack" in events and "JobSet/train" in events


@pytest.mark.proof
async def test_a_disaggregated_set_lands_in_the_rack_that_holds_its_slice(team: teams.Team) -> None:
    scene = serving_sets.Scene(serving_sets.Role(2, 8), serving_sets.Role(1, 8), serving_sets.SLICE_IN_RACK)
    async with racks.cordoned(team, "e2e-b00-r00", 2):
        await team.apply(serving_sets.disaggregated_set(team, scene, "Hash"))
        try:
            assert await team.racks(await serving_sets.ready(team, scene.pods)) == {"e2e-b00-r01"}
        finally:
            await team.delete(f"{serving_sets.SET}v1", "disaggregatedsets", "chat")


@pytest.mark.proof
@pytest.mark.floor
async def test_each_replica_of_a_leader_worker_set_lands_in_one_rack(team: teams.Team) -> None:
    await team.apply(work.leader_worker_set("decode", 4, replicas=2, notes=work.IN_ONE_RACK))
    racks = []
    for group in ("0", "1"):
        pods = await lands_in_one_rack(team, f"lws-decode-{group}")
        assert {pod["metadata"]["labels"][GROUP] for pod in pods} == {group}
        racks.append(await team.racks(pods))
    assert racks[0] != racks[1]


@pytest.mark.floor
async def test_a_jobset_of_trays_is_on_one_nvlink_domain(team: teams.Team) -> None:
    """There a domain is more than a machine: four trays of four GPUs. Without one tray it waits, whatever else is free."""
    workers = work.job_spec(4, "four", notes={names.REQUIRED_LEVEL: levels.NVLINK_LEVEL})
    async with racks.cordoned(team, "e2e-b01-r00", 1) as [tray]:
        await team.apply(work.jobset("wide", {"workers": workers}))
        placement = await team.phase("jobset-wide", "Waiting")
        assert placement["status"]["reason"] == "NoDomainLargeEnough"
        assert f"wide is waiting: node {tray} is cordoned" in placement["status"]["message"]
        assert await team.devices() == {}
        await racks.cordon(team, tray, False)
        pods = await team.planned("jobset-wide", 4)
    assert len({pod["spec"]["nodeName"] for pod in pods}) == 4
    assert len(await team.labels(pods, CLIQUE)) == 1
    assert await team.racks(pods) == {"e2e-b01-r00"}


async def test_a_pod_group_of_kubernetes_is_a_gang(team: teams.Team) -> None:
    if team.site.home.kubernetes.minor < 37:
        pytest.skip("PodGroup v1beta1 is served from 1.37 on")
    await team.apply(work.pod_group("train", 4))
    group = {"podGroupName": "train"}
    await team.create(work.pod(f"w-{i}", notes=work.IN_ONE_RACK, schedulingGroup=group) for i in range(4))
    await lands_in_one_rack(team, "podgroup-train")
