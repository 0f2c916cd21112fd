"""Dashboards, alerts and the manual's queries read only metrics and labels that the programs export."""

import asyncio
import re
from pathlib import Path

import pytest
import yaml

from tests.service.metrics.documented import ALERTS, QUERIES
from tools.manual import registries, sources

DASHBOARDS = tuple(sorted((sources.ROOT / "deploy/chart/files").glob("*dashboard.yaml")))

OTHERS = {"vllm:kv_cache_usage_perc", "vllm_kv_cache_usage_perc"}
"""Metrics of other programs that alerts read."""

Exported = dict[str, frozenset[str]]


@pytest.fixture(scope="module")
def exported(tmp_path_factory: pytest.TempPathFactory) -> Exported:
    """Return the labels of each metric, with those that Prometheus adds."""
    folder = tmp_path_factory.mktemp("metrics")
    families = (*asyncio.run(registries.scheduler(folder)), *registries.driver(), *registries.gateway(folder))
    added = frozenset({"le", "instance", "cluster"})
    return {registries.shown(family): added.union(registries.labels(family) or ()) for family in families}


def names_in(expression: str) -> set[str]:
    """Return the metrics that a query reads, without the endings of histograms."""
    bare = re.sub(r'"[^"]*"', '""', expression)
    bare = re.sub(r"\b(by|on|without|ignoring|group_left|group_right)\s*\([^)]*\)", "", bare)
    bare = re.sub(r"\{[^}]*\}|\[[^\]]*\]", "", bare)
    words = {name for name in re.findall(r"[A-Za-z_:][\w:]*", bare) if "_" in name}
    words -= {"histogram_quantile", "group_left", "group_right", "count_over_time", "max_over_time", "sum_over_time"}
    return {re.sub(r"_(bucket|sum|count)$", "", name) for name in words}


def check(query: str, exported: Exported) -> None:
    names = names_in(query)
    assert names <= exported.keys(), query
    grouped = {label.strip() for group in re.findall(r"\bby \(([^)]*)\)", query) for label in group.split(",")}
    assert grouped <= frozenset[str]().union(*(exported[name] for name in names)), query
    for name, selector in re.findall(r"(\w+)\{([^}]*)\}", re.sub(r'"[^"]*"', '""', query)):
        assert set(re.findall(r"\w+", selector)) <= exported[re.sub(r"_(bucket|sum|count)$", "", name)], query


def test_example_queries_read_labels_that_exist(exported: Exported) -> None:
    assert len(QUERIES) >= 10
    for query in QUERIES:
        check(query, exported)


@pytest.mark.parametrize("path", [*DASHBOARDS, *ALERTS], ids=lambda path: path.stem)
def test_panels_and_alerts_read_labels_that_exist(path: Path, exported: Exported) -> None:
    document = yaml.safe_load(path.read_text())
    parts = document["groups"] if isinstance(document, dict) else document
    queries = [each.get("query") or each["expr"] for part in parts for each in part.get("panels") or part["rules"]]
    for query in queries:
        if not (names_in(query) & OTHERS or "ALERTS" in query):  # their labels are not ours
            check(query, exported)


@pytest.mark.parametrize("path", ALERTS, ids=lambda path: path.stem)
def test_alerts_read_metrics_that_exist(path: Path, exported: Exported) -> None:
    rules = [rule for group in yaml.safe_load(path.read_text())["groups"] for rule in group["rules"]]
    assert len({rule["alert"] for rule in rules}) == len(rules) >= 1
    for rule in rules:
        assert names_in(rule["expr"]) and names_in(rule["expr"]) <= exported.keys() | OTHERS, rule["alert"]
        assert rule["labels"]["severity"] in ("critical", "warning", "info")
