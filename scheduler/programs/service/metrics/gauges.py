"""Gauges that are computed at each scrape."""

from collections.abc import Iterable, Sequence
from typing import Any

from prometheus_client import metrics_core


def gauge(name: str, documentation: str, labels: Sequence[str], rows: Iterable[Sequence[Any]]) -> metrics_core.Metric:
    """Return a gauge with a sample for each row, which has the values of the labels and then that of the sample."""
    family = metrics_core.GaugeMetricFamily(name, documentation, labels=labels)
    for *label_values, value in rows:
        family.add_metric(label_values, value)
    return family
