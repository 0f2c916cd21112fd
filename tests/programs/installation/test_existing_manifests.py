"""Pods as other projects' controllers make them run on exact devices, with the manual's settings."""

import copy
from pathlib import Path
from typing import Any

from scheduler.common.apiserver import client, paths
from scheduler.core.model import names
from tests.endpoints.explain import questions
from tests.support import fleets, live
from tests.support.existing_workloads import DRIVER, NVIDIA, create, pod, publish, running
from tools.demo import jobset

TOLERATIONS = [{"key": "nvidia.com/gpu", "operator": "Exists", "effect": "NoSchedule"}]


def template(name: str, *requests: dict[str, Any], **devices: Any) -> dict[str, Any]:
    return {
        "apiVersion": paths.RESOURCE,
        "kind": "ResourceClaimTemplate",
        "metadata": {"name": name},
        "spec": {"spec": {"devices": {"requests": list(requests), **devices}}},
    }


def exactly(name: str, device_class: str, count: int = 1, *selectors: str) -> dict[str, Any]:
    chosen = [{"cel": {"expression": text}} for text in selectors]
    return {"name": name, "exactly": {"deviceClassName": device_class, "count": count, "selectors": chosen}}


async def test_from_the_device_plugin(tmp_path: Path) -> None:
    """A KServe predictor in a Deployment is such a pod too: the GPUs are in the limits of one container among others."""
    async with running(tmp_path, extended_resources="nvidia.com/gpu=gpu.muster.dev") as home:
        served = {"name": "kserve-container", "resources": {"limits": {"cpu": "2", "nvidia.com/gpu": "8"}}}
        served["resources"]["requests"] = dict(served["resources"]["limits"])
        fetches = {"name": "storage-initializer", "image": "i", "resources": {"limits": {"cpu": "1"}}}
        spec = {"containers": [served], "initContainers": [fetches], "tolerations": TOLERATIONS}
        await create(home, pod("llama-predictor-0", spec))
        await home.bound("llama-predictor-0")
        assert len((await home.claims())["llama-predictor-0"]) == 8


async def test_a_pod_that_names_its_node_takes_its_own_gpus_alone(tmp_path: Path) -> None:
    """CI runners make such pods. One that was made while no webhook answered has no GPU, and takes none from others."""
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        [node] = [item["metadata"]["name"] for item in (await home.api.list(paths.of("v1", "nodes")))[0]]
        limits = [{"type": "Container", "max": {"nvidia.com/gpu": "7"}}]
        item = {"metadata": {"name": "l"}, "spec": {"limits": limits}}
        await home.api.create(paths.of("v1", "limitranges", "default"), item)
        await home.start(port=questions.free_port(), extended_resources="nvidia.com/gpu=gpu.muster.dev")
        label = {"metadata": {"labels": {"muster.dev/managed": "true"}}}
        await home.api.patch("/api/v1/namespaces/default", label, client.MERGE)
        await home.create(pod("missed", whole_node("c", 1) | {"nodeName": node}))
        await create(home, pod("workflow", whole_node("c", 1) | {"nodeName": node}))
        await create(home, pod("next", whole_node("c", 7)))
        await home.bound("next")
        assert {name: len(gpus) for name, gpus in (await home.claims()).items()} == {"workflow": 1, "next": 7}
        [text] = await home.until(lambda: explained(home, "missed"))
        assert "nvidia.com/gpu: did not become a claim" in text and "delete the pod" in text


async def test_from_the_device_plugin_with_partitions(tmp_path: Path) -> None:
    """With the strategy `mixed` each profile is a resource of its own."""
    resource, device_class = "nvidia.com/mig-3g.40gb", "mig-3g.40gb"
    async with live.cluster(tmp_path, fleet="") as home:
        await publish(home, "a", "gpu.muster.dev", cut=True)
        kind = "device.driver == 'gpu.muster.dev' && device.attributes['gpu.muster.dev'].type == 'mig'"
        profile = f"{kind} && device.attributes['gpu.muster.dev'].profile == '3g.40gb'"
        item = live.device_class(device_class) | {"spec": {"selectors": [{"cel": {"expression": profile}}]}}
        await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), item)
        await home.start(port=questions.free_port(), extended_resources=f"{resource}={device_class}")
        amounts = {"cpu": "1", resource: "1"}
        spec = {"containers": [{"name": "c", "resources": {"limits": amounts, "requests": dict(amounts)}}]}
        await create(home, pod("slice", spec))
        await home.bound("slice")
        [device] = (await home.claims())["slice"]
        assert "3g" in device


async def test_from_the_device_plugin_with_time_slices(tmp_path: Path) -> None:
    resource = "nvidia.com/gpu.shared"
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.start(port=questions.free_port(), extended_resources=f"{resource}={live.GPU_CLASS}:250")
        amounts = {"cpu": "1", resource: "1"}
        spec = {"containers": [{"name": "c", "resources": {"limits": amounts, "requests": dict(amounts)}}]}
        for name in "ab":
            await create(home, pod(name, spec))
        await home.bound(*"ab")
        claims = await home.claims()
        assert claims["a"] == claims["b"] and len(claims["a"]) == 1


async def test_from_nvidia_s_dra_driver(tmp_path: Path) -> None:
    """Two containers share a GPU; a third has one of a second request."""
    async with running(tmp_path) as home:
        await home.create(template("gpus", exactly("shared", "gpu.nvidia.com"), exactly("own", "gpu.nvidia.com")))
        containers = [
            {"name": f"ctr{place}", "resources": {"claims": [{"name": "gpus", "request": request}]}}
            for place, request in enumerate(("shared", "shared", "own"))
        ]
        claims = [{"name": "gpus", "resourceClaimTemplateName": "gpus"}]
        spec = {"containers": containers, "resourceClaims": claims, "tolerations": TOLERATIONS}
        await create(home, pod("pod0", spec))
        await home.bound("pod0")
        assert len((await home.claims())["pod0"]) == 2


async def test_selectors_by_the_attributes_of_nvidia_s_dra_driver(tmp_path: Path) -> None:
    """They hold for Muster's devices, with the product's name that NVML reports. So do constraints."""
    of = "device.attributes['gpu.nvidia.com']"
    h100 = f"{of}.productName == 'NVIDIA H100 80GB HBM3' && {of}.architecture == 'Hopper'"
    large = "device.capacity['gpu.nvidia.com'].memory.compareTo(quantity('79Gi')) > 0"
    newer = f"{of}.cudaComputeCapability.isGreaterThan(semver('8.9.0')) && {of}.type == 'gpu'"
    async with running(tmp_path, fleet="dgx-a100=1,hgx-h100=1") as home:

        async def place(name: str, *requests: dict[str, Any], **devices: Any) -> tuple[str, list[str]]:
            await home.create(template(name, *requests, **devices))
            spec = {
                "containers": [{"name": "ctr", "resources": {"claims": [{"name": "gpu"}]}}],
                "resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": name}],
            }
            await create(home, pod(name, spec))
            return (await home.bound(name))[name], (await home.claims())[name]

        node, _ = await place("h100", exactly("gpu", "gpu.nvidia.com", 8, h100, large, newer))
        labels = (await home.api.get(f"/api/v1/nodes/{node}"))["metadata"]["labels"]
        assert labels["node.kubernetes.io/instance-type"] == "hgx-h100"
        await publish(home, "cut", "gpu.muster.dev", cut=True)
        parts = exactly("a", "mig.nvidia.com", 2, f"{of}.profile == '1g.10gb'")
        _, given = await place("parts", parts, constraints=[{"matchAttribute": "gpu.nvidia.com/parentUUID"}])
        assert len({device.partition("-mig-")[0] for device in given}) == 1 and all("1g" in device for device in given)


async def test_beside_nvidia_s_dra_driver(tmp_path: Path) -> None:
    """Muster's scheduler places claims on the devices of that driver; selectors by its attributes hold."""
    async with live.cluster(tmp_path, fleet="") as home:
        for name, text in fleets.CLASSES.items():
            if name.endswith("nvidia.com"):
                item = live.device_class(name) | {"spec": {"selectors": [{"cel": {"expression": text}}]}}
                await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), item)
        for name in ("a", "b"):
            await publish(home, name, NVIDIA)
        await home.start(port=questions.free_port())
        model = "device.attributes['gpu.nvidia.com'].productName.lowerAscii().matches('^.*h100.*$')"
        await home.create(template("h100", exactly("gpu", "gpu.nvidia.com", 8, model)))
        for rank in range(2):
            notes = {names.GANG_NAME: "train", names.GANG_SIZE: "2"}
            spec = {
                "containers": [{"name": "ctr", "resources": {"claims": [{"name": "gpu"}]}}],
                "resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "h100"}],
            }
            await create(home, pod(f"train-{rank}", spec, annotations=notes))
        nodes = await home.bound("train-0", "train-1")
        assert sorted(nodes.values()) == ["a", "b"]


async def test_from_kubeflow(tmp_path: Path) -> None:
    """A TrainJob for two nodes becomes a JobSet whose job `node` has the GPUs of `resourcesPerNode` as limits."""
    async with running(tmp_path, extended_resources="nvidia.com/gpu=gpu.muster.dev") as home:
        amounts = {"cpu": "4", "nvidia.com/gpu": "8"}
        container = {"name": "node", "image": "i", "resources": {"limits": amounts, "requests": dict(amounts)}}
        job = {"parallelism": 2, "completions": 2, "completionMode": "Indexed"}
        job["template"] = {"metadata": {}, "spec": {"containers": [container], "restartPolicy": "Never"}}
        made = await home.api.create(
            paths.of(f"{jobset.GROUP}/{jobset.VERSION}", "jobsets", "default"),
            {
                "metadata": {"name": "tune"},
                "spec": {"replicatedJobs": [{"name": "node", "replicas": 1, "template": {"spec": job}}]},
            },
        )
        labels = {
            f"{jobset.LABEL}/jobset-name": "tune",
            f"{jobset.LABEL}/jobset-uid": made["metadata"]["uid"],
            f"{jobset.LABEL}/replicatedjob-name": "node",
            f"{jobset.LABEL}/job-index": "0",
            f"{jobset.LABEL}/restart-attempt": "0",
        }
        owner = {"apiVersion": f"{jobset.GROUP}/{jobset.VERSION}", "kind": "JobSet", "controller": True}
        metadata = {"name": "tune-node-0", "labels": labels}
        metadata["ownerReferences"] = [owner | {"name": "tune", "uid": made["metadata"]["uid"]}]
        worker = await home.api.create(paths.of("batch/v1", "jobs", "default"), {"metadata": metadata, "spec": job})
        owner = {"apiVersion": "batch/v1", "kind": "Job", "controller": True}
        owner |= {"name": "tune-node-0", "uid": worker["metadata"]["uid"]}
        for rank in range(2):
            ranked = labels | {"batch.kubernetes.io/job-completion-index": str(rank)}
            spec = copy.deepcopy(job["template"]["spec"])
            await create(home, pod(f"tune-node-0-{rank}", spec, labels=ranked, ownerReferences=[owner]))
        nodes = await home.bound("tune-node-0-0", "tune-node-0-1")
        assert len(set(nodes.values())) == 2
        assert [len(devices) for devices in (await home.claims()).values()] == [8, 8]
        assert await home.placement("jobset-tune"), "the two are one gang"


def whole_node(name: str, count: int = 8) -> dict[str, Any]:
    """Return the spec of a pod with GPUs of the device plugin, with the requests that the API server adds."""
    amounts = {"nvidia.com/gpu": str(count)}
    return {"containers": [{"name": name, "resources": {"limits": amounts, "requests": dict(amounts)}}]}


async def test_a_job_for_the_device_plugin(tmp_path: Path) -> None:
    """Its pods are a gang: neither starts while only one of them has room."""
    async with running(tmp_path, extended_resources="nvidia.com/gpu=gpu.muster.dev") as home:
        await create(home, pod("other", whole_node("c", 1)))
        await home.bound("other")
        job = {"parallelism": 2, "completions": 2, "completionMode": "Indexed"}
        job["template"] = {"metadata": {}, "spec": whole_node("train") | {"restartPolicy": "Never"}}
        made = await home.api.create(
            paths.of("batch/v1", "jobs", "default"), {"metadata": {"name": "train"}, "spec": job}
        )
        owner = {"apiVersion": "batch/v1", "kind": "Job", "controller": True, "name": "train"}
        owner["uid"] = made["metadata"]["uid"]
        for rank in range(2):
            labels = {"job-name": "train", "batch.kubernetes.io/job-completion-index": str(rank)}
            await create(home, pod(f"train-{rank}", whole_node("train"), labels=labels, ownerReferences=[owner]))
        await home.until(lambda: waits(home, "job-train"))
        assert list(await home.claims()) == ["other"]
        await home.api.delete(paths.of("v1", "pods", "default", "other"), grace_s=0)
        nodes = await home.bound("train-0", "train-1")
        assert len(set(nodes.values())) == 2


async def waits(home: live.Cluster, gang: str) -> bool:
    placement = await home.placement(gang)
    return ((placement or {}).get("status") or {}).get("phase") == "Waiting"


def definition(group: str, version: str, kind: str) -> dict[str, Any]:
    """Return the definition of another project's kind, without its fields."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    served = {"name": version, "served": True, "storage": True, "schema": schema, "subresources": {"status": {}}}
    called = {"plural": f"{kind.lower()}s", "kind": kind}
    spec = {"group": group, "scope": "Namespaced", "names": called, "versions": [served]}
    return {"metadata": {"name": f"{called['plural']}.{group}"}, "spec": spec}


async def test_from_leader_worker_set(tmp_path: Path) -> None:
    """Two servers of a large model, each of a leader and a worker with all GPUs of a node: each server is a gang."""
    async with live.cluster(tmp_path, "hgx-h100=3") as home:
        group, label = "leaderworkerset.x-k8s.io", "leaderworkerset.sigs.k8s.io"
        definitions = paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions")
        await home.api.create(definitions, definition(group, "v1", "LeaderWorkerSet"))
        await home.start(port=questions.free_port(), extended_resources="nvidia.com/gpu=gpu.muster.dev")
        templates = {f"{role}Template": {"spec": whole_node(f"vllm-{role}")} for role in ("leader", "worker")}
        restarts = {"restartPolicy": "RecreateGroupOnPodRestart"}
        spec = {"replicas": 2, "leaderWorkerTemplate": {"size": 2, **restarts, **templates}}
        item = {"metadata": {"name": "vllm"}, "spec": spec}
        made = await home.api.create(paths.of(f"{group}/v1", "leaderworkersets", "default"), item)
        for replica, rank in ((0, 0), (0, 1), (1, 0), (1, 1)):
            numbers = {"group-index": str(replica), "worker-index": str(rank), "template-revision-hash": "a"}
            labels = {f"{label}/name": "vllm"} | {f"{label}/{name}": value for name, value in numbers.items()}
            owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "controller": True}
            owner |= {"name": f"vllm-{replica}" if rank else "vllm", "uid": made["metadata"]["uid"]}
            metadata = {"labels": labels, "annotations": {f"{label}/size": "2"}, "ownerReferences": [owner]}
            name = f"vllm-{replica}" + (f"-{rank}" if rank else "")
            await create(home, pod(name, whole_node("vllm-worker" if rank else "vllm-leader"), **metadata))
        await home.until(lambda: waits(home, "lws-vllm-1"))
        nodes = await home.bound("vllm-0", "vllm-0-1")
        assert len(set(nodes.values())) == 2
        assert {name: len(gpus) for name, gpus in (await home.claims()).items()} == {"vllm-0": 8, "vllm-0-1": 8}


async def test_from_kserve_with_claims(tmp_path: Path) -> None:
    """An LLMInferenceService that names a device class, a number and selectors has its controller make such a template."""
    selectors = (
        "device.attributes['gpu.nvidia.com']['architecture'] == 'Hopper'",
        "device.capacity['gpu.nvidia.com']['memory'].compareTo(quantity('40Gi')) >= 0",
    )
    async with running(tmp_path, fleet="dgx-a100=1,hgx-h100=1") as home:
        await home.create(template("llama-managed-dra", exactly("device", "gpu.nvidia.com", 4, *selectors)))
        sidecar = {"name": "sidecar", "resources": {"requests": {"cpu": "100m"}}}
        main = {"name": "main", "resources": {"claims": [{"name": "managed-device"}], "limits": {"cpu": "2"}}}
        claims = [{"name": "managed-device", "resourceClaimTemplateName": "llama-managed-dra"}]
        await create(home, pod("llama-kserve-0", {"containers": [sidecar, main], "resourceClaims": claims}))
        node = (await home.bound("llama-kserve-0"))["llama-kserve-0"]
        labels = (await home.api.get(f"/api/v1/nodes/{node}"))["metadata"]["labels"]
        assert labels["node.kubernetes.io/instance-type"] == "hgx-h100"
        assert len((await home.claims())["llama-kserve-0"]) == 4


async def explained(home: live.Cluster, pod: str) -> list[str]:
    """Return why a pod waits."""
    events, _ = await home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
    return [event["note"] for event in events if event["regarding"]["name"] == pod]


async def test_a_node_changes_over_from_the_device_plugin(tmp_path: Path) -> None:
    """Plugin and driver run side by side: the node is the plugin's until that has gone and its last pod has ended."""
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        [node] = [item["metadata"]["name"] for item in (await home.api.list(paths.of("v1", "nodes")))[0]]

        async def offer(count: int) -> None:
            room = {"nvidia.com/gpu": str(count)}
            status = {"status": {"allocatable": room, "capacity": {"nvidia.com/gpu": "8"}}}
            await home.api.patch(f"{paths.of('v1', 'nodes')}/{node}/status", status)

        settings = {"port": questions.free_port(), "extended_resources": "nvidia.com/gpu=gpu.muster.dev"}
        await offer(8)
        await home.start(**settings)
        await create(home, pod("new", whole_node("c", 1)))
        await home.until(lambda: explained(home, "new"))
        await home.create(pod("served", whole_node("c", 2) | {"nodeName": node}))
        await offer(0)  # the kubelet's answer to a plugin that has gone; its pods run on
        await home.stop()
        await home.start(**settings)  # another replica leads, and knows only what is there now
        await create(home, pod("later", whole_node("c", 1)))
        await home.until(lambda: explained(home, "later"))
        assert not await home.claims()
        await home.api.delete(paths.of("v1", "pods", "default", "served"), grace_s=0)
        await home.bound("new", "later")


ROWS = {
    "NVIDIA's device plugin": test_from_the_device_plugin,
    "its partitions, strategy `mixed`": test_from_the_device_plugin_with_partitions,
    "its time slices": test_from_the_device_plugin_with_time_slices,
    "NVIDIA's DRA driver, which stays": test_beside_nvidia_s_dra_driver,
    "NVIDIA's DRA driver, which goes": test_from_nvidia_s_dra_driver,
    "KServe, `InferenceService`": test_from_the_device_plugin,
    "KServe, `LLMInferenceService` with claims": test_from_kserve_with_claims,
    "Kubeflow, `TrainJob`": test_from_kubeflow,
    "`LeaderWorkerSet`": test_from_leader_worker_set,
    "`Job`, `Deployment` and others": test_a_job_for_the_device_plugin,
}


def test_each_row_of_the_page_has_its_test() -> None:
    lines = (DRIVER.parents[1] / "docs/reference/installation.md").read_text().splitlines()
    table = lines[lines.index("| From | What it asks for | Values of the chart |") + 2 :]
    rows = [line.split(" | ")[0].removeprefix("| ") for line in table[: table.index("")]]
    assert rows == list(ROWS)
