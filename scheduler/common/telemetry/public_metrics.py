"""Selects the metrics that anyone may read: those that cannot name a team or anything that belongs to one.

The rule is a list of harmless labels, so a metric with a new label is private until somebody adds that label here.
"""

import copy
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping

from prometheus_client import metrics_core, samples

LABELS = frozenset(
    {
        # Muster's code defines all values of these.
        *(
            "cause",
            "code",
            "hook",
            "kind",
            "le",
            "method",
            "missing",
            "outcome",
            "part",
            "quality",
            "reason",
            "resource",
        ),
        *("result", "severity", "stage", "state", "statistic", "verb", "verdict", "waited"),
        # These describe the hardware, which belongs to no team. `model` is that of a GPU, and `value` that of a fault.
        *("level", "model", "value", "gpu", "UUID", "pci_bus_id", "device", "modelName", "Hostname"),
        *("DCGM_FI_DRIVER_VERSION", "GPU_I_ID", "GPU_I_PROFILE", "k8s_node_name", "error_type", "network_io_direction"),
        *("hw_type", "hw_id", "hw_name", "hw_parent", "hw_model", "hw_vendor", "hw_serial_number"),
        *("hw_driver_version", "hw_gpu_task", "hw_state"),
    }
)
"""The labels whose values no team chooses."""

TOTALS: Mapping[str, Callable[[list[float]], float]] = {
    "muster_document_accepted": min,
    "muster_oldest_wait_seconds": max,
    "muster_waiting_gangs": sum,
    "muster_gateway_decisions": sum,
    "muster_gateway_incomplete_requests": sum,
    "muster_gateway_lost_requests": sum,
    "muster_gateway_outside_hint": sum,
    "muster_gateway_trust_source_failing": max,
    "muster_gateway_unreported_seconds": max,
    "muster_gateway_unserved_requests": sum,
}
"""Metrics about Muster's health that have other labels too, each with the function that aggregates over those labels."""


def is_public(family: metrics_core.Metric) -> bool:
    """Return whether anyone may read a metric with all its labels."""
    return all(sample.labels.keys() <= LABELS for sample in family.samples)


def select(families: Iterable[metrics_core.Metric]) -> Iterator[metrics_core.Metric]:
    """Yield the public metrics, and the totals of `TOTALS`.

    Any other metric is left out whole, because a query would mistake some of its series for all of them.
    """
    for family in families:
        if is_public(family):
            yield family
        elif family.name in TOTALS:
            yield _aggregate(family, TOTALS[family.name])


def _aggregate(family: metrics_core.Metric, function: Callable[[list[float]], float]) -> metrics_core.Metric:
    groups: dict[tuple[str, tuple[tuple[str, str], ...]], list[float]] = defaultdict(list)
    for sample in family.samples:
        if sample.name != f"{family.name}_created":
            labels = tuple(sorted(pair for pair in sample.labels.items() if pair[0] in LABELS))
            groups[sample.name, labels].append(sample.value)
    total = copy.copy(family)
    total.samples = [samples.Sample(name, dict(labels), function(values)) for (name, labels), values in groups.items()]
    return total
