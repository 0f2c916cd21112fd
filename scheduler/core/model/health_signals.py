"""The node conditions and labels (signals) that show that a node is unhealthy, and Muster's action for each."""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Literal, cast, get_args

Action = Literal["exclude", "avoid", "notice", "maintenance", "ignore"]
"""Evidence of a fault excludes a node (`exclude`), and a hint makes it the last choice (`avoid`).

A `notice` of planned work is a hint, but no failure. `maintenance` also reserves the node, if the signal names a time.
"""

PLANNED_WORK_ACTIONS = ("notice", "maintenance")

type SignalActions = Mapping[str, Action]
"""By signal: `condition:TYPE=STATUS[/REASON]`, `label:KEY[=VALUE]`, or one of Muster's own."""

NOT_READY = "NotReady"
UNHEALTHY_GPUS = "UnhealthyGPUs"
START_FAILED = "StartFailed"
STARTS_KEEP_FAILING = "StartsKeepFailing"


def _actions_for_conditions(action: Action, status: str, *types: str) -> dict[str, Action]:
    return {f"condition:{each}={status}": action for each in types}


def _actions_for_label_values(action: Action, key: str, *values: str) -> dict[str, Action]:
    return {f"label:{key}={value}": action for value in values}


_FATAL_XIDS = (46, 48, 62, 64, 74, 79, 95, 110, 119, 120, 136, 140, 143, 151, 155, 156, 158, 167, 169)
"""The XIDs after which NVIDIA's catalogue prescribes a reset or a reboot, and the NVLink error 74."""

_FATAL_ON_EKS = (
    "DCGMDiagnosticFailure",
    "NvidiaDeviceCountMismatch",
    "NvidiaDoubleBitError",
    "NvidiaFabricError",
    "NvidiaNVLinkError",
    *(f"NvidiaXID{xid}Error" for xid in _FATAL_XIDS),
    *(f"Neuron{part}UncorrectableError" for part in ("HBM", "NC", "SRAM")),
)

_ADVISORY = {
    # Node Problem Detector
    **_actions_for_conditions("avoid", "True", "KernelDeadlock", "ReadonlyFilesystem"),
    **_actions_for_conditions("avoid", "True", "CperHardwareErrorFatal"),  # Linux logs it again after the reboot.
    # NVSentinel cordons or taints the nodes that it wants excluded.
    **_actions_for_conditions("avoid", "True", "GpuMemWatch", "GpuNvlinkWatch", "GpuPcieWatch"),
    **_actions_for_conditions("avoid", "True", "SysLogsXIDError", "SysLogsSXIDError"),
    # The node monitoring agent of EKS
    **_actions_for_conditions("avoid", "False", "AcceleratedHardwareReady", "ContainerRuntimeReady", "KernelReady"),
    **_actions_for_conditions("avoid", "False", "NetworkingReady", "StorageReady"),
    # AKS
    **_actions_for_conditions("avoid", "True", "NVLinkStatusInactive"),
}
"""Conditions that can mean a serious fault, but also outlast a passing one."""

_GKE_NOTICE = "label:cloud.google.com/scheduled-maintenance-time"

STRICT: SignalActions = {**dict.fromkeys(_ADVISORY, "exclude"), _GKE_NOTICE: "maintenance"}
"""What the row `strict` stands for."""

BUILT_IN: SignalActions = {
    NOT_READY: "avoid",
    UNHEALTHY_GPUS: "avoid",
    START_FAILED: "avoid",
    STARTS_KEEP_FAILING: "exclude",
    **_ADVISORY,
    # Fatal faults of the hardware, from NVSentinel, AKS, EKS and HyperPod
    **_actions_for_conditions("exclude", "True", "SysLogsGPUFallenOff", "GPUMissing"),
    **{f"condition:AcceleratedHardwareReady=False/{reason}": "exclude" for reason in _FATAL_ON_EKS},
    **_actions_for_label_values(
        "exclude",
        "sagemaker.amazonaws.com/node-health-status",
        "UnschedulablePendingReboot",
        "UnschedulablePendingReplacement",
    ),
    # Warnings of Node Problem Detector, NVSentinel and AKS. A user's program can cause an XID too.
    **_actions_for_conditions("avoid", "True", "XfsShutdown", "GpuThermalWatch"),
    **_actions_for_conditions("avoid", "True", "XIDErrors", "GPUXIDErrors", "IBLinkFlapping", "GPUClockThrottling"),
    # Autopilot
    **_actions_for_label_values("exclude", "autopilot.ibm.com/gpuhealth", "EVICT"),
    **_actions_for_label_values("avoid", "autopilot.ibm.com/gpuhealth", "WARN"),
    **_actions_for_label_values("notice", "autopilot.ibm.com/gpuhealth", "TESTING"),
    # AMD's exporter
    **{f"label:metricsexporter.amd.com.gpu.{gpu}.state=unhealthy": "avoid" for gpu in range(8)},
    # Notices
    _GKE_NOTICE: "notice",
    **_actions_for_conditions("notice", "True", "CSPMaintenance", "VMEventScheduled"),
    **_actions_for_conditions("notice", "True", "MaintenancePlanned", "MaintenanceInProgress"),
}

_SIGNAL = re.compile(r"condition:[\w./-]+=(True|False|Unknown)(/[\w.-]+)?|label:[\w./-]+(=[\w.-]*)?")


def build_signal_action_table(overrides: str) -> SignalActions:
    """Return the action for each health signal: the built-in table, with an administrator's overrides applied.

    `overrides` has comma-separated rows `SIGNAL:ACTION`, in which `*` stands for all signals so far. A row for a
    condition replaces the earlier rows for its reasons.
    """
    actions = dict(BUILT_IN)
    for row in filter(None, map(str.strip, overrides.split(","))):
        if row == "strict":
            actions.update(STRICT)
            continue
        signal, _, action = row.rpartition(":")
        if action not in get_args(Action):
            raise ValueError(f"{row!r} has no action; end it with one of :{', :'.join(get_args(Action))}")
        if not (signal == "*" or signal in BUILT_IN or _SIGNAL.fullmatch(signal)):
            raise ValueError(
                f"{signal!r} is not a valid signal; write condition:TYPE=True[/REASON] or label:KEY[=VALUE]"
            )
        if signal.startswith("condition:"):
            actions = {other: does for other, does in actions.items() if not other.startswith(f"{signal}/")}
        actions |= dict.fromkeys(actions if signal == "*" else (signal,), cast(Action, action))
    return actions


def signals_with_label_values(actions: SignalActions, labels: Iterable[tuple[str, str]]) -> Iterator[tuple[str, str]]:
    """Yield the health signal and the label's value for each of a node's labels that is listed in `actions`."""
    for key, value in labels:
        yield from ((signal, value) for signal in (f"label:{key}={value}", f"label:{key}") if signal in actions)


def signals_from_node_conditions(actions: SignalActions, conditions: Iterable[tuple[str, str, str]]) -> Iterator[str]:
    """Yield the most specific health signal in `actions` for each node condition, given as (type, status, reason)."""
    for kind, status, reason in conditions:
        plain = f"condition:{kind}={status}"
        yield from [signal for signal in (f"{plain}/{reason}", plain) if signal in actions][:1]


def split_off_condition_reason(signal: str) -> tuple[str, str]:
    """Return a signal without its condition's reason, and that reason or ""."""
    reason = signal.partition("=")[2].partition("/")[2]
    return signal.removesuffix(f"/{reason}"), reason


def _condition_type_or_label_key(signal: str) -> str:
    return signal.rpartition(":")[2].partition("=")[0]


def shortest_name_to_ignore_signal(signal: str) -> str:
    """Return the shortest name that an administrator can put in a node's annotation to ignore this health signal.

    The name does not also match a later fatal fault of the same condition.
    """
    has_reasons = any(other.startswith(f"{signal}/") for other in BUILT_IN)
    return signal if has_reasons else split_off_condition_reason(signal)[1] or _condition_type_or_label_key(signal)


def is_signal_enabled(actions: SignalActions, signal: str, ignored_on_node: Collection[str]) -> bool:
    """Return whether Muster acts on a health signal: its action is not ``ignore``, and the node does not ignore it."""
    spellings = {
        "*",
        signal,
        signal.rpartition(":")[2],
        _condition_type_or_label_key(signal),
        split_off_condition_reason(signal)[1],
    }
    return actions[signal] != "ignore" and spellings.isdisjoint(ignored_on_node)
