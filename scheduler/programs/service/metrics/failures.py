"""Metrics for internal errors, and for the objects that are quarantined because of them."""

from collections import Counter
from collections.abc import Iterator, Mapping

from prometheus_client import metrics_core, registry

from scheduler.inputs.cluster import quarantines
from scheduler.programs.service.metrics.gauges import gauge


class Failures(registry.Collector):
    """A Prometheus collector for the exceptions of a process, which `counts` has by part."""

    def __init__(self, counts: Mapping[str, int], quarantine: quarantines.Quarantine) -> None:
        self._counts, self._quarantine = counts, quarantine

    def collect(self) -> Iterator[metrics_core.Metric]:
        errors = metrics_core.CounterMetricFamily(
            "muster_internal_errors",
            "Unexpected exceptions, by the part that was restarted: `term` for scheduling itself, or a side task.",
            labels=["part"],
        )
        for part, count in list(self._counts.items()):
            errors.add_metric([part], count)
        yield errors
        kinds = Counter(each.kind for each in list(self._quarantine.entries))
        yield gauge(
            "muster_quarantined_objects",
            "Objects that this replica is ignoring after an exception. Its log names them.",
            ["kind"],
            {quarantines.GANGS: 0, "nodes": 0, **kinds}.items(),
        )
