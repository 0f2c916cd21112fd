"""The metrics, from the registries of the programs."""

import asyncio
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path

import structlog
from prometheus_client import metrics_core

from dra_driver.metrics import dcgm, otel
from muster_gateway.scaling import room_metrics
from scheduler.common.telemetry import public_metrics
from tools.manual import markdown, registries, sources

SOURCE = "the help texts of the metrics"
INTRODUCTION = """
This page lists the Prometheus metrics of Muster's programs. [Monitoring](monitoring.md) explains how to scrape them, and
has example queries. The column *Without a token* shows what a scraper gets that
[sends no token](monitoring.md#who-can-read-metrics): the whole metric (*yes*), nothing (*no*), or its `sum`, `min` or
`max` over the labels that can name a team.
"""
OF_SCHEDULER = """
The scheduler also exports the standard process metrics: `process_cpu_seconds_total`, `process_resident_memory_bytes`,
`process_virtual_memory_bytes`, `process_start_time_seconds`, `process_open_fds` and `process_max_fds`.
"""
OF_DEVICES = """
Each of these metrics has the labels {labels}. A label without a value is omitted: those of MIG appear only on MIG
devices, and those of the pod and the claim only on devices in use. A device that several pods share has one series for
each pod. Without a token, each device has one series, without the labels of pods, claims and tenants.
"""
OF_SCALER = """
`muster-gateway scaler` serves these gauges for one workload at a time, with the labels `namespace`, `kind` and `name`,
and only with a token. See [autoscaling](autoscaling.md).
"""


def _table(families: Iterable[metrics_core.Metric], common: Iterable[str] = ()) -> str:
    """Return a table of metrics, without the labels that they all have."""
    of_parts = {field.name for fields in (dcgm.FIELDS, otel.FIELDS) for field in fields if field.of_parts}
    rows = []
    for family in sorted(families, key=lambda family: family.name):
        name = registries.shown(family)
        labels = sorted((registries.labels(family) or frozenset()).difference(common))
        text = markdown.inline(sources.required(family.documentation, name, "a help text"))
        text += " Also reported for MIG devices." * (family.name in of_parts)
        rows.append(
            (
                markdown.code(name),
                family.type.replace("unknown", "untyped"),
                markdown.code(*labels),
                _access(family, common),
                text,
            )
        )
    return markdown.table(("Metric", "Type", "Labels", "Without a token", "Description"), rows)


def _access(family: metrics_core.Metric, common: Iterable[str]) -> str:
    """Return what a scraper without a token gets of a metric."""
    if (registries.labels(family) or frozenset()).difference(common) <= public_metrics.LABELS:
        return "yes"
    return f"`{public_metrics.TOTALS[family.name].__name__}`" if family.name in public_metrics.TOTALS else "no"


def _sampled(families: Iterable[metrics_core.Metric]) -> list[metrics_core.Metric]:
    """Return Muster's own metrics. Their labels are read from samples, so each must have one."""
    own = [family for family in families if family.name.startswith("muster_")]
    for family in own:
        if not family.samples:
            raise sources.Undocumented(f"{family.name} needs a sample in tools/manual/registries.py")
    return own


def blocks() -> Iterator[str]:
    with tempfile.TemporaryDirectory() as folder, structlog.testing.capture_logs():
        scheduler = asyncio.run(registries.scheduler(Path(folder)))
        driver, gateway = registries.driver(), registries.gateway(Path(folder))
    yield markdown.paragraph(INTRODUCTION)
    yield "## Scheduler"
    yield _table(_sampled(scheduler))
    yield markdown.paragraph(OF_SCHEDULER)
    yield "## Driver"
    yield _table(_sampled(driver))
    for title, prefix in (("dcgm-exporter", "DCGM_"), ("OpenTelemetry", "hw_")):
        labels = registries.device_labels(prefix)
        yield f"### GPU metrics with the names of {title}"
        yield markdown.paragraph(OF_DEVICES.format(labels=markdown.code(*labels)))
        yield _table((family for family in driver if family.name.startswith(prefix)), labels)
    yield "## Gateway"
    yield _table(_sampled(gateway))
    yield "## Scaler"
    yield markdown.paragraph(OF_SCALER)
    yield markdown.table(
        ("Metric", "Description"), ((markdown.code(name), text) for name, text in room_metrics.GAUGES.items())
    )
