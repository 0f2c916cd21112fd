"""The time to place 16 GPUs on a node with 256 virtual functions, as a multiple of the time with 16 NICs."""

import time
from dataclasses import replace
from typing import NamedTuple

from benchmarks import figure
from scheduler.core.model import device_rules, devices, fabrics, gangs, nodes, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import engine, localities, placements, ruled_choice, scorings
from scheduler.core.snapshot import snapshots, subsets, topologies
from scheduler.inputs import policies

GPUS = 16
ROUNDS = 5


class Case(NamedTuple):
    """How the GPUs are requested, each with a NIC. With `is_matched`, a constraint ties the two to one PCIe switch."""

    pods: int
    gpus: int
    is_matched: bool = False


CASES = {
    "standalone pods": Case(1, 1),
    "one gang": Case(GPUS, 1),
    "one pod": Case(1, GPUS),
    "one gang with matchAttribute": Case(GPUS, 1, is_matched=True),
}


def _node(functions: int) -> nodes.NodeTopology:
    """Return a DGX-2 with a port beside each GPU, and so many functions of each port."""
    machine = catalog.build_node_of_model("dgx-2", "node")
    nics = (
        devices.Nic(
            gpu.index * functions + number,
            f"vf-{gpu.index}-{number}",
            0,
            pcie_switch=gpu.pcie_switch,
            pcie_root=gpu.pcie_root,
            numa=gpu.numa,
            driver="dra.net",
            port=f"port-{gpu.index}",
        )
        for gpu in machine.gpus
        for number in range(functions)
    )
    return replace(machine, nics=tuple(nics))


def _matching_switches(machine: nodes.NodeTopology) -> device_rules.DeviceRules:
    switches = [(gpu.pcie_root, gpu.pcie_switch) for gpu in machine.gpus]

    def request(kind: str, among: tuple[devices.Gpu | devices.Nic, ...]) -> device_rules.DeviceRequest:
        values = ((each.index, switches.index((each.pcie_root, each.pcie_switch))) for each in among)
        return device_rules.DeviceRequest(kind, 1, tuple(device_rules.Candidate(i, ((n,),)) for i, n in values), (0,))

    asked = request(device_rules.GPU, machine.gpus), request(device_rules.NIC, machine.nics)
    return device_rules.DeviceRules(asked, (device_rules.Constraint("pcieSwitch"),), nodes=(machine.name,))


def _processor_s(case: Case, functions: int) -> float:
    """Return the least processor time to fill the node. Its tables are built beforehand, and no choice is cached."""
    machine = _node(functions)
    fleet = topologies.compile_topology(fabrics.build_from_domain_paths({machine.name: machine}, {}, ()))
    scoring = scorings.compile_scoring(policies.load(policies.DEFAULT), fleet)
    rules = (_matching_switches(machine),) if case.is_matched else ()
    pod = requests.PodRequest(gpus=case.gpus, nics=case.gpus, device_rules=rules)
    gang, taken = gangs.Gang("job", (gangs.Role("worker", case.pods, pod),)), []
    for _ in range(1 + ROUNDS):
        _forget_choices(fleet.shapes[0].tables)
        snapshot, begin = snapshots.empty(fleet), time.process_time()
        for _ in range(GPUS // case.pods // case.gpus):
            answer = engine.place(snapshot, gang, scoring)
            if not isinstance(answer, placements.Placement):
                raise figure.Missing(f"the pods were refused: {answer}")
            for grant in answer.grants:
                snapshot.take(grant)
        taken.append(time.process_time() - begin)
    return min(taken[1:])


def _forget_choices(tables: subsets.GpuSubsetTables) -> None:
    localities.choose_fastest_devices.cache_clear()
    ruled_choice.choose_devices.cache_clear()
    tables._nics.clear()


def ratio(case: Case) -> tuple[float, str]:
    """Return how many times as long the case takes with 16 functions of each port as with one."""
    few, many = _processor_s(case, 1), _processor_s(case, 16)
    return many / few, f"{1e3 * many:.1f} ms against {1e3 * few:.1f} ms of processor time"
