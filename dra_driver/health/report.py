"""Builds the output of ``health`` from the driver's files: the faults of each GPU, and what ends each."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from dra_driver.health import model, places, severity, taints
from scheduler.core.model import devices, nodes

ENDS = {
    "gpu-lost": "the GPU answers again",
    "ecc": "a reset of the GPU, which clears its error counters",
    "recovery-action": "the GPU asks for no recovery action any more",
    "nvlink": "the links are active again",
    "fabric": "the fabric manager reports the GPU as healthy",
    "unmonitored": "the GPU answers",
}
"""By kind, of the faults that readings show."""
ROWS = {"pending": "a reset of the GPU", "failed": "nothing: replace the GPU"}
RESET = "a reset of the GPU that the driver sees, a reboot, or `muster-dra-driver health clear {}`"


@dataclass(frozen=True, slots=True)
class FaultReport:
    """One fault.

    Attributes
    ----------
    since : str
        When its taint was added.
    memory_slices : (start, size) or None
        What it concerns; None for the whole GPU.
    ends : str
        What ends it.
    clearable : bool
        An operator may say that it is over; else readings do.
    """

    kind: str
    value: str
    severity: str
    since: str
    message: str
    memory_slices: tuple[int, int] | None
    ends: str
    clearable: bool


@dataclass(frozen=True, slots=True)
class Gpu:
    """The health of one GPU; `state` is ``ok``, ``degraded`` (gets no new pods) or ``failed`` (its pods are evicted)."""

    name: str
    uuid: str
    state: str
    faults: tuple[FaultReport, ...]


def report(machine: nodes.NodeTopology, known: Mapping[str, model.Health], times: taints.Times) -> Iterator[Gpu]:
    """Yield all GPUs of a machine, the worst fault of each first."""
    by_place = places.split(known)
    since = times.taints(by_place)
    for gpu in machine.gpus:
        faults_since = []
        for place in (key for key in sorted(by_place) if key.partition(" ")[0] == gpu.uuid):
            faults = [fault for _, fault in sorted(by_place[place].faults.items())]
            faults_since += [(fault, taint["timeAdded"]) for fault, taint in zip(faults, since[place], strict=True)]
        faults_since.sort(key=lambda row: -row[0].severity)
        state = severity.state(fault.severity for fault, _ in faults_since)
        yield Gpu(gpu.name, gpu.uuid, state, tuple(_fault_report(gpu, fault, at) for fault, at in faults_since))


def _fault_report(gpu: devices.Gpu, fault: model.Fault, since: str) -> FaultReport:
    how_bad = fault.severity.name.lower()
    polled = fault.kind in model.POLLED
    return FaultReport(
        fault.kind, fault.value, how_bad, since, fault.message, fault.part, _ends(gpu, fault), not polled
    )


def _ends(gpu: devices.Gpu, fault: model.Fault) -> str:
    if fault.kind == "row-remap":
        return ROWS[fault.value]
    if fault.kind in ENDS:
        return ENDS[fault.kind]
    if fault.severity is severity.Severity.INFORM:
        return f"{model.FADE_S / 60:.0f} minutes after it began"
    return RESET.format(gpu.name)
