"""The real controllers of LeaderWorkerSet and DisaggregatedSet, on two racks of two nodes.

Plain kube-scheduler is the oracle: a scene that it starts or updates is played under it too, and must end in the same way.
"""

import contextlib
import uuid
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Sequence

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.common.apiserver.json_objects import JsonDict
from tests.live import audit, serving, sites, teams, work
from tests.live.workloads.serving_sets import (
    GROUP,
    OWN_RACK,
    SET,
    SLICE_IN_RACK,
    Role,
    Scene,
    disaggregated_set,
    group_spec,
    leader_worker_set,
    ready,
)
from tests.testbed import fixtures
from tests.testbed.fleet import presets

MUSTER, ORACLE = "muster", "kube-scheduler"
FLEET = presets.Fleet("pd", presets.blocks(1, 2, "hgx-h100", 2), presets.DEVICE_PLUGIN)

both_identities = pytest.mark.parametrize("identity", ["Ordinal", "Hash"])
both_schedulers = pytest.mark.parametrize("scheduler", [ORACLE, MUSTER])
only_muster = pytest.mark.parametrize("scheduler", [MUSTER])


STARTS = {
    "anywhere": Scene(Role(2, 2), Role(1, 8)),
    "a rack for each slice": Scene(Role(2, 4), Role(1, 4, 2), OWN_RACK | {"slices": 2}),
    "a rack for each replica": Scene(Role(1, 8, 2, OWN_RACK), Role(1, 8, 2, OWN_RACK)),
    "late workers": Scene(Role(1, 4), Role(1, 4, 3, {"startupPolicy": "LeaderReady"}), SLICE_IN_RACK),
}
"""Scenes that fit wherever kube-scheduler puts the first pod."""

UPDATES = {
    "no surge": (Scene(Role(2, 8), Role(2, 8)), 0, 1),
    "no surge, in racks": (Scene(Role(2, 4), Role(2, 4), SLICE_IN_RACK | {"slices": 2}), 0, 1),
    "only one of each": (Scene(Role(1, 8, 2), Role(1, 8, 2)), 0, 1),
    "only surge": (Scene(Role(1, 8), Role(1, 8)), 1, 0),
    "uneven": (Scene(Role(3, 8), Role(1, 8)), 0, 1),
}
"""Scenes that fill the cluster, together with their surge. The numbers are `maxSurge` and `maxUnavailable`."""


@pytest.fixture(scope="module")
def site(kubernetes_version: str) -> Iterator[sites.Site]:
    for home in fixtures.started(kubernetes_version):
        made = sites.of(home, FLEET)
        made.start(("lws",))
        yield made
        print(audit.replayed(made.audit))


@pytest.fixture
async def team(site: sites.Site, api: client.Client, scheduler: str) -> AsyncIterator[teams.Team]:
    if scheduler == ORACLE:
        site.schedule_alone()
    async with teams.Team.open(site, api, managed=scheduler == MUSTER) as opened:
        yield opened
        opened.kubectl("delete", "disaggregatedsets,leaderworkersets,deployments,statefulsets", "--all", "--wait=false")
    if scheduler == ORACLE:
        site.schedule()


@contextlib.asynccontextmanager
async def occupied(team: teams.Team, taken: Sequence[int]) -> AsyncIterator[teams.Team]:
    """Use GPUs of the first nodes, with pods in a namespace that Muster does not manage."""
    nodes = sorted(node["metadata"]["name"] for node in await team.nodes())
    async with teams.Team.open(team.site, team.api, managed=False) as others:
        for node, gpus in zip(nodes, taken, strict=False):
            container = {"name": "main", "image": "none", "resources": {"limits": {"nvidia.com/gpu": str(gpus)}}}
            await others.create([work.pod(node) | {"spec": {"nodeName": node, "containers": [container]}}])
        yield others


async def start_urgent_job(team: teams.Team) -> None:
    name = f"urgent-{uuid.uuid4().hex[:6]}"
    await team.api.create(
        paths.of("scheduling.k8s.io/v1", "priorityclasses"), {"metadata": {"name": name}, "value": 1000}
    )
    job = work.job("urgent", 1)
    job["spec"]["template"] = serving.template(team, "urgent", 8, restartPolicy="Never", priorityClassName=name)
    await team.apply(job)
    await serving.ready(team, "urgent", 1)


def roles_of(pods: Sequence[JsonDict]) -> Counter[str]:
    return Counter(pod["metadata"]["labels"][f"{SET}role"] for pod in pods)


@both_schedulers
@both_identities
@pytest.mark.parametrize("scene", STARTS.values(), ids=STARTS)
async def test_a_set_starts_whole(team: teams.Team, scene: Scene, identity: str) -> None:
    await team.apply(disaggregated_set(team, scene, identity))
    await ready(team, scene.pods)


@only_muster
@both_identities
async def test_prefill_leaves_a_whole_node_of_its_rack_to_decode(team: teams.Team, identity: str) -> None:
    await team.apply(disaggregated_set(team, Scene(Role(2, 2), Role(1, 8), SLICE_IN_RACK), identity))
    assert len(await team.racks(await ready(team, 3))) == 1


@only_muster
@both_identities
@pytest.mark.parametrize("policy", [{}, SLICE_IN_RACK], ids=["no policy", "in one rack"])
async def test_a_slice_starts_in_the_rack_that_holds_all_of_it(
    team: teams.Team, policy: JsonDict, identity: str
) -> None:
    async with occupied(team, (8, 6)):
        await team.apply(disaggregated_set(team, Scene(Role(1, 1), Role(1, 4), policy), identity))
        assert len(await team.racks(await ready(team, 2))) == 1


@only_muster
@both_identities
async def test_twelve_gpus_go_to_a_part_of_a_slice_that_can_serve(team: teams.Team, identity: str) -> None:
    async with occupied(team, (8, 8, 4)):
        await team.apply(disaggregated_set(team, Scene(Role(4, 2), Role(1, 8)), identity))
        assert roles_of(await ready(team, 3, waiting=2)) == {"prefill": 2, "decode": 1}


@only_muster
@both_identities
async def test_prefill_holds_no_gpu_until_decode_fits_too(team: teams.Team, identity: str) -> None:
    async with occupied(team, (8, 8, 4, 4)) as others:
        await team.apply(disaggregated_set(team, Scene(Role(2, 2), Role(1, 8)), identity))
        await team.event_notes("GangWaiting")
        await ready(team, 0, waiting=3)
        await others.empty()
        await ready(team, 3)


@both_schedulers
@both_identities
@pytest.mark.parametrize(("scene", "surge", "unavailable"), UPDATES.values(), ids=UPDATES)
async def test_a_set_is_updated_in_a_full_cluster(
    team: teams.Team, scene: Scene, surge: int, unavailable: int, identity: str
) -> None:
    rollout = {"rollingUpdateConfiguration": {"maxSurge": surge, "maxUnavailable": unavailable}}
    await team.apply(disaggregated_set(team, scene, identity, 0, rolloutStrategy=rollout))
    await ready(team, scene.pods)
    await team.apply(disaggregated_set(team, scene, identity, 1, rolloutStrategy=rollout))
    await ready(team, scene.pods, 1)


@both_schedulers
@both_identities
@pytest.mark.parametrize("policy", [{}, OWN_RACK], ids=["anywhere", "own rack"])
async def test_a_leader_worker_set_starts_and_is_updated_in_a_full_cluster(
    team: teams.Team, policy: JsonDict, identity: str
) -> None:
    for revision in (0, 1):
        await team.apply(leader_worker_set(group_spec(team, Role(2, 8, 2, policy), identity, revision)))
        await ready(team, 4, revision)


@only_muster
@both_identities
@pytest.mark.parametrize("startup", ["LeaderCreated", "LeaderReady"])
async def test_a_preempted_replica_uses_up_no_restart(team: teams.Team, startup: str, identity: str) -> None:
    role = Role(1, 8, 4, {"startupPolicy": startup})
    await team.apply(leader_worker_set(group_spec(team, role, identity, maxGroupRestarts=0)))
    before = await ready(team, 4)
    await start_urgent_job(team)
    await team.delete(work.BATCH, "jobs", "urgent")
    after = await ready(team, 4)
    assert {pod["metadata"]["uid"] for pod in before}.isdisjoint(pod["metadata"]["uid"] for pod in after)
    notes = (await team.get(work.LWS, "leaderworkersets", "chat"))["metadata"].get("annotations", {})
    assert f"{GROUP}group-restart-counts" not in notes


@only_muster
@both_identities
async def test_a_unit_whose_workers_come_late_is_preempted_whole(team: teams.Team, identity: str) -> None:
    role = Role(1, 8, 2, {"startupPolicy": "LeaderReady"})
    await team.apply(disaggregated_set(team, Scene(role, role), identity))
    await ready(team, 4)
    await start_urgent_job(team)
    await ready(team, 0, waiting=2)
    await team.delete(work.BATCH, "jobs", "urgent")
    await ready(team, 4)


@only_muster
@both_identities
async def test_a_waiting_job_gets_no_gpu_of_a_set_that_is_updated(team: teams.Team, identity: str) -> None:
    scene = Scene(Role(4, 4), Role(2, 8))
    for revision in (0, 1):
        await team.apply(disaggregated_set(team, scene, identity, revision))
        await ready(team, scene.pods, revision)
        await serving.queue_job(team)
    await serving.ready(team, "train", 0, waiting=1)
