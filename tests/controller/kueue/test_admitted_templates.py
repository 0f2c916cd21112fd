"""A template with nvidia.com/gpu counts as the pod that admission will make of it, whoever serves the GPUs."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import orjson
import pytest

from scheduler.common.apiserver import client, paths
from scheduler.inputs.objects import pod_defaults
from scheduler.inputs.workloads.operators import leader_worker_sets
from scheduler.programs.service.replica import admission_plugins
from tests.endpoints.explain import questions
from tests.support import clocks, existing_workloads, fake_kueue, live
from tests.support.fake_kueue import admit, job, placed, state, workload_path
from tests.support.owner_objects import created, define_sets
from tests.support.statuses import events_with_reason, status

GPU = "nvidia.com/gpu"
TOLERATION = {"key": GPU, "operator": "Exists", "effect": "NoSchedule"}
SETUPS = {
    "Muster's driver": ("hgx-h100=2", f"{GPU}=gpu.muster.dev"),
    "NVIDIA's slices": ("hgx-h100=2@gpu.nvidia.com", f"{GPU}=gpu.nvidia.com"),
    "device plugin": ("hgx-h100=2@device-plugin", ""),
}
every_setup = pytest.mark.parametrize("setup", SETUPS)


def spec(gpus: int) -> dict[str, Any]:
    return {"containers": [{"name": "main", "image": "test", "resources": {"limits": {GPU: gpus}}}]}


@contextlib.asynccontextmanager
async def cluster(
    folder: Path, monkeypatch: pytest.MonkeyPatch, setup: str, plugins: tuple[str, ...] = (), port: int = 0
) -> AsyncIterator[live.Cluster]:
    """Start Muster for a managed namespace, on an API server whose metrics name some admission plugins."""
    request = client.Client.open

    async def lines() -> AsyncIterator[bytes]:
        yield b'apiserver_admission_a{name="ExtendedResourceToleration"} 1\n'
        for name in ("DefaultTolerationSeconds", *plugins, "Priority"):
            yield admission_plugins.METRIC + f'_count{{name="{name}",operation="UPDATE"}} 7\n'.encode()

    async def with_metrics(api: client.Client, method: str, path: str, *more: Any, **named: Any) -> Any:
        if path == "/metrics":
            return contextlib.nullcontext(SimpleNamespace(content=lines()))
        return await request(api, method, path, *more, **named)

    monkeypatch.setattr(client.Client, "open", with_metrics)
    fleet, claimed = SETUPS[setup]
    async with live.cluster(folder, fleet) as home:
        await fake_kueue.install(home)
        await define_sets(home)
        await home.manage()
        await home.start(extended_resources=claimed, port=port)
        yield home


async def ask(home: live.Cluster, name: str, pods: int, gpus: int) -> None:
    await job(home, name, pods, resourceClaims=[], schedulingGates=[], **spec(gpus))
    await admit(home, name, pods)


@every_setup
@clocks.virtual
async def test_the_check_reserves_gpus_for_the_resource(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, setup: str
) -> None:
    """No claim template for five GPUs exists before a pod names it."""
    async with cluster(tmp_path, monkeypatch, setup) as home:
        await ask(home, "first", 2, 5)
        await state(home, "first", "Ready")
        assert len(set(placed(home, "first"))) == 2
        await ask(home, "second", 1, 4)
        assert "GPU" in (await state(home, "second", "Retry"))["message"]


@clocks.virtual
async def test_nothing_is_reserved_on_a_device_plugin_for_pods_that_get_no_gate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with cluster(tmp_path, monkeypatch, "device plugin") as home:
        await home.api.patch("/api/v1/namespaces/default", {"metadata": {"labels": None}}, client.MERGE)
        await asyncio.sleep(1)
        await ask(home, "ring", 3, 8)
        assert "no devices that Muster manages" in (await state(home, "ring", "Ready"))["message"]


@every_setup
@pytest.mark.parametrize("plugins", [(), (admission_plugins.PLUGIN,)], ids=["without", "with"])
@clocks.virtual
async def test_the_taint_is_tolerated_where_the_api_server_adds_the_toleration(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, setup: str, plugins: tuple[str, ...]
) -> None:
    async with cluster(tmp_path, monkeypatch, setup, plugins) as home:
        for node in (await home.api.list("/api/v1/nodes"))[0]:
            taints = [{"key": GPU, "value": "present", "effect": "NoSchedule"}]
            await home.api.patch(paths.of("v1", "nodes", "", node["metadata"]["name"]), {"spec": {"taints": taints}})
        await asyncio.sleep(1)
        await ask(home, "ring", 1, 4)
        entry = await state(home, "ring", "Ready" if plugins else "Retry")
        assert (f"does not tolerate: {GPU}" in entry["message"]) is not bool(plugins)


@every_setup
@clocks.virtual
async def test_a_leader_waits_until_its_worker_has_gpus_and_whatif_agrees(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, setup: str
) -> None:
    asker = questions.Asker(questions.free_port())
    async with cluster(tmp_path, monkeypatch, setup, port=asker.port) as home:
        await existing_workloads.create(home, existing_workloads.pod("other", spec(8)))
        await home.bound("other")
        group = {"size": 2, "leaderTemplate": {"spec": spec(8)}, "workerTemplate": {"spec": spec(7)}}
        late = {"leaderWorkerTemplate": group, "startupPolicy": "LeaderReady"}
        manifest = {"apiVersion": leader_worker_sets.API, "kind": leader_worker_sets.KIND, "spec": late}
        answer = await asker.ask("/explain/whatif", orjson.dumps(manifest | {"metadata": {"name": "first"}}))
        assert not answer["gangs"][0]["fits"]
        single = orjson.dumps(existing_workloads.pod("single", spec(3)))
        assert (await asker.ask("/explain/capacity", single, replicas="9"))["gangs"][0]["now"] == 2

        owner = await created(home, leader_worker_sets.API, leader_worker_sets.KIND, late)
        labels = dict.fromkeys((leader_worker_sets.GROUP_INDEX, leader_worker_sets.WORKER_INDEX), "0")
        labels[leader_worker_sets.NAME] = "first"
        leader = existing_workloads.pod("first-0", spec(8), labels=labels, ownerReferences=[owner])
        await existing_workloads.create(home, leader)
        await home.until(status(home, "lws-first-0", "GPU"))
        assert (await home.pods())["first-0"]["spec"]["schedulingGates"]
        await home.api.delete(paths.of("v1", "pods", "default", "other"), grace_s=0)
        await home.bound("first-0")


@pytest.mark.parametrize(
    ("setup", "claim", "refusal", "remedy"),
    [
        ("Muster's driver", "", f'Total nodes: 2; excluded: resource "{GPU}": 2', "TopologyAwareScheduling"),
        ("device plugin", "", f'Total nodes: 2; excluded: resource "{GPU}": 2', ""),
        ("Muster's driver", "", f"insufficient unused quota for {GPU} in flavor plain", ""),
        (
            "Muster's driver",
            "muster-1-gpu.muster.dev",
            "resource muster.dev/gpu unavailable in ClusterQueue",
            "as muster",
        ),
        ("Muster's driver", "one", "resource muster.dev/gpu unavailable in ClusterQueue", ""),
    ],
)
@clocks.virtual
async def test_only_a_workload_that_can_never_be_admitted_gets_an_event(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, setup: str, claim: str, refusal: str, remedy: str
) -> None:
    async with cluster(tmp_path, monkeypatch, setup) as home:
        await job(
            home, "ring", 1, **(live.pod("x", claim=claim)["spec"] if claim else {"resourceClaims": [], **spec(4)})
        )
        condition = {"type": "QuotaReserved", "status": "False", "reason": "Pending", "message": refusal}
        await home.api.patch(workload_path("ring", "status"), {"status": {"conditions": [condition]}}, client.MERGE)
        await asyncio.sleep(2)
        events = await events_with_reason(home, "WorkloadInadmissible")
        assert sorted(event["regarding"]["kind"] for event in events) == (["Job", "Workload"] if remedy else [])
        assert all(remedy in event["note"] for event in events)


def test_admission_is_applied_in_its_order_and_only_once() -> None:
    """The default of a LimitRange becomes a claim too, and what the webhook takes away is tolerated all the same."""
    defaults = pod_defaults.PodDefaults(((GPU, "1"),), {}, {}, True, lambda name, _: "gpus" if name == GPU else "")
    shared = {"limits": {GPU: 2, "rdma/ib": 1}}  # as an alias of YAML gives it
    containers = [{"resources": shared}, {"resources": shared}, {}, {"resources": {"limits": {GPU: 0}}}]
    admitted = pod_defaults.applied({"containers": containers, "tolerations": [TOLERATION]}, defaults)
    templates = [claim["resourceClaimTemplateName"] for claim in admitted["resourceClaims"]]
    assert templates == ["muster-2-gpus", "muster-2-gpus", "muster-1-gpus"]
    assert admitted["tolerations"] == [TOLERATION, TOLERATION | {"key": "rdma/ib"}]
    assert pod_defaults.applied(admitted, defaults) == admitted and shared == {"limits": {GPU: 2, "rdma/ib": 1}}
