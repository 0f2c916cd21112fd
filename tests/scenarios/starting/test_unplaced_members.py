"""Members without devices wait for room for their gang, and their gang waits for room for them."""

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest

from scheduler.common.apiserver import errors
from scheduler.common.http import admission_review
from scheduler.controller.lifecycle import patience
from scheduler.controller.lifecycle.holds import unplaced_members
from scheduler.controller.writer import fenced_client, pod_writer
from scheduler.core.model import names
from scheduler.endpoints.webhook import admission
from scheduler.inputs.cluster import gang_index, webhook_lookup
from scheduler.inputs.workloads import well_known
from scheduler.inputs.workloads.operators import coscheduling, jobsets
from tests.support import bodies, clocks, live
from tests.support.cluster_nodes import nodes
from tests.support.cluster_pods import bind, driver
from tests.support.statuses import free_gpus, status

FULL = "0/4 nodes are available: 4 Insufficient cpu."
BESIDE = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"role": "worker"}}}


def head(size=2, **spec):
    pod = driver("head", "ray", size)
    pod["spec"] |= {"schedulerName": "nobody"} | spec
    return pod


@pytest.mark.parametrize("after_s", [None, 0.5], ids=["refused-first", "refused-last"])
@clocks.virtual
async def test_workers_wait_for_a_head_without_capacity(tmp_path: Path, after_s) -> None:
    async with live.cluster(tmp_path) as home:
        await home.start()
        await home.create(head())
        if after_s is None:
            await home.refuse("head", FULL)
        await home.create(live.pod("w", "ray", 2))
        if after_s is not None:
            await asyncio.sleep(after_s)
            await home.refuse("head", FULL)
        await asyncio.sleep(patience.REPORT_S)
        said = await home.until(status(home, "gang-ray", "waiting for capacity for pod head"))
        assert said["message"].endswith(FULL) and free_gpus(home) == 32
        await bind(home, "head", (await nodes(home))[3])
        await home.bound("w")


@clocks.virtual
async def test_a_gang_leaves_the_queue_when_its_head_loses_its_capacity(tmp_path: Path) -> None:
    async with live.cluster(tmp_path) as home:
        await home.start()
        await fill(home)
        await home.create(head(), live.pod("w", "ray", 2))
        await home.until(status(home, "gang-ray", "lacks"))
        await home.refuse("head", FULL)
        await asyncio.sleep(1)
        await home.api.delete("/api/v1/namespaces/default/pods/other-0", grace_s=0)
        await asyncio.sleep(patience.REPORT_S)
        assert free_gpus(home) == 8


@pytest.mark.parametrize(
    ("pod", "verdict"),
    [
        (head(), ""),
        (head(), f"0/4 nodes are available: pre-filter pod head cannot proceed due to gated pods. preemption: {FULL}"),
        (head(affinity={"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [BESIDE]}}), FULL),
        (head(size=1), FULL),
    ],
    ids=["no-verdict", "waits-for-the-gang", "runs-beside-workers", "above-the-size"],
)
@clocks.virtual
async def test_other_heads_hold_nobody_up(tmp_path: Path, pod, verdict) -> None:
    async with live.cluster(tmp_path) as home:
        await home.start()
        await home.create(pod)
        if verdict:
            await home.refuse("head", verdict)
        worker = live.pod("w", "ray", int(pod["metadata"]["annotations"]["muster.dev/gang-size"]))
        worker["metadata"]["labels"] = {"role": "worker"}
        await home.create(worker)
        await asyncio.sleep(unplaced_members.VERDICT_S + 1)
        assert free_gpus(home) == 24


@clocks.virtual
async def test_a_gang_frees_capacity_for_its_head_too(tmp_path: Path) -> None:
    """kube-scheduler can't evict a gang of several nodes, so the head would wait for less important work."""
    async with live.cluster(tmp_path) as home:
        await home.start()
        await home.create(*(live.pod(f"low-{i}", "low", 4) for i in range(4)))
        await home.bound(*(f"low-{i}" for i in range(4)))
        worker = live.pod("w", "ray", 2)
        worker["spec"]["priority"] = 10
        await home.create(await filling(home, head(priority=10)))
        await home.refuse("head", FULL)
        await home.create(worker)
        await home.only("head", "w")
        assert await is_gated(home, "w")
        await bind(home, "head", (await nodes(home))[3])
        await home.bound("w")


@pytest.mark.parametrize("lacks", ["labels", "cpu"])
@clocks.virtual
async def test_nobody_is_evicted_for_a_gang_whose_head_would_have_no_node(tmp_path: Path, lacks) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.start()
        await home.create(live.pod("low"))
        await home.bound("low")
        worker, first = live.pod("w", "ray", 2), gated_head(priority=10)
        worker["spec"]["priority"] = 10
        if lacks == "labels":
            first["spec"]["nodeSelector"] = {"pool": "heads"}
        else:
            first["spec"]["containers"][0]["resources"]["requests"]["cpu"] = "1000"
        await home.create(first, worker)
        await asyncio.sleep(60)
        await home.until(status(home, "gang-ray", "capacity for pod head, which needs no devices; preemption would"))
        assert "deletionTimestamp" not in (await home.pods())["low"]["metadata"]
        assert await is_gated(home, "w") and not await is_gated(home, "head")
        if lacks == "labels":
            await bind(home, "head", (await nodes(home))[0])
            await home.bound("w")


def gated_head(size=2, **spec):
    return head(size, schedulingGates=[{"name": names.GATE}], **spec)


async def is_gated(home, name):
    return bool((await home.pods())[name]["spec"].get("schedulingGates"))


async def filling(home, pod):
    """Return the pod with a request for all CPUs of a node."""
    [first, *_] = (await home.api.list("/api/v1/nodes"))[0]
    pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = first["status"]["allocatable"]["cpu"]
    return pod


async def fill(home):
    await home.create(*(live.pod(f"other-{i}") for i in range(4)))
    await home.bound(*(f"other-{i}" for i in range(4)))


@pytest.mark.parametrize("verdict", ["bound", "refused", "none"])
@clocks.virtual
async def test_a_head_waits_for_capacity_for_its_workers_and_then_goes_first(tmp_path: Path, verdict) -> None:
    async with live.cluster(tmp_path) as home:
        await home.start()
        await fill(home)
        await home.create(gated_head())
        await asyncio.sleep(1)
        await home.create(live.pod("w", "ray", 2))
        await asyncio.sleep(60)
        await home.stop()
        await home.start()
        await asyncio.sleep(60)
        assert await is_gated(home, "head")
        await home.api.delete("/api/v1/namespaces/default/pods/other-0", grace_s=0)
        await asyncio.sleep(0.5)
        assert not await is_gated(home, "head") and await is_gated(home, "w")
        assert "affinity" not in (await home.pods())["head"]["spec"]
        if verdict == "refused":
            await home.refuse("head", FULL)
            await asyncio.sleep(60)
            assert await is_gated(home, "w") and free_gpus(home) == 8
        if verdict != "none":
            await bind(home, "head", (await nodes(home))[3])
        await asyncio.sleep(0.5 if verdict != "none" else unplaced_members.VERDICT_S)
        assert not await is_gated(home, "w")


@clocks.virtual
async def test_workers_go_elsewhere_when_their_head_fills_their_node(tmp_path: Path) -> None:
    async with live.cluster(tmp_path) as home:
        await home.start()
        await home.create(await filling(home, gated_head()), live.pod("w", "ray", 2))
        await asyncio.sleep(0.5)
        loop = home.scheduler.loop
        [grant] = loop.machine.placed_gangs["default/gang-ray"].placement.grants
        kept = loop.machine.snapshot.topology.nodes[grant.node].name
        term = {"matchFields": [{"key": "metadata.name", "operator": "NotIn", "values": [kept]}]}
        required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
        assert (await home.pods())["head"]["spec"]["affinity"] == {"nodeAffinity": required}
        await bind(home, "head", kept)
        await home.bound("w")
        assert (await home.pods())["w"]["spec"]["nodeName"] != kept


@clocks.virtual
async def test_a_head_on_the_only_node_of_its_worker_is_named_and_its_end_starts_no_half_gang(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.start()
        [only] = (await home.api.list("/api/v1/nodes"))[0]
        await home.create(await filling(home, head()), live.pod("w", "ray", 2))
        await asyncio.sleep(0.5)
        await bind(home, "head", only["metadata"]["name"])
        await home.until(status(home, "gang-ray", "its own pod head is using CPU and memory on"))
        await home.api.delete("/api/v1/namespaces/default/pods/head", grace_s=0)
        await asyncio.sleep(200)
        assert await is_gated(home, "w") and free_gpus(home) == 8


@pytest.mark.parametrize("others", ["made-by-it", "beside-it", "without-devices"])
@clocks.virtual
async def test_a_head_that_its_gang_needs_first_does_not_wait(tmp_path: Path, others) -> None:
    async with live.cluster(tmp_path) as home:
        await home.start()
        await fill(home)
        await home.create(gated_head())
        if others == "beside-it":
            worker = live.pod("w", "ray", 2)
            worker["spec"]["affinity"] = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [BESIDE]}}
            await home.create(worker)
        elif others == "without-devices":
            await home.create(driver("w", "ray", 2))
        await asyncio.sleep(patience.BEHIND_S + 1 if others == "made-by-it" else 0.5)
        assert await is_gated(home, "head") == (others == "beside-it"), (
            "an affinity is planned, and needs no head start"
        )


@clocks.virtual
async def test_a_gate_that_a_policy_protects_is_tried_again_after_pauses(tmp_path: Path, monkeypatch) -> None:
    tries, original = [], pod_writer.PodWriter.let_go

    async def refuse(self, pod, *_):
        tries.append(pod.name)
        await asyncio.sleep(0.1)
        raise errors.ApiError(403, "Forbidden", "label team is missing")

    monkeypatch.setattr(pod_writer.PodWriter, "let_go", refuse)
    async with live.cluster(tmp_path) as home:
        await home.start()
        await home.create(gated_head(size=1))
        await asyncio.sleep(2 * patience.BEHIND_S)
        assert 2 <= len(tries) <= 3
        events, _ = await home.api.list("/apis/events.k8s.io/v1/events")
        assert any("label team is missing" in each["note"] and each["regarding"]["name"] == "head" for each in events)
        monkeypatch.setattr(pod_writer.PodWriter, "let_go", original)
        await asyncio.sleep(patience.BEHIND_S + 1)
        assert not await is_gated(home, "head")


@clocks.virtual
async def test_a_pod_that_changes_under_every_try_loses_its_gate_later(tmp_path: Path, monkeypatch) -> None:
    original = fenced_client.FencedClient.replace

    async def conflict(self, path, *rest):
        if path.endswith("/pods/head"):
            raise errors.ApiError(409, "Conflict", "the object has been modified")
        return await original(self, path, *rest)

    monkeypatch.setattr(fenced_client.FencedClient, "replace", conflict)
    async with live.cluster(tmp_path) as home:
        await home.start()
        await home.create(gated_head(size=1))
        await asyncio.sleep(4 * patience.BEHIND_S)
        events, _ = await home.api.list("/apis/events.k8s.io/v1/events")
        assert any("was modified concurrently on every attempt" in each["note"] for each in events)
        monkeypatch.setattr(fenced_client.FencedClient, "replace", original)
        await asyncio.sleep(patience.BEHIND_S + 1)
        assert not await is_gated(home, "head")


@pytest.mark.parametrize("gate", [well_known.KUEUE_ADMISSION_GATE, well_known.KUEUE_TOPOLOGY_GATE])
@clocks.virtual
async def test_a_head_waits_on_while_kueue_holds_its_workers(tmp_path: Path, gate) -> None:
    async with live.cluster(tmp_path) as home:
        await home.start()
        await fill(home)
        worker = live.pod("w", "ray", 2)
        worker["spec"]["schedulingGates"].append({"name": gate})
        await home.create(gated_head(), worker)
        await asyncio.sleep(60)
        await home.api.patch("/api/v1/namespaces/default/pods/w", {"spec": {"schedulingGates": [{"name": names.GATE}]}})
        await asyncio.sleep(10)
        assert await is_gated(home, "head")
        await home.api.delete("/api/v1/namespaces/default/pods/other-0", grace_s=0)
        await home.bound("w")
        assert not await is_gated(home, "head")


@pytest.mark.parametrize(
    "why",
    [
        "4 node(s) didn't have free ports for the requested pod ports.",
        "4 node(s) didn't match pod anti-affinity rules. preemption: 0/4 nodes are available: 4 No preemption victims",
    ],
    ids=["ports", "anti-affinity"],
)
@clocks.virtual
async def test_workers_wait_for_a_head_that_any_filter_keeps_off_all_nodes(tmp_path: Path, why) -> None:
    async with live.cluster(tmp_path) as home:
        await home.start()
        await home.create(head())
        await home.refuse("head", f"0/4 nodes are available: {why}")
        await home.create(live.pod("w", "ray", 2))
        await asyncio.sleep(unplaced_members.VERDICT_S + 1)
        assert free_gpus(home) == 32


def member(labels=None, annotations=None, **spec):
    metadata = {"name": "head", "namespace": "default", "labels": labels or {}, "annotations": annotations or {}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [{"name": "c"}]} | spec}


def jobset(claims=True, **job):
    template = {"spec": {"template": {"spec": {"resourceClaims": [{"name": "gpus"}] if claims else []}}}}
    return {"spec": {"replicatedJobs": [{"name": "head", "template": {}}, {"name": "w", "template": template} | job]}}


def asking(resource):
    return {"spec": {"template": {"spec": {"containers": [{"resources": {"limits": {resource: 8}}}]}}}}


OF_JOBSET = {jobsets.NAME: "train"}


@pytest.mark.parametrize(
    ("pod", "owner", "waits"),
    [
        (member(annotations={names.GANG_NAME: "ray", names.GANG_SIZE: "2"}), None, True),
        (member({coscheduling.GROUP: "mpi"}), None, True),
        (member(OF_JOBSET), jobset(), True),
        (member(OF_JOBSET), jobset(template=asking("nvidia.com/gpu")), True),
        (member(OF_JOBSET), jobset(template=asking("deviceclass.resource.kubernetes.io/late")), True),
        (member(OF_JOBSET), jobset(template=asking("example.com/fpga")), False),
        (member(OF_JOBSET), None, False),
        (member(OF_JOBSET), jobset(claims=False), False),
        (member(OF_JOBSET), jobset(dependsOn=[{"name": "head", "status": "Ready"}]), False),
        (member({coscheduling.GROUP: "mpi"}, schedulerName="volcano"), None, False),
        (member({coscheduling.GROUP: "mpi"}, nodeName="node-1"), None, False),
        (member({"app": "web"}), None, False),
    ],
)
def test_the_webhook_gates_members_without_devices(pod, owner, waits) -> None:
    cache = SimpleNamespace(
        store={"classes": {}},
        gangs=gang_index.GangIndex(objects=bodies.Objects({(jobsets.KIND, "default", "train"): owner})),
        live=SimpleNamespace(catalog=lambda: None),
    )
    lookup = webhook_lookup.WebhookLookup(lambda: cache, {"nvidia.com/gpu": "gpu.muster.dev"})
    verdict = admission.decide_pod_admission(lookup, "default", admission_review.from_whole(pod), lambda: pod)
    gate = {"op": "add", "path": "/spec/schedulingGates", "value": [{"name": names.GATE}]}
    assert verdict.patch == ((gate,) if waits else ())
