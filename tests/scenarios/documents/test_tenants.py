"""Tenant objects under a running scheduler."""

import asyncio
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from scheduler.common import bad_input
from scheduler.controller.documents.kinds import tenants
from scheduler.controller.messages import tenant_messages
from scheduler.record import replays
from tests.support import live, mock_clusters, scenarios
from tests.testbed.fleet import nodes, presets

TENANTS = "tenants.muster.dev"
EXAMPLE = Path(__file__).parents[3] / "deploy/scheduler/examples/tenants.yaml"


async def create(cluster, **specs):
    for name, spec in specs.items():
        cluster.create(TENANTS, {"metadata": {"name": name}, "spec": {"namespaces": ["default"]} | spec})
    await asyncio.sleep(2)


async def submit(cluster, tenant, count, resource=""):
    for _ in range(count):
        cluster.submit(
            mock_clusters.Gang(f"{tenant}{len(cluster.made)}", "job", 2, 4, tenant=tenant, resource=resource)
        )
        await asyncio.sleep(2)
    await asyncio.sleep(10)


def running(cluster):
    bound = (
        gang for gang in cluster.gangs.values() if any(pod["spec"].get("nodeName") for pod in cluster.pods(gang.name))
    )
    return dict(Counter(gang.tenant for gang in bound))


def status(cluster, name):
    return cluster.store.get(TENANTS, "", name)["status"]


def condition(cluster, name, kind="Active"):
    return next(each for each in status(cluster, name)["conditions"] if each["type"] == kind)


def placement(cluster, gang):
    return next(each for each in cluster.of("gangplacements.muster.dev") if gang in each["metadata"]["name"])


def test_the_later_of_two_equal_borrowers_preempts_for_its_half(tmp_path, monkeypatch):
    async def play(cluster):
        await create(cluster, a={}, b={})
        await submit(cluster, "a", 4)
        await submit(cluster, "b", 3)
        await asyncio.sleep(60)
        assert running(cluster) == {"a": 4}
        await asyncio.sleep(120)
        assert running(cluster) == {"a": 2, "b": 2}
        figures = [status(cluster, "a")[name] for name in ("nominal", "used", "borrowed", "waiting", "share")]
        assert figures == [0, 16, 16, 2, 16]
        version = cluster.store.get(TENANTS, "", "a")["metadata"]["resourceVersion"]
        await asyncio.sleep(60)
        assert cluster.store.get(TENANTS, "", "a")["metadata"]["resourceVersion"] == version
        meters = cluster.home.scheduler.meters.registry
        assert meters.get_sample_value("muster_evictions_total", {"reason": "FairSharing"}) == 2
        assert meters.get_sample_value("muster_tenant_borrowed_gpus", {"tenant": "b"}) == 16

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4", fair_share_after_s=100.0)


@pytest.mark.regression
@pytest.mark.parametrize("priority", [0, 1000])
def test_gpus_that_come_back_are_kept_for_their_owner_across_a_restart(tmp_path, monkeypatch, priority):
    async def play(cluster):
        await create(cluster, owner={"quotas": [{"nominal": 16}]}, guest={})
        for name in ("first", "second", "third"):
            cluster.submit(mock_clusters.Gang(name, "job", 1, 8, tenant="guest"))
            await asyncio.sleep(2)
        cluster.submit(mock_clusters.Gang("train", "job", 2, 8, tenant="owner", priority=priority))
        await asyncio.sleep(5)
        cluster.end("first")
        await asyncio.sleep(60)
        assert "may start before it" not in scenarios.further(cluster, "job-train")
        assert "are reserved for Job default/train, which is waiting within the quota" in scenarios.message(
            cluster, "job-third"
        )
        await cluster.restart()
        await asyncio.sleep(60)
        assert scenarios.running(cluster) == {"second"}
        cluster.end("second")
        await asyncio.sleep(30)
        assert scenarios.running(cluster) == {"train"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2", preempt="never")


@pytest.mark.regression
def test_a_tenant_that_has_borrowed_nothing_is_not_told_that_it_has_borrowed_more(tmp_path, monkeypatch):
    async def play(cluster):
        half = {"quotas": [{"nominal": "50%"}]}
        await create(cluster, a={}, b={"parent": "department"}, department=half, owner=half)
        await submit(cluster, "owner", 2)
        await submit(cluster, "a", 1)
        await submit(cluster, "b", 1)
        await asyncio.sleep(20)
        causes = scenarios.further(cluster, placement(cluster, "a2")["metadata"]["name"])
        assert "that parent tenant has unused quota" in causes and "borrowed more" not in causes

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2", preempt="never")


def test_past_use_decides_after_a_restart_and_the_status_reports_it(tmp_path, monkeypatch):
    async def play(cluster):
        await create(cluster, a={"halfLife": "2m"}, b={"halfLife": "2m"}, owner={"quotas": [{"nominal": "100%"}]})
        await submit(cluster, "a", 1)
        await submit(cluster, "owner", 1)
        await asyncio.sleep(120)
        cluster.end("a0")
        await asyncio.sleep(65)
        await cluster.restart()
        await submit(cluster, "a", 1)
        await submit(cluster, "b", 1)
        await asyncio.sleep(20)
        assert "tenant a has recently borrowed more than tenant b" in scenarios.further(
            cluster, placement(cluster, "a2")["metadata"]["name"]
        )
        assert "borrowed more" not in scenarios.further(cluster, placement(cluster, "b3")["metadata"]["name"])
        assert status(cluster, "a")["pastUse"] > 1 and status(cluster, "b")["pastUse"] == 0
        cluster.end("owner1")
        await asyncio.sleep(10)
        assert "" not in scenarios.nodes_of(cluster, "b3") and set(scenarios.nodes_of(cluster, "a2")) == {""}
        assert replays.replay(tmp_path / "log").difference is None

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1", audit_folder=str(tmp_path / "log"), preempt="never")


def test_a_namespace_charges_only_tenants_that_list_it(tmp_path, monkeypatch):
    async def play(cluster):
        await create(
            cluster, rich={"namespaces": [], "quotas": [{"nominal": 16}]}, default={"quotas": [{"borrowingLimit": 0}]}
        )
        await submit(cluster, "rich", 1)
        await submit(cluster, "invented", 1)
        assert running(cluster) == {}
        assert "tenant default has no quota" in scenarios.further(
            cluster, placement(cluster, "rich0")["metadata"]["name"]
        )
        assert "no Tenant rich lists the namespace default" in str(placement(cluster, "rich0")["status"])
        cluster.patch(TENANTS, "rich", {"spec": {"namespaces": ["default"]}})
        await asyncio.sleep(10)
        assert running(cluster) == {"rich": 1} and status(cluster, "rich")["used"] == 8

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_the_first_tenant_ends_invented_names_and_stops_nobody(tmp_path, monkeypatch):
    async def play(cluster):
        await submit(cluster, "team", 1)
        loop, first = cluster.home.scheduler.loop, tenants.KIND.read_object("first", {})
        assert tenants.admit(loop, "first", first) == [tenant_messages.FIRST_TENANT]
        await create(cluster, first={})
        await submit(cluster, "team", 1)
        assert [holding.gang.tenant for holding in loop.machine.placed_gangs] == ["default", "default"]
        assert running(cluster) == {"team": 2} and set(cluster.made.values()) == {2}
        assert tenants.admit(loop, "second", tenants.KIND.read_object("second", {})) == []

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize("model", ["H100-SXM5-80GB", "NVIDIA-H100-80GB-HBM3"])
def test_one_quota_counts_a_model_from_device_plugins_and_from_claims(tmp_path, monkeypatch, model):
    async def play(cluster):
        plugged = presets.read("hgx-h100=2,dgx-a100=1@device-plugin")
        await live.furnish(cluster.home.api, nodes.bodies(replace(plugged, name="plugged")))
        await create(cluster, a={"quotas": [{"gpuModel": model, "nominal": 16, "borrowingLimit": 0}]})
        await submit(cluster, "a", 1)
        await submit(cluster, "a", 2, mock_clusters.GPU)
        assert scenarios.running(cluster) == {"a0", "a1"} and condition(cluster, "a")["reason"] == "Ready"
        assert status(cluster, "a")["gpuModels"] == [{"gpuModel": "H100-SXM5-80GB", "nominal": 16, "used": 16}]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1")


def test_the_example_and_its_mistakes(tmp_path, monkeypatch):
    async def play(cluster):
        for item in yaml.safe_load_all(EXAMPLE.read_text()):
            cluster.create(TENANTS, item)
        await asyncio.sleep(7)
        nominal = {name: status(cluster, name)["nominal"] for name in ("sciences", "biology", "physics", "products")}
        assert nominal == {"sciences": 16, "biology": 8, "physics": 0, "products": 16}
        assert {condition(cluster, name)["reason"] for name in nominal} == {"Ready"}

        cluster.patch(TENANTS, "sciences", {"spec": {"parent": "physics"}})
        cluster.patch(TENANTS, "physics", {"spec": {"namespaces": ["*"], "quotas": [{"nominal": 24}]}})
        await asyncio.sleep(7)
        assert "sciences -> physics -> sciences" in condition(cluster, "sciences", "Accepted")["message"]
        assert condition(cluster, "biology")["reason"] == "OverPromised" and status(cluster, "biology")["nominal"] == 4

        cluster.delete(TENANTS, "sciences")
        await submit(cluster, "physics", 1)
        assert (condition(cluster, "physics")["status"], running(cluster)) == ("False", {})
        await create(cluster, sciences={})
        await asyncio.sleep(10)
        assert running(cluster) == {"physics": 1}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


@pytest.mark.parametrize(
    ("spec", "field"),
    [
        ({"quotas": [{"nominal": -1}]}, "spec.quotas[0].nominal"),
        ({"quotas": [{"nominal": 1.5}]}, "spec.quotas[0].nominal"),
        ({"quotas": [{"lendingLimit": "120%"}]}, "spec.quotas[0].lendingLimit"),
        ({"quotas": [{"gpuModel": "L40S"}, {"gpuModel": "NVIDIA-L40S"}]}, "spec.quotas[1]"),
        ({"quotas": [{"borrow": 1}]}, "spec.quotas[0].borrow"),
        ({"weight": 0}, "spec.weight"),
        ({"halfLife": "7"}, "spec.halfLife"),
        ({"parent": "ours"}, "spec.parent"),
    ],
)
def test_a_wrong_field_is_named(spec, field):
    with pytest.raises(bad_input.BadInput) as refused:
        tenants.KIND.read_object("ours", spec)
    assert refused.value.field == field
