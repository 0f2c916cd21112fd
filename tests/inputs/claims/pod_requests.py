"""A mixed fleet, and what a pod's claims ask of it."""

from dataclasses import replace
from typing import Any

from scheduler.core.model import devices, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.nodes import NodeTopology
from scheduler.inputs.claims import pod_requests
from scheduler.inputs.cluster import fleet
from scheduler.inputs.objects.claims import Spec
from tests.support import fleets

GPU, MIG, NIC, FPGA = "gpu.muster.dev", "mig.muster.dev", "nic.muster.dev", "accelerator.muster.dev"
OURS = "device.attributes['gpu.muster.dev']"
MODEL = f"{OURS}.productName"


def cut(name: str) -> NodeTopology:
    """Return a DGX A100 with its first two GPUs in MIG mode and two FPGAs."""
    made = catalog.build_node_of_model("dgx-a100", name)
    gpus = tuple(replace(g, mig_enabled=g.index < 2, uuid=f"GPU-{name}-{g.index}") for g in made.gpus)
    fpgas = tuple(devices.Accelerator(i, "fpga", "U250") for i in range(2))
    return replace(made, gpus=gpus, accelerators=fpgas)


def named(kind: str, name: str, fabric: str = "") -> NodeTopology:
    made = catalog.build_node_of_model(kind, name)
    gpus = tuple(replace(g, uuid=f"GPU-{name}-{g.index}", fabric_id=fabric or g.fabric_id) for g in made.gpus)
    return replace(made, gpus=gpus)


FLEET = fleets.told(named("hgx-h100", "h0"), named("hgx-h100", "h1"), cut("a0"), named("dgx-1v", "v0"))


def asks(*wanted: Spec, of: fleet.Fleet = FLEET, pod: Any = None, **extended: str) -> requests.PodRequest:
    specs = {f"c{i}": want for i, want in enumerate(wanted)}
    return pod_requests.of(pod or fleets.pod(), specs, fleets.device_classes(**extended), of)
