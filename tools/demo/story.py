"""The steps of the demo. They set up a situation, and read the outcome from the API server or the scheduler."""

import asyncio
import itertools
import re
import textwrap
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence

from scheduler.controller.messages import link_messages, node_drawings
from scheduler.core.model import devices, reasons
from scheduler.core.model.resource_slices import node_slices
from scheduler.core.placement.links import node_trees, pod_links
from scheduler.programs.service.replica import forecasts
from tests.driver.on_nodes import live as driver_processes
from tests.driver.publish import first_fit
from tools.demo import stage, workloads
from tools.demo.chapters import FIRST_FIT, MUSTER, Chapter, NodeState, Panel
from tools.demo.device_requests import DeviceRequest

BRIDGED = stage.Node("a100-pcie", "a100-pcie-pairs", "c")
SWITCHED = stage.Node("h200-hgx", "hgx-h200", "c")
PARTITIONED = stage.Node("h100-pcie", "h100-pcie-pairs", "c", mig_on_demand=True)
"""Each of these three is the only node with its GPU product, so that no scheduler has a choice of nodes."""

RACKS = {rack: [stage.Node(f"h100-{rack}{n}", "hgx-h100", rack) for n in (1, 2)] for rack in "ab"}
CLUSTER = (BRIDGED, SWITCHED, PARTITIONED, *itertools.chain(*RACKS.values()))

TRANSCRIPT_WIDTH = 112

FORECAST_S = 2 * forecasts.REST_S
"""How long to wait for the start time of a waiting job. On a busy machine, the explanation may have to do without it."""


async def topology(scene: stage.Stage) -> Chapter:
    states = [await _state(scene, node) for node in (BRIDGED, SWITCHED)]
    slices = [item for node in CLUSTER for item in await scene.slices(node.name)]
    how = "A driver on each node has read its mock NVML and sysfs, and published" if scene.drivers else "The nodes have"
    return Chapter(
        f"{how} {len(slices)} ResourceSlices. From them, the scheduler learns how the devices are connected:",
        [Panel(state.machine.name, [state], _hardware(state)) for state in states],
        drawing="\n".join(node_drawings.draw(node_trees.build_node_tree(states[0].machine))),
    )


async def two_gpus(scene: stage.Stage) -> Chapter:
    await workloads.start_pod(scene, "notebook", [_gpus(BRIDGED, 1)])
    return Chapter(
        f"A notebook is using one GPU of {BRIDGED.name}. A pod requests two more.",
        await _compare(scene, BRIDGED, {"tuner": [_gpus(BRIDGED, 2)]}, _links),
        note="NVLink bridges join these cards in pairs. Other pairs of GPUs have to communicate through the CPUs.",
    )


async def gpu_and_nic(scene: stage.Stage) -> Chapter:
    await workloads.start_pod(scene, "batch", [_gpus(SWITCHED, 4)])
    return Chapter(
        f"A job is using four GPUs of {SWITCHED.name}, and no NIC. A pod requests a GPU and a NIC.",
        await _compare(scene, SWITCHED, {"reader": [_gpus(SWITCHED, 1), DeviceRequest("nic")]}, _links),
        note="GPUDirect RDMA is fastest if a GPU and its NIC are on the same PCIe switch.",
    )


async def inference_pool(scene: stage.Stage) -> Chapter:
    partition = DeviceRequest("mig", product=_product(PARTITIONED), profile="2g.20gb")
    labels = await workloads.create_pool(scene, "chat")
    await workloads.start_pod(scene, "evaluation", [_gpus(PARTITIONED, 2)])
    await workloads.start_pod(scene, "chat-0", [partition], labels)
    await workloads.end_pod(scene, "evaluation")
    panels = await _compare(
        scene, PARTITIONED, {"chat-1": [partition], "chat-2": [partition]}, _whole_gpus_left, labels
    )
    return Chapter(
        f"The pool's first replica started on {PARTITIONED.name} beside a job with two GPUs, which has since ended. "
        f"The pool adds two replicas, each with a {partition.profile} partition.",
        panels,
        outcome=_created_partitions(scene, PARTITIONED),
        note="A GPU that has a partition cannot be used as a whole GPU. Replicas on one GPU also fail together, so Muster "
        "spreads a pool over several nodes if it can. Here, only one node has this GPU product.",
    )


async def jobset(scene: stage.Stage) -> Chapter:
    some_node = RACKS["a"][0]
    await workloads.start_pod(scene, "indexer", [_gpus(some_node, 4)])
    requests = [_gpus(some_node, 8), DeviceRequest("nic", 8)]
    pods = await workloads.create_jobset(scene, "train", 2, requests, expected_seconds="2h")
    await workloads.run(scene, *pods)
    panels = []
    for rack, members in RACKS.items():
        states = [await _state(scene, node, pods) for node in members]
        panels.append(
            Panel(
                f"Rack {rack}", states, f"{sum(len(state.chosen) for state in states)} of the JobSet's {len(pods)} pods"
            )
        )
    return Chapter(
        "Two racks have two HGX H100 nodes each, and a pod is using four of their GPUs. A JobSet has two pods with eight "
        "GPUs and eight NICs each. It does not mention racks.",
        panels,
        await _explain(scene, "jobset/train"),
    )


async def waiting_job(scene: stage.Stage) -> Chapter:
    await workloads.create_jobset(scene, "finetune", 2, [_gpus(RACKS["a"][0], 8)])

    async def status_has(field: str) -> bool:
        record = await scene.home.placement("jobset-finetune") or {}
        return field in (record.get("status") or {})

    await scene.home.until(lambda: status_has("reason"))
    deadline = time.monotonic() + FORECAST_S
    while not await status_has("starts") and time.monotonic() < deadline:
        await asyncio.sleep(0.2)
    return Chapter(
        "Another JobSet needs two whole H100 nodes. None of its pods occupies a GPU until both can start.",
        transcript=await _explain(scene, "jobset/finetune"),
    )


STEPS = {
    "The driver publishes each node's topology": topology,
    "A pod with two GPUs": two_gpus,
    "A GPU with a NIC": gpu_and_nic,
    "The MIG replicas of an inference pool": inference_pool,
    "A JobSet in one rack": jobset,
    "A waiting job is explained": waiting_job,
}
"""The steps by their titles, in order. Each begins with the cluster as the one before left it."""


def _product(node: stage.Node) -> str:
    return node.hardware().gpus[0].model.name


def _gpus(node: stage.Node, count: int) -> DeviceRequest:
    """Return a request for GPUs of the product that a node has."""
    return DeviceRequest("gpu", count, _product(node))


async def _state(scene: stage.Stage, node: stage.Node, chosen: Sequence[str] = ()) -> NodeState:
    held = await workloads.devices_on(scene, node.name)
    others = {pod: own for pod, own in held.items() if pod not in chosen}
    machine = node_slices.decode_node_from_slices(await scene.slices(node.name))
    return NodeState(machine, others, {pod: held[pod] for pod in chosen if pod in held})


async def _compare(
    scene: stage.Stage,
    node: stage.Node,
    pods: Mapping[str, Sequence[DeviceRequest]],
    describe: Callable[[NodeState], str],
    labels: Mapping[str, str] | None = None,
) -> list[Panel]:
    """Start pods under Muster, and give the same requests to first fit, with the same slices and devices in use."""
    before = await _state(scene, node)
    allocator = first_fit.Allocator(await scene.slices(node.name))
    used = set(itertools.chain(*before.others.values()))
    allocator.allocate(first_fit.Request(lambda device: device["name"] in used, len(used)))
    modelled = {}
    for pod, requests in pods.items():
        allocated = allocator.allocate(*(request.for_first_fit() for request in requests))
        assert allocated, f"first fit finds no devices for {pod}"
        modelled[pod] = [device["name"] for device in allocated]
        await workloads.start_pod(scene, pod, requests, labels)
    states = {
        MUSTER: await _state(scene, node, list(pods)),
        FIRST_FIT: NodeState(before.machine, before.others, modelled),
    }
    return [Panel(title, [state], describe(state)) for title, state in states.items()]


def _hardware(state: NodeState) -> str:
    machine = state.machine
    links = f"{machine.nvswitches} NVSwitches" if machine.nvswitches else f"{len(machine.nvlinks)} NVLink bridges"
    return f"{len(machine.gpus)} GPUs with {links}, {len(machine.nics)} NICs and {len(set(machine.sockets))} sockets"


def _links(state: NodeState) -> str:
    grant = pod_links.grant_from_device_names(state.machine, state.chosen_devices())
    return link_messages.of_pod(pod_links.describe_pod_links(state.machine, grant))


def _whole_gpus_left(state: NodeState) -> str:
    used = {
        devices.parent_device_name(name) for name in itertools.chain(state.chosen_devices(), *state.others.values())
    }
    free = [gpu for gpu in state.machine.gpus if gpu.name not in used]
    pairs = len(pod_links.working_nvlinks_among(state.machine, free))
    links = reasons.format_count(pairs, "NVLink pair") if pairs else "no NVLink pair"
    replicas = len(state.others) + len(state.chosen)
    return f"{replicas} replicas on {reasons.format_count(len(used), 'GPU')}, which leaves {len(free)} whole GPUs and {links}"


def _created_partitions(scene: stage.Stage, node: stage.Node) -> str:
    """Say which MIG instances exist on the mock GPUs of a node."""
    if not scene.drivers:
        return ""
    counts = Counter(gpu for gpu, _ in driver_processes.instances(scene.drivers[node.name]).values())
    places = (f"{reasons.format_count(count, 'partition')} on gpu-{gpu}" for gpu, count in sorted(counts.items()))
    return f"For Muster's choice, the driver has created {' and '.join(places)}."


async def _explain(scene: stage.Stage, workload: str) -> str:
    """Return the command and the summary that it prints, without the drawing of a node that may follow."""
    output = await scene.kubectl_muster("explain", workload, "-n", workloads.NAMESPACE)
    lines = [f"$ kubectl muster explain {workload}"]
    for line in itertools.takewhile(bool, output.splitlines()):
        label = re.match(r" +[\w ]+: +", line)
        lines += textwrap.wrap(line, TRANSCRIPT_WIDTH, subsequent_indent=" " * (label.end() if label else 0))
    return "\n".join(lines)
