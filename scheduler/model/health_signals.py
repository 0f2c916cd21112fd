"""The table of signals that say that a node is unhealthy, and what Muster does about each."""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Literal, cast, get_args

Action = Literal["exclude", "avoid", "maintenance", "ignore"]
"""A node gets no new gang (`exclude`), is used last (`avoid`), or announces planned work (`maintenance`)."""

Table = Mapping[str, Action]
"""By signal: `condition:TYPE=STATUS`, `label:KEY=VALUE`, `label:KEY` for any value, or one of Muster's own."""

NOT_READY = "NotReady"
UNHEALTHY_GPUS = "UnhealthyGPUs"
START_FAILED = "StartFailed"
STARTS_KEEP_FAILING = "StartsKeepFailing"


def _conditions(action: Action, status: str, *types: str) -> dict[str, Action]:
    return {f"condition:{each}={status}": action for each in types}


def _label(action: Action, key: str, *values: str) -> dict[str, Action]:
    return {f"label:{key}={value}": action for value in values}


BUILT_IN: Table = {
    NOT_READY: "avoid",
    UNHEALTHY_GPUS: "avoid",
    START_FAILED: "avoid",
    STARTS_KEEP_FAILING: "exclude",
    # Node Problem Detector
    **_conditions("exclude", "True", "KernelDeadlock", "ReadonlyFilesystem", "CperHardwareErrorFatal"),
    # NVSentinel
    **_conditions("exclude", "True", "GpuMemWatch", "GpuNvlinkWatch", "GpuPcieWatch"),
    **_conditions("exclude", "True", "SysLogsXIDError", "SysLogsSXIDError", "SysLogsGPUFallenOff"),
    **_conditions("avoid", "True", "GpuThermalWatch"),
    # The node monitoring agent of EKS, and HyperPod
    **_conditions("exclude", "False", "AcceleratedHardwareReady", "ContainerRuntimeReady", "KernelReady"),
    **_conditions("exclude", "False", "NetworkingReady", "StorageReady"),
    **_label(
        "exclude",
        "sagemaker.amazonaws.com/node-health-status",
        "UnschedulablePendingReboot",
        "UnschedulablePendingReplacement",
    ),
    # AKS. A user's program can cause an XID too.
    **_conditions("exclude", "True", "GPUMissing", "NVLinkStatusInactive"),
    **_conditions("avoid", "True", "XIDErrors", "GPUXIDErrors", "IBLinkFlapping", "GPUClockThrottling"),
    # Autopilot
    **_label("exclude", "autopilot.ibm.com/gpuhealth", "EVICT"),
    **_label("avoid", "autopilot.ibm.com/gpuhealth", "WARN"),
    **_label("maintenance", "autopilot.ibm.com/gpuhealth", "TESTING"),
    # AMD's exporter
    **{f"label:metricsexporter.amd.com.gpu.{gpu}.state=unhealthy": "avoid" for gpu in range(8)},
    # Notices
    "label:cloud.google.com/scheduled-maintenance-time": "maintenance",
    **_conditions("maintenance", "True", "CSPMaintenance", "VMEventScheduled"),
    **_conditions("maintenance", "True", "MaintenancePlanned", "MaintenanceInProgress"),
}

_SIGNAL = re.compile(r"condition:[\w./-]+=(True|False|Unknown)|label:[\w./-]+(=[\w.-]*)?")


def table(rows: str) -> Table:
    """Return the built-in table with comma-separated rows `SIGNAL:ACTION` applied. `*` stands for all signals so far."""
    actions = dict(BUILT_IN)
    for row in filter(None, map(str.strip, rows.split(","))):
        signal, _, action = row.rpartition(":")
        if action not in get_args(Action):
            raise ValueError(f"{row!r} has no action; end it with one of :{', :'.join(get_args(Action))}")
        if not (signal == "*" or signal in BUILT_IN or _SIGNAL.fullmatch(signal)):
            raise ValueError(f"{signal!r} is no signal; write condition:TYPE=True, label:KEY=VALUE or label:KEY")
        actions |= dict.fromkeys(actions if signal == "*" else (signal,), cast(Action, action))
    return {signal: action for signal, action in actions.items() if action != "ignore"}


def firing(actions: Table, kind: str, pairs: Iterable[tuple[str, str]]) -> Iterator[tuple[str, str]]:
    """Yield the signal and the value for each of a node's conditions or labels that has a row."""
    for key, value in pairs:
        yield from ((signal, value) for signal in (f"{kind}:{key}={value}", f"{kind}:{key}") if signal in actions)
