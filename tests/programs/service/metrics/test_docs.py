"""Dashboards, alerts and the manual's queries read only metrics and labels that the programs export."""

import asyncio
import re
from pathlib import Path

import pytest
import yaml

from tests.programs.service.metrics import scraped
from tests.programs.service.metrics.documented import ALERTS, QUERIES, RECORDED
from tools.manual import registries, sources

DASHBOARDS = tuple(sorted((sources.ROOT / "deploy/chart/files").glob("*dashboard.yaml")))

type Exported = dict[str, frozenset[str]]


@pytest.fixture(scope="module")
def exported(tmp_path_factory: pytest.TempPathFactory) -> Exported:
    """Return the labels of each metric, with those that Prometheus adds."""
    folder = tmp_path_factory.mktemp("metrics")
    families = (*asyncio.run(registries.scheduler(folder)), *registries.driver(), *registries.gateway(folder))
    added = frozenset({"le", "instance", "cluster", "job"})
    found = {registries.shown(family): added.union(registries.labels(family) or ()) for family in families}
    return found | {"up": added} | {name: added.union(re.findall(r"\w+", labels)) for name, labels in RECORDED}


def names_in(expression: str) -> set[str]:
    """Return the metrics that a query reads, without the endings of histograms."""
    bare = re.sub(r'"[^"]*"', '""', expression)
    bare = re.sub(r"\b(by|on|without|ignoring|group_left|group_right)\s*\([^)]*\)", "", bare)
    bare = re.sub(r"\{[^}]*\}|\[[^\]]*\]", "", bare)
    words = {name for name, call in re.findall(r"([A-Za-z_][\w:]*)(\(?)", bare) if not call and {"_", ":"} & {*name}}
    words -= {"group_left", "group_right"}
    return {re.sub(r"_(bucket|sum|count)$", "", name) for name in words}


def check(query: str, exported: Exported) -> None:
    names = names_in(query)
    assert names <= exported.keys(), query
    grouped = {label.strip() for group in re.findall(r"\bby \(([^)]*)\)", query) for label in group.split(",")}
    assert grouped <= frozenset[str]().union(*(exported[name] for name in names)), query
    for name, selector in re.findall(r"([\w:]+)\{([^}]*)\}", re.sub(r'"[^"]*"', '""', query)):
        assert set(re.findall(r"\w+", selector)) <= exported[re.sub(r"_(bucket|sum|count)$", "", name)], query


def test_example_queries_read_labels_that_exist(exported: Exported) -> None:
    assert len(QUERIES) >= 10
    for query in QUERIES:
        check(query, exported)


@pytest.mark.parametrize("path", [*DASHBOARDS, *ALERTS], ids=lambda path: path.stem)
def test_panels_and_alerts_read_labels_that_exist(path: Path, exported: Exported) -> None:
    document = yaml.safe_load(path.read_text())
    parts = document["groups"] if isinstance(document, dict) else document
    for each in (each for part in parts for each in part.get("panels") or part["rules"] if "record" not in each):
        query = each.get("query") or each["expr"]
        assert "DCGM_" not in query, "exporters differ in their labels, so only recording rules read their series"
        if "ALERTS" not in query:  # its labels are not ours
            check(query, exported)


def test_the_manual_lists_each_recording_rule_and_they_read_metrics_that_exist(exported: Exported) -> None:
    rules = [rule for group in scraped.groups(*ALERTS) for rule in group["rules"] if "record" in rule]
    assert sorted(rule["record"] for rule in rules) == sorted(name for name, _ in RECORDED)
    for rule in rules:
        assert names_in(rule["expr"]) <= exported.keys(), rule["record"]


@pytest.mark.parametrize("path", ALERTS, ids=lambda path: path.stem)
def test_alerts_read_metrics_that_exist(path: Path, exported: Exported) -> None:
    rules = [rule for group in scraped.groups(path) for rule in group["rules"] if "alert" in rule]
    assert len({rule["alert"] for rule in rules}) == len(rules) >= 1
    for rule in rules:
        assert names_in(rule["expr"]) and names_in(rule["expr"]) <= exported.keys(), rule["alert"]
        assert rule["labels"]["severity"] in ("critical", "warning", "info")
