"""Clusters with the NICs of any driver, whose pods pass the webhook, and a count of devices from slices and claims alone."""

import asyncio
import base64
import copy
import json
import random
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

import yaml

from scheduler.core.model.machine_models import gpu_models
from scheduler.endpoints.webhook import admission
from scheduler.inputs.cluster import webhook_lookup
from tests.endpoints.webhook import reviews
from tests.support import fleets, live, scenarios
from tests.support.mock_clusters import CLAIMS, TEMPLATES, MockCluster
from tests.support.real_servers import INDISTINGUISHABLE, SERVERS, SRIOV, Port, Server, Slot
from tests.testbed.embedded.requests import patches
from tests.testbed.fleet import vendor_slices
from tests.testbed.fleet.vendor_slices import DRANET, NVIDIA, ROOT

MUSTER, UNKNOWN = "gpu.muster.dev", "nic.example.com"
DRIVERS = MUSTER, DRANET, SRIOV, UNKNOWN
CHART = {
    each["metadata"]["name"]: each
    for each in yaml.safe_load_all((Path(__file__).parents[3] / "deploy/driver/classes.yaml").read_text())
}
SLICES, CLASSES = "resourceslices.resource.k8s.io", "deviceclasses.resource.k8s.io"
NICS = "nics"
"""The DeviceClass of the NICs."""


def slices_of(server, driver, node):
    """Return a server's slices. The driver that Muster does not know is given only the rails."""
    if driver == MUSTER:
        return server.muster_slices(
            node, server.rails_annotation if server in map(SERVERS.get, INDISTINGUISHABLE) else ""
        )
    if driver == UNKNOWN:
        nics = [vendor_slices.device(f"nic-{nic.index}", {ROOT: nic.pcie_root}) for nic in server.topology().nics]
        nics = [entry for entry, port in zip(nics, server.ports, strict=True) if port.is_rail]
    else:
        nics = server.dranet_devices() if driver == DRANET else server.sriov_devices(2)
    return [
        vendor_slices.resource_slice(*each)
        for each in ((NVIDIA, node, server.nvidia_devices(node)), (driver, node, nics))
    ]


def captured_slices(traces, name, node):
    """Return the slices that were dumped from a real node, or [] if the published traces lack them."""
    items = []
    for path in sorted(traces.glob(f"real-nodes/{name}-*.yaml")):
        for document in filter(None, yaml.safe_load_all(path.read_text())):
            for spec in (item["spec"] for item in document.get("items", [document])):
                if spec["driver"] in (NVIDIA, DRANET):
                    items.append(vendor_slices.resource_slice(spec["driver"], node, spec["devices"]))
    return items


def random_server(seed):
    """Return a server with up to two rails and 1 or 2 GPUs on each switch, whose NICs are numbered in any order."""
    draw = random.Random(seed)
    switches = [Slot(root, root % 2, f"s{root}") for root in range(draw.randint(2, 4))]
    gpus = sorted((slot for slot in switches for _ in range(draw.randint(1, 2))), key=lambda slot: slot.numa)
    slots = [*switches[:2], *(slot for slot in switches for _ in range(draw.randint(0, 1)))]
    draw.shuffle(slots)
    ports = [Port(f"rail{i}", 400, slot) for i, slot in enumerate(slots)]
    return Server(gpu_models.H100_SXM5_80, gpus, ports, islands=[range(len(gpus))], nvswitches=4)


@dataclass(frozen=True)
class Device:
    node: str
    name: str
    root: str
    is_gpu: bool


@dataclass(repr=False)
class NicCluster:
    cluster: MockCluster
    gpu_class: str

    async def add_node(self, name, slices, annotations=None):
        metadata = {"name": name, "labels": {"kubernetes.io/hostname": name}, "annotations": annotations or {}}
        self.cluster.create("nodes", {"metadata": metadata, "spec": {}})
        self.cluster.patch("nodes", name, {"status": fleets.node_object(name)["status"]}, "status")
        for item in slices:
            self.cluster.create(SLICES, item)
        await asyncio.sleep(5)

    def admitted(self, item):
        scheduler = self.cluster.home.scheduler
        lookup = webhook_lookup.WebhookLookup(scheduler.cache, self.cluster.effective_settings.claimed_resources)
        response = json.loads(admission.review_pod(lookup, reviews.body(item, namespace="default"))[0])["response"]
        assert response["allowed"], response
        return patches.apply_operations(
            copy.deepcopy(item), json.loads(base64.b64decode(response.get("patch", "W10=")))
        )

    async def submit(self, name, form, size=1):
        """Create the pods NAME-0 and so on from a form of nic_forms.yaml."""
        form = json.loads(json.dumps(form).replace("GPU_CLASS", self.gpu_class).replace("NIC_CLASS", NICS))
        for template, requests in form.get("templates", {}).items():
            if not self.cluster.get(TEMPLATES, template):
                spec = {"spec": {"devices": {"requests": requests}}}
                self.cluster.create(TEMPLATES, {"metadata": {"name": template}, "spec": spec})
        for entry in (each for each in form["spec"].get("resourceClaims", ()) if "resourceClaimName" in each):
            spec = {"devices": {"requests": form["claims"][entry["resourceClaimName"]]}}
            entry["resourceClaimName"] += f"-{name}"
            self.cluster.create(CLAIMS, {"metadata": {"name": entry["resourceClaimName"]}, "spec": spec})
        for position, each in enumerate((*form["spec"]["containers"], *form["spec"].get("initContainers", ()))):
            each |= {"name": f"{each['name']}-{position}", "image": "test"}
        for rank in range(size):
            pod = live.pod(f"{name}-{rank}", name if size > 1 else "", size)
            pod["metadata"] |= {"labels": {"gang": name}, "namespace": "default"}
            self.cluster.create("pods", self.admitted(pod | {"spec": form["spec"]}))
        await asyncio.sleep(3)

    async def clear(self):
        for pod in self.cluster.pods():
            self.cluster.delete("pods", pod["metadata"]["name"], 0)
        for claim in self.cluster.of(CLAIMS):
            self.cluster.delete(CLAIMS, claim["metadata"]["name"])
        await asyncio.sleep(3)

    def published(self):
        """Return the whole GPUs and the RDMA NICs, by node and name."""
        found = {}
        for spec in (item["spec"] for item in self.cluster.of(SLICES)):
            for entry in spec.get("devices") or ():
                values = {key.rpartition("/")[2]: next(iter(own.values())) for key, own in entry["attributes"].items()}
                if values.get("type") != "mig" and values.get("rdma", True):
                    is_gpu = values.get("type") == "gpu"
                    found[spec["nodeName"], entry["name"]] = Device(
                        spec["nodeName"], entry["name"], values["pcieRoot"], is_gpu
                    )
        return found

    def results(self, claims):
        return [
            row
            for claim in claims
            for row in claim.get("status", {}).get("allocation", {}).get("devices", {}).get("results", ())
        ]

    def free(self):
        taken = {(row["pool"], row["device"]) for row in self.results(self.cluster.of(CLAIMS))}
        return [device for key, device in self.published().items() if key not in taken]

    def by_container(self, name):
        """Return the GPUs and the NICs of each container of a running pod. A claim that none names serves all."""
        pod, published = self.cluster.get("pods", name), self.published()
        assert pod["spec"].get("nodeName"), (name, [event["message"] for event in self.cluster.of("events")][-3:])
        named = {each["name"]: each.get("resourceClaimName") for each in pod["spec"]["resourceClaims"]}
        named |= {each["name"]: each["resourceClaimName"] for each in pod["status"].get("resourceClaimStatuses", ())}
        uses = [
            {each["name"] for each in own.get("resources", {}).get("claims", ())} for own in pod["spec"]["containers"]
        ]
        every = []
        for own in uses:
            rows = self.results(self.cluster.get(CLAIMS, named[entry]) for entry in own | set(named).difference(*uses))
            devices = [published[row["pool"], row["device"]] for row in rows]
            every.append(([each for each in devices if each.is_gpu], [each for each in devices if not each.is_gpu]))
        return every


def count_pairs(gpus, nics):
    """Return how many of the GPUs can have a NIC of their own below the same PCIe root."""
    return (Counter((each.node, each.root) for each in gpus) & Counter((each.node, each.root) for each in nics)).total()


def run(folder, monkeypatch, driver, scene, **settings):
    """Run `scene` with a `NicCluster` that has no nodes yet, and converts the usual resources to the NICs of `driver`."""
    gpu_class = MUSTER if driver == MUSTER else NVIDIA

    async def play(cluster):
        await cluster.home.manage()
        nics = live.device_class(NICS, "nic") if driver == MUSTER else vendor_slices.device_class(driver)
        nics["spec"]["selectors"] += [{"cel": {"expression": "device.attributes['dra.net'].rdma"}}] * (driver == DRANET)
        cluster.create(
            CLASSES, {"metadata": {"name": NICS}, "spec": nics["spec"] | {"extendedResourceName": "example.com/nic"}}
        )
        cluster.create(CLASSES, vendor_slices.device_class(NVIDIA))
        await scene(NicCluster(cluster, gpu_class))

    conversions = f"nvidia.com/gpu={gpu_class},vpc.amazonaws.com/efa={NICS},rdma/ib={NICS}:per-gpu"
    scenarios.run(folder, monkeypatch, play, "", **{"extended_resources": conversions} | settings)
