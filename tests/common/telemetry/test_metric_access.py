"""Which metrics a scraper gets with and without a token."""

import asyncio

import prometheus_client
import pytest
from prometheus_client import parser

from scheduler.common.apiserver import token_reviews
from scheduler.common.telemetry import metric_access, public_metrics
from scheduler.common.telemetry.metric_access import MetricAccess, View
from tools.manual import registries

READER = {"Authorization": "Bearer reader"}


def public(registry):
    families = parser.text_string_to_metric_families(View.PUBLIC.encode(registry.collect()).decode())
    return {(each.name, *each.labels.values()): each.value for family in families for each in family.samples}


@pytest.mark.parametrize("kind", [prometheus_client.Gauge, prometheus_client.Histogram, prometheus_client.Counter])
def test_a_metric_with_a_new_label_is_private(kind):
    registry = prometheus_client.CollectorRegistry()
    kind("muster_new", "New.", ["reason", "project"], registry=registry).labels("Full", "amber")
    prometheus_client.Gauge("muster_leader", "Health.", registry=registry).set(1)
    assert public(registry) == {("muster_leader",): 1}
    assert b"amber" in View.ALL.encode(registry.collect())


def test_health_metrics_are_aggregated_over_the_labels_that_name_a_team():
    registry = prometheus_client.CollectorRegistry()
    decisions = prometheus_client.Counter("muster_gateway_decisions", "All.", ["outcome", "rule"], registry=registry)
    for outcome, rule, count in (("allowed", "amber", 2), ("allowed", "birch", 3), ("failed", "", 1)):
        decisions.labels(outcome, rule).inc(count)
    accepted = prometheus_client.Gauge("muster_document_accepted", "Valid.", ["kind", "name"], registry=registry)
    accepted.labels("Tenant", "amber").set(1)
    accepted.labels("Tenant", "birch").set(0)
    assert public(registry) == {
        ("muster_gateway_decisions_total", "allowed"): 5,
        ("muster_gateway_decisions_total", "failed"): 1,
        ("muster_document_accepted", "Tenant"): 0,
    }


async def test_only_the_metrics_about_teams_are_withheld(tmp_path):
    families = [*await registries.scheduler(tmp_path), *registries.gateway(tmp_path)]
    families += [family for family in registries.driver() if family.name.startswith("muster_")]
    names = {family.name for family in families}
    withheld = names - {family.name for family in public_metrics.select(families)}
    about_teams = {
        family.name
        for family in families
        if {"tenant", "pool", "lost_pod"} & (registries.labels(family) or frozenset())
    }
    assert withheld == about_teams - public_metrics.TOTALS.keys() and "muster_pod_info" in withheld
    assert public_metrics.TOTALS.keys() <= names


class Api:
    def __init__(self, trouble=None):
        self.trouble, self.requests = trouble, 0

    async def create(self, path, item):
        self.requests += 1
        if self.trouble:
            await self.trouble()
        if path == token_reviews.REVIEWS:
            return {"status": {"authenticated": True, "user": {"username": item["spec"]["token"]}}}
        assert item["spec"]["nonResourceAttributes"] == {"path": "/metrics", "verb": "get"}
        return {"status": {"allowed": item["spec"]["user"] == "reader"}}


async def refuse():
    raise ConnectionRefusedError


@pytest.mark.parametrize("trouble", [refuse, lambda: asyncio.Event().wait()], ids=["refuses", "hangs"])
async def test_health_stays_readable_while_the_api_server_is_down(trouble, virtual_time):
    api = Api(trouble)
    access = MetricAccess(api)
    async with asyncio.timeout(9):
        assert await access.view(READER) is View.PUBLIC
    assert (await MetricAccess(api, None).view(READER)).status == 503
    api.trouble = None
    assert await access.view(READER) is View.ALL


async def test_only_the_permission_opens_all_metrics():
    api = Api()
    access = MetricAccess(api)
    assert await access.view({}) is await MetricAccess().view(READER) is View.PUBLIC
    for token in ("\udcff", "x" * (token_reviews.LONGEST + 1)):
        assert await access.view({token_reviews.TOKEN: token}) == token_reviews.UNKNOWN_TOKEN
    assert api.requests == 0
    assert await access.view(READER) is View.ALL
    assert (await access.view({"Authorization": "Bearer anna"})).status == 403
    assert await MetricAccess(api, None).view({}) == metric_access.NO_TOKEN
