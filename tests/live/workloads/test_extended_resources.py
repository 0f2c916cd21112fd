"""Manifests that say nvidia.com/gpu, on tainted nodes whose GPUs are only in ResourceSlices, with the real Kueue."""

import functools
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

from scheduler.common.apiserver import client
from scheduler.common.apiserver.json_objects import JsonDict
from tests.live import audit, queues, sites, teams, work
from tests.testbed import clusters
from tests.testbed.controllers import kueue
from tests.testbed.fleet import nodes, presets

CLASS = "gpu.muster.dev"
CLAIMED = f"--extended-resources={queues.GPU}={CLASS}"
FLEET = presets.Fleet("e2e", ((presets.Rack("hgx-h100", 2), presets.Rack("hgx-h100", 2)),))
FRAMEWORKS = ("batch/job", "deployment", "pod", "leaderworkerset.x-k8s.io/leaderworkerset")
ALL_NODES = {nodes.FLEET_LABEL: FLEET.name}


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    with sites.temporary(set_up_cluster, FLEET) as made:
        run_kueue(made, "")  # first: Muster looks for new CRDs only twice a minute
        made.start(("lws",), CLAIMED)
        made.home.kubectl("taint", "nodes", "--all", f"{queues.GPU}=present:NoSchedule")
        yield made
        print(audit.replayed(made.audit))


@functools.lru_cache(maxsize=1)
def run_kueue(site: sites.Site, device_class: str, without_gates: bool = False) -> None:
    """Start Kueue, unless it runs with this configuration."""
    queues.start_kueue(site, device_class, FRAMEWORKS, without_gates=without_gates)


@pytest.fixture
def unchanged_kueue(site: sites.Site) -> None:
    run_kueue(site, "")


@pytest.fixture
def configured_kueue(site: sites.Site) -> None:
    run_kueue(site, CLASS)


@pytest.fixture
def kueue_without_gates(site: sites.Site) -> None:
    run_kueue(site, CLASS, without_gates=True)


@pytest.fixture
async def team(site: sites.Site) -> AsyncIterator[teams.Team]:
    async with await client.Client.connect(site.home.kubeconfig) as api, teams.Team.open(site, api) as opened:
        yield opened
        await api.delete(opened.path("apps/v1", "deployments"), propagation="Background")


def template(gpus: int, notes: JsonDict | None = None, **spec: Any) -> JsonDict:
    """Return a pod template without a toleration, as published recipes have them."""
    container = {"name": "main", "image": "none", "resources": {"limits": {queues.GPU: gpus}}}
    spec |= {"containers": [container], "terminationGracePeriodSeconds": 1}
    return {"metadata": {"annotations": notes or {}, "labels": {"app": "test"}}, "spec": spec}


def queued(version: str, kind: str, name: str, spec: JsonDict) -> JsonDict:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "labels": queues.QUEUED}, "spec": spec}


def job(name: str, pods: int, gpus: int, notes: JsonDict | None = None) -> JsonDict:
    spec = {"parallelism": pods, "completions": pods, "template": template(gpus, notes, restartPolicy="Never")}
    return queued(work.BATCH, "Job", name, spec)


def deployment(name: str, gpus: int) -> JsonDict:
    spec = {"selector": {"matchLabels": {"app": "test"}}, "template": template(gpus)}
    return queued("apps/v1", "Deployment", name, spec)


async def status_of(team: teams.Team, owner: str, text: str) -> None:
    """Wait until the status of the Workload of an object has some words."""

    async def says() -> bool:
        workloads = await team.list(kueue.VERSION, "workloads")
        return any(f"-{owner}-" in each["metadata"]["name"] and text in str(each.get("status")) for each in workloads)

    await team.until(says)


async def test_workloads_that_an_unchanged_kueue_can_never_admit_get_the_remedy(
    unchanged_kueue: None, team: teams.Team
) -> None:
    await queues.create(team, 32, ALL_NODES)
    await team.apply(job("train", 1, 4), deployment("serve", 1))
    await team.event_note("Job/train", "WorkloadInadmissible", "Use a ResourceFlavor without a topologyName")
    [pod] = await team.until(team.pods)
    mapping = f"{{name: {queues.GPU}, deviceClassNames: [{CLASS}]}}"
    await team.event_note(f"Pod/{pod['metadata']['name']}", "WorkloadInadmissible", mapping)


async def test_a_flavor_without_a_topology_needs_no_feature_gates(kueue_without_gates: None, team: teams.Team) -> None:
    await queues.create(team, 28)
    in_one_rack = {"muster.dev/required-level": work.RACK}
    await team.apply(job("wide", 3, 8, in_one_rack))
    await status_of(team, "wide", "no rack can hold")
    await team.delete(work.BATCH, "jobs", "wide")

    await team.apply(job("train", 2, 8, in_one_rack))
    assert len(await team.racks((await team.bound(2)).values())) == 1
    await team.apply(deployment("serve", 3))
    await team.bound(3)

    async def all_counted() -> bool:
        return await queues.used_gpus(team) == 19

    await team.until(all_counted)


async def test_all_kinds_share_one_quota_and_keep_their_topology(configured_kueue: None, team: teams.Team) -> None:
    await queues.create(team, 28, ALL_NODES, tolerates=False)
    await team.apply(job("wide", 3, 8, queues.IN_ONE_RACK))
    await status_of(team, "wide", "no rack can hold")
    await team.delete(work.BATCH, "jobs", "wide")

    await team.apply(job("train", 2, 8, queues.IN_ONE_RACK))
    pods = (await team.bound(2)).values()
    assert len(await team.racks(pods)) == 1
    assert all(pod["metadata"]["annotations"]["kueue.x-k8s.io/workload"].startswith("job-train-") for pod in pods)

    group = {"leaderWorkerTemplate": {"size": 2, "workerTemplate": template(4, queues.IN_ONE_RACK)}}
    plain = queued("v1", "Pod", "plain", template(1)["spec"])
    await team.apply(queued(work.LWS, "LeaderWorkerSet", "group", group), deployment("serve", 3), plain)
    await team.bound(6)
    assert sorted(map(len, (await team.devices()).values())) == [1, 3, 4, 4, 8, 8]

    async def all_counted() -> bool:
        return await queues.used_gpus(team) == 28

    await team.until(all_counted)
    await team.apply(queued("v1", "Pod", "beyond", template(1)["spec"]))
    await status_of(team, "beyond", f"insufficient unused quota for {queues.GPU}")


async def test_a_job_that_missed_the_webhook_starts_without_any_other_pod(team: teams.Team) -> None:
    missed = job("missed", 2, 8) | {"metadata": {"name": "missed"}}
    team.site.stop_muster()
    try:
        await team.apply(missed)
        first = await team.until(team.pods)
        assert not first[0]["spec"].get("resourceClaims")
    finally:
        team.site.start_muster(CLAIMED)
    await team.event_note("Job/missed", "PodsReplaced", "webhook")
    await team.bound(2, 2 * teams.WAIT_S)
    assert sorted(map(len, (await team.devices()).values())) == [8, 8]
