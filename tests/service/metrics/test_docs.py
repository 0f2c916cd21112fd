"""The tables of docs/metrics.md against the metrics that the programs register, and alerts against the tables."""

import re
from collections.abc import AsyncIterator, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

import prometheus_client
import pytest
import yaml
from opentelemetry.sdk.trace.export import in_memory_span_exporter
from prometheus_client import metrics_core

from dra_driver.metrics import dcgm, otel, own, work
from muster_gateway.authorisation import decisions
from muster_gateway.costs import access_logs, gpu_accounts
from muster_gateway.policies import policy_documents
from muster_gateway.workers import meters
from muster_gateway.workers.spans import exports
from scheduler.common.telemetry import span_exports
from tests.driver.metrics import test_metrics
from tests.service.metrics import test_quotas
from tests.support import live

ROOT = Path(__file__).parents[3]
DOCS = ROOT / "docs/metrics.md"
ALERTS = (
    ROOT / "deploy/scheduler/alerts.yaml",
    ROOT / "deploy/driver/alerts.yaml",
    ROOT / "deploy/chart/files/gateway-alerts.yaml",
)

DASHBOARDS = tuple((ROOT / "deploy/chart/files").glob("*dashboard.yaml"))

OTHERS = {"vllm:kv_cache_usage_perc"}
"""Metrics of other programs that alerts read."""


@dataclass(frozen=True, slots=True)
class Row:
    """A row of a table; `labels` is None where they are told above the table."""

    name: str
    kind: str
    labels: frozenset[str] | None
    unit: str
    meaning: str
    query: str


def rows() -> Iterator[Row]:
    for line in DOCS.read_text().splitlines():
        cells = [cell.strip() for cell in re.split(r"(?<!\\)\|", line)[1:-1]]
        if len(cells) == 6 and cells[0].startswith("`"):
            name, kind, labels, unit, meaning, query = (cell.replace("\\|", "|") for cell in cells)
            known = None if "device's" in labels else frozenset(re.findall(r"`(\w+)`", labels))
            yield Row(name.strip("`"), kind, known, unit, meaning, query.strip("`"))


def shown(family: metrics_core.Metric) -> str:
    """Return the name that a query uses."""
    return f"{family.name}_total" if family.type == "counter" else family.name


def labels(family: metrics_core.Metric) -> frozenset[str] | None:
    """Return the labels of a family's samples, None without samples."""
    labels = {frozenset(sample.labels) - {"le"} for sample in family.samples}
    assert len(labels) <= 1, f"samples of {family.name} differ in their labels"
    return labels.pop() if labels else None


@pytest.fixture
async def scheduler(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[list[metrics_core.Metric]]:
    """Return the metrics of a scheduler that has a gang, one that waits, and a quota."""
    kept = in_memory_span_exporter.InMemorySpanExporter()
    monkeypatch.setattr(span_exports.trace_exporter, "OTLPSpanExporter", lambda endpoint: kept)
    async with live.cluster(tmp_path) as home:
        quotas = test_quotas.give(tmp_path / "quotas.yaml", 64)
        await home.start(otlp_endpoint="http://127.0.0.1:1", quotas=quotas)
        await home.create(*(live.pod(f"w-{i}", "g", 3) for i in range(3)))
        await home.bound("w-0", "w-1", "w-2")
        await home.create(*(live.pod(f"x-{i}", "h", 2) for i in range(2)))
        assert home.scheduler is not None
        registry = home.scheduler.meters.registry
        labels = {"reason": "InsufficientGPUs", "tenant": "default"}
        await home.until(lambda: _true(registry.get_sample_value("muster_waiting_gangs", labels) == 1))
        yield list(registry.collect())


async def _true(value: bool) -> bool:
    return value


def driver() -> Iterable[metrics_core.Metric]:
    calls = work.WorkMetrics()
    calls.running.labels("NodePrepareResources")
    yield from calls.registry.collect()
    yield from own.families(test_metrics.ill_and_in_use(), "node-a", own.Driver(0, True, ""))
    for field in dcgm.FIELDS:
        yield metrics_core.Metric(field.name, field.text, "unknown")
    for field in otel.FIELDS:
        yield metrics_core.Metric(field.name, field.text, field.kind)


def gateway(folder: Path) -> Iterable[metrics_core.Metric]:
    registry = prometheus_client.CollectorRegistry()
    meters.Meters(registry).decided("evaluation", decisions.Decision("7", "allowed"), 0.001)
    costs = gpu_accounts.GpuAccounts(registry, folder / "budgets.json", lambda value, now: None)
    costs.endpoints = {"pools": {"ml/chat": {"endpoints": [{"uid": "uid", "gpu_milli": 1000}]}}}
    policy = policy_documents.PolicySpec.model_validate(
        {
            "pools": [{"name": "ml/chat", "gpuHourCost": 2}],
            "tenants": [{"name": "research", "budget": {"gpuHours": 4}}],
            "rules": [{"name": "all", "when": "true"}],
        }
    )
    costs.used([("uid", "research", "ml/chat", 0.0, 1.0, True)])
    for now in (0.0, 3600.0, 7200.0):  # an hour is booked with the end of the next one
        costs.close(now, policy)
    access_logs.OUTSIDE_HINT.labels("documented", "ml/chat")
    exports.counter(registry)
    yield from registry.collect()
    for counter in (access_logs.OUTSIDE_HINT, access_logs.UNDECIDED):
        yield from counter.collect()


async def test_each_metric_is_in_a_table_with_its_type_and_labels(
    scheduler: list[metrics_core.Metric], tmp_path: Path
) -> None:
    documented = {row.name: row for row in rows()}
    assert len(documented) == len(list(rows())), "a metric is in two rows"
    exported = {shown(family): family for family in [*scheduler, *driver(), *gateway(tmp_path)]}
    assert exported.keys() - documented.keys() == set(), "not in docs/metrics.md"
    assert documented.keys() - exported.keys() == set(), "in docs/metrics.md, but not in the program"
    for name, family in exported.items():
        assert documented[name].kind == family.type, name
        if documented[name].labels is not None:
            assert documented[name].labels == labels(family), name


def test_the_labels_of_devices_are_those_above_their_tables() -> None:
    [paragraph] = re.findall(r"the device's labels\".*?A label without a value", DOCS.read_text(), re.DOTALL)
    of_dcgm, of_otel = (set(re.findall(r"`(\w+)`", part)) for part in paragraph.split("OpenTelemetry"))
    _, part = test_metrics.ill_and_in_use()
    assert of_dcgm == dcgm.labels(part, "node-a", "gpu.muster.dev", "580").keys()
    assert of_otel == otel.labels(part, "node-a", "580").keys()


async def test_the_reasons_of_evictions_are_those_that_the_page_names(scheduler: list[metrics_core.Metric]) -> None:
    """A series that no cluster can raise looks as if there were no failures."""
    [evictions] = [family for family in scheduler if family.name == "muster_evictions"]
    [row] = [row for row in rows() if row.name == "muster_evictions_total"]
    assert {sample.labels["reason"] for sample in evictions.samples} == set(re.findall(r"`(\w+)`", row.meaning))


def names_in(expression: str) -> set[str]:
    """Return the metrics that a query reads, without the endings of histograms."""
    bare = re.sub(r'"[^"]*"', '""', expression)
    bare = re.sub(r"\b(by|on|without|ignoring|group_left|group_right)\s*\([^)]*\)", "", bare)
    bare = re.sub(r"\{[^}]*\}|\[[^\]]*\]", "", bare)
    words = {name for name in re.findall(r"[A-Za-z_:][\w:]*", bare) if "_" in name}
    words -= {"histogram_quantile", "group_left", "group_right", "count_over_time", "max_over_time", "sum_over_time"}
    return {re.sub(r"_(bucket|sum|count)$", "", name) for name in words}


def test_every_query_is_about_its_metric() -> None:
    known = {row.name for row in rows()}
    for row in rows():
        assert row.unit and row.meaning and row.query, row.name
        assert row.name in names_in(row.query), row.name
        assert names_in(row.query) <= known, row.name


def labels_of(metric: str) -> frozenset[str]:
    """Return the labels that a metric has by its table, with those that Prometheus adds."""
    [paragraph] = re.findall(r"the device's labels\".*?A label without a value", DOCS.read_text(), re.DOTALL)
    [known] = [row.labels for row in rows() if row.name == metric]
    return (frozenset(re.findall(r"`(\w+)`", paragraph)) if known is None else known) | {"le", "instance", "cluster"}


@pytest.mark.parametrize("path", [*DASHBOARDS, *ALERTS], ids=lambda path: path.stem)
def test_panels_and_alerts_read_labels_that_exist(path: Path) -> None:
    document = yaml.safe_load(path.read_text())
    parts = document["groups"] if isinstance(document, dict) else document
    queries = [each.get("query") or each["expr"] for part in parts for each in part.get("panels") or part["rules"]]
    for query in queries:
        names = names_in(query)
        if names & (OTHERS | {"ALERTS"}) or "ALERTS" in query:  # their labels are in no table of ours
            continue
        assert names <= {row.name for row in rows()}, query
        grouped = {label.strip() for group in re.findall(r"\bby \(([^)]*)\)", query) for label in group.split(",")}
        assert grouped <= frozenset[str]().union(*map(labels_of, names)), query
        for name, selector in re.findall(r"(\w+)\{([^}]*)\}", re.sub(r'"[^"]*"', '""', query)):
            assert set(re.findall(r"\w+", selector)) <= labels_of(re.sub(r"_(bucket|sum|count)$", "", name)), query


@pytest.mark.parametrize("path", ALERTS, ids=lambda path: path.stem)
def test_alerts_read_metrics_that_exist(path: Path) -> None:
    known = {row.name for row in rows()} | OTHERS
    rules = [rule for group in yaml.safe_load(path.read_text())["groups"] for rule in group["rules"]]
    assert len({rule["alert"] for rule in rules}) == len(rules) >= 1
    for rule in rules:
        assert names_in(rule["expr"]) and names_in(rule["expr"]) <= known, rule["alert"]
        assert rule["labels"]["severity"] in ("critical", "warning", "info")
        assert rule["annotations"]["summary"] and rule["annotations"]["description"]
