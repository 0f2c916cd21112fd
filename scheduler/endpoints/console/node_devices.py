"""One node for the console: each GPU with its health and its gangs, and the NVLinks between them."""

from collections.abc import Mapping

from scheduler.common.http import problems
from scheduler.controller.messages import health_messages
from scheduler.core.model import plugin_resources
from scheduler.endpoints.console import console_types
from scheduler.endpoints.explain import explain_fleet, explain_gangs, explain_links, unavailable_gpus


def node(
    explainer: explain_gangs.Explain, name: str, used_mib: Mapping[str, int], selected: str = ""
) -> console_types.Node:
    """Describe a node's GPUs and NVLinks for the console. `used_mib` is the memory usage by GPU UUID.

    `selected` is the key of the gang whose devices are marked.

    Raises `NotFound` if the node does not exist or Muster cannot use it.
    """
    loop = explainer.loop
    machine, compiled = loop.machine, loop.compiled
    snapshot, topology = machine.snapshot, machine.snapshot.topology
    row = topology.row.get(name)
    if row is None:
        why = compiled.rejected.get(name, "it does not exist, or has no devices that Muster can use")
        raise problems.NotFound(f"node {name} is not available to Muster: {why}")
    unavailable = unavailable_gpus.of(compiled, snapshot, machine.foreign)
    hardware = topology.nodes[row]
    taints: dict[str, list[str]] = {}
    holder_by_device: dict[str, str] = {}
    for place, device, taint in compiled.tainted:
        if place == name:
            taints.setdefault(device, []).append(str(taint))
            if taint in unavailable_gpus.HOLDERS:
                holder_by_device.setdefault(device, unavailable_gpus.HOLDERS[taint])
    failed = {gpu.name for gpu in hardware.gpus if int(unavailable.failed[row]) >> gpu.index & 1}
    counted = explain_fleet.with_maintenance(explainer, explain_fleet.use_without(snapshot, unavailable))
    use = explain_fleet.node_use(explainer, counted, row)
    return console_types.Node(
        by=explainer.by(),
        name=name,
        domain=use.domain,
        machine=hardware.machine,
        driver_version=hardware.driver_version,
        closed=use.closed,
        use=use,
        devices=[
            console_types.NodeDevice(
                name=plugin_resources.resource_prefix_of_model(gpu.model.name) or gpu.name,
                model=gpu.model.name,
                memory_mib=gpu.model.memory_mib,
                numa=gpu.numa,
                free_milli=int(snapshot.gpu_free[row, gpu.index]),
                failed=gpu.name in failed,
                taints=taints.get(gpu.name, []),
                gangs=explainer.caller.keys(placed.gang.name for placed in machine.placed_gangs.on_gpu(row, gpu.index)),
                memory_used_mib=used_mib.get(gpu.uuid),
                held="" if gpu.name in failed else holder_by_device.get(gpu.name, ""),
            )
            for gpu in hardware.gpus
        ],
        links=[
            console_types.NodeLink(a=link.a, b=link.b, links=link.links, gbps=link.links * link.gbps)
            for link in hardware.nvlinks
        ],
        tree=explain_links.node_trees_of(loop, explainer.readable, [row], selected)[0],
        links_are=hardware.links.value,
        kubelet_chooses=plugin_resources.is_device_plugin_node(hardware),
        health=health_messages.state(machine.faults.signals.get(name, ())),
    )


def memory(explainer: explain_gangs.Explain, used_mib: Mapping[str, int], problem: str) -> console_types.Memory:
    """Return each GPU's memory usage in percent, by node, or the reason why no metrics are available."""
    rows = [node.gpus for node in explainer.loop.machine.snapshot.topology.nodes if node.gpus]
    if not problem and not any(gpu.uuid in used_mib for gpus in rows for gpu in gpus):
        problem = "Prometheus has no memory metrics for the GPUs of this cluster"
    shares = [[_share(used_mib.get(gpu.uuid), gpu.model.memory_mib) for gpu in gpus] for gpus in rows]
    return console_types.Memory(by=explainer.by(), nodes=[] if problem else shares, problem=problem)


def _share(used: int | None, size: int) -> int:
    """Return `used` as a percentage of `size`, capped at 100, or -1 if unknown."""
    return -1 if used is None or not size else min(100, round(100 * used / size))
