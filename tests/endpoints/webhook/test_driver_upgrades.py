"""Exactly the pods that may use the GPUs of Muster's driver name the resource by which the GPU Operator finds them."""

import asyncio
import base64
import copy
import json

import pytest

from scheduler.core.model import names
from scheduler.core.model.other_owners import UPGRADE_MARKER
from scheduler.endpoints.webhook import admission
from scheduler.inputs.cluster import webhook_lookup
from scheduler.inputs.objects import pods
from tests.endpoints.webhook import reviews
from tests.support import live, scenarios
from tests.testbed.embedded.requests import patches

GPU = "nvidia.com/gpu"
ASKING = {"name": "asks", "resources": {"limits": {GPU: "1"}, "requests": {GPU: "1"}}}
MARKED = {"name": "main", "resources": {"limits": {UPGRADE_MARKER: "0"}, "requests": {UPGRADE_MARKER: "0"}}}


def pod(template="", owner="Job", **spec):
    spec = {"containers": [{"name": "main"}], **spec}
    if template:
        spec["resourceClaims"] = [{"name": "devices", "resourceClaimTemplateName": template}]
    reference = {"apiVersion": "v1", "kind": owner, "name": "owner", "uid": "u", "controller": True}
    return {"metadata": {"name": "p", "namespace": "default", "ownerReferences": [reference]}, "spec": spec}


CASES = {
    # The pod, and whether it is marked in a managed namespace and in another one.
    "claim": (pod("gpus-1"), True, True),
    "named node": (pod("gpus-1", nodeName="elsewhere"), True, True),
    "bound by Muster": (pod("gpus-1", schedulerName=names.SCHEDULER), True, True),
    "partition": (pod("mig"), True, True),
    "converted": (pod(containers=[{"name": "proxy"}, ASKING]), True, False),
    "init container": (pod(initContainers=[ASKING]), True, False),
    "template not seen yet": (pod("later"), True, False),
    "DaemonSet with such a template": (pod("later", "DaemonSet"), False, False),
    "admin access": (pod("watch"), False, False),
    "NIC": (pod("nic"), False, False),
    "NVIDIA's driver": (pod("nvidia"), False, False),
    "marked by the policy in vain": (pod("nic", containers=[MARKED]), False, True),
    "no devices": (pod(), False, False),
}


def admitted(review, lookup, item):
    response = json.loads(review(lookup, reviews.body(item, namespace="default"))[0])["response"]
    assert response["allowed"]
    return patches.apply_operations(copy.deepcopy(item), json.loads(base64.b64decode(response.get("patch", "W10="))))


def is_found(item):
    """Apply the Operator's rule."""
    named = (name for each in item["spec"]["containers"] for name in each.get("resources", {}).get("limits", ()))
    return any(name.startswith((GPU, "nvidia.com/mig-")) for name in named)


@pytest.mark.regression
def test_which_pods_are_marked(tmp_path, monkeypatch):
    async def play(cluster):
        nvidia = live.device_class("gpu.nvidia.com")
        nvidia["spec"]["selectors"] = [{"cel": {"expression": 'device.driver == "gpu.nvidia.com"'}}]
        for item in (nvidia, live.device_class("nic.muster.dev", "nic"), live.device_class("parts", "mig")):
            if cluster.store.get("deviceclasses.resource.k8s.io", "", item["metadata"]["name"]) is None:
                cluster.create("deviceclasses.resource.k8s.io", item)
        kinds = {"nic": "nic.muster.dev", "nvidia": "gpu.nvidia.com", "mig": "parts"}
        templates = [live.template(name, 1, kind) for name, kind in kinds.items()]
        await cluster.home.create(*templates, live.template("watch", 1, adminAccess=True))
        await asyncio.sleep(5)
        lookup = webhook_lookup.WebhookLookup(cluster.home.scheduler.cache, {GPU: live.GPU_CLASS})
        for case, (item, *expected) in CASES.items():
            for review, is_marked in zip((admission.review_pod, admission.review_unmanaged_pod), expected, strict=True):
                once = admitted(review, lookup, item)
                assert (UPGRADE_MARKER in str(once)) is is_marked, (case, review.__name__)
                assert is_found(once) or not is_marked
                assert admitted(review, lookup, once)["spec"] == once["spec"], case

    scenarios.run(tmp_path, monkeypatch, play)


def test_the_scheduler_ignores_the_marker_and_its_toleration():
    toleration = {"key": UPGRADE_MARKER, "operator": "Exists", "effect": "NoSchedule"}
    assert pods.read(pod("gpus-1", containers=[MARKED], tolerations=[toleration])) == pods.read(pod("gpus-1"))
