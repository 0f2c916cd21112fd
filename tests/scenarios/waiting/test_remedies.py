"""A message has the deciding cause and a remedy. After that remedy, the gang starts or reports its next cause."""

import asyncio
import io
import re
import time
from unittest import mock

import msgspec
import pytest

from scheduler.common.apiserver import timestamps
from scheduler.core.model import names
from scheduler.endpoints.console import overviews
from scheduler.endpoints.explain import explain_fleet, explain_gangs, history
from scheduler.kubectl import health_checks, tables, views
from scheduler.programs.service.loop import gpu_readings
from tests.scenarios.device_plugin.plugin_clusters import fleet, gang
from tests.support import live, mock_clusters, scenarios

N0, N1 = "sim-b00-r00-n00", "sim-b00-r00-n01"
TAINT = {"key": "team", "value": "db", "effect": "NoSchedule"}
TENANTS, RESERVATIONS = "tenants.muster.dev", "reservations.muster.dev"


@pytest.fixture
def run(tmp_path, monkeypatch):
    return lambda play, **settings: scenarios.run(tmp_path, monkeypatch, play, fleet(2), **settings)


async def submit(cluster, name, *args, **fields):
    await asyncio.sleep(2)
    cluster.submit(gang(name, "job", *args, **fields))
    await asyncio.sleep(3)


async def reads(cluster, cause, remedy, job="train"):
    await asyncio.sleep(15)
    message = scenarios.message(cluster, f"job-{job}")
    assert f"Job default/{job}" in message and re.search(f"{re.escape(cause)}.*{re.escape(remedy)}", message), message
    assert len(message) <= 240 and job not in scenarios.running(cluster), message


async def starts(cluster, job="train"):
    await asyncio.sleep(15)
    assert job in scenarios.running(cluster)


def book(cluster, node, duration):
    spec = {"start": timestamps.timestamp(time.time()), "duration": duration, "domains": [node], "maintenance": True}
    cluster.create(RESERVATIONS, {"metadata": {"name": "pdu"}, "spec": spec})


def explainer(cluster):
    return explain_gangs.Explain(cluster.home.scheduler.loop, "test", history.History(), mock.Mock())


def printed(view, answer):
    view(tables.Paper(out := io.StringIO(), rich=False), msgspec.to_builtins(answer))
    return [" ".join(line.split()) for line in out.getvalue().splitlines()]


def test_each_remedy_leads_to_the_next_cause(run):
    async def play(cluster):
        quota = {"namespaces": ["default"], "quotas": [{"nominal": 16, "borrowingLimit": 0}]}
        cluster.create(TENANTS, {"metadata": {"name": "default"}, "spec": quota})
        await submit(cluster, "first", 1, 4)
        await submit(cluster, "train", 2)
        await reads(cluster, "is already using 4 of at most 16 GPUs", "wait for Job default/first to end")
        cluster.taint(N0, mock_clusters.CORDONED, True)
        cluster.taint(N1, TAINT, True)
        cluster.patch(TENANTS, "default", {"spec": {"quotas": [{"nominal": 24}]}})
        await reads(
            cluster, f"node {N0} is cordoned", f"kubectl uncordon {N0} (kubectl muster explain shows 1 more cause)"
        )
        lines = printed(views.gang, explainer(cluster).gang("default", "gang", "train")())
        assert f"- node {N1} has taint team=db:NoSchedule; add a toleration, or remove the taint" in lines
        cluster.taint(N0, mock_clusters.CORDONED, False)
        await reads(cluster, "team=db:NoSchedule", "remove the taint")
        assert "remove the taint" in scenarios.last_event(cluster, "train")
        cluster.taint(N1, TAINT, False)
        await reads(cluster, "lacks 4 GPUs", "wait for running workloads to end")
        cluster.end("first")
        await starts(cluster)

    run(play)


@pytest.mark.parametrize(
    ("asked", "cause", "remedy", "corrected"),
    [
        ({"size": 1, "gpus": 4}, "no node has more than 3 free", "use smaller pods", {"size": 2, "gpus": 2}),
        ({"size": 20, "gpus": 1}, "even when empty", f"set {names.MIN_MEMBER}", {"size": 20, "gpus": 1, "least": 2}),
        (
            {"size": 1, "gpus": 1, "node": "typo"},
            "hostname=typo",
            "correct its nodeSelector",
            {"size": 1, "gpus": 1, "node": N0},
        ),
        (
            {"size": 2, "gpus": 2, "level": "node"},
            "no node can hold",
            "instead of a required level",
            {"size": 2, "gpus": 2},
        ),
    ],
)
def test_a_corrected_job_starts(run, asked, cause, remedy, corrected):
    async def play(cluster):
        await submit(cluster, "first", 2, 5)
        await submit(cluster, "train", **asked)
        await reads(cluster, cause, remedy)
        cluster.end("train")
        await submit(cluster, "corrected", **corrected)
        await starts(cluster, "corrected")

    run(play)


@pytest.mark.parametrize(("queue", "cause"), [("fifo", "behind"), ("quick", "nodes are reserved for")])
def test_a_higher_priority_passes_the_gang_ahead(run, queue, cause):
    async def play(cluster):
        await submit(cluster, "first", 1)
        await submit(cluster, "large", 2)
        await asyncio.sleep(65)
        await submit(cluster, "train", 1)
        await reads(cluster, f"{cause} Job default/large", "kubectl muster priority")
        [free] = explain_fleet.top(explainer(cluster), 0).free_gpus
        assert free.gpus == 8 and "for Job default/large" in free.text and (queue == "fifo" or free.until)
        await submit(cluster, "urgent", 1, priority=10)
        await starts(cluster, "urgent")

    run(play, queue=queue, patience_s=5.0, preempt="never")


def test_a_reservation_decides_only_for_a_gang_that_needs_its_nodes(run):
    async def play(cluster):
        await submit(cluster, "first", 1, node=N0)
        book(cluster, N1, "1m")
        await submit(cluster, "train", 1)
        await submit(cluster, "tied", 1, node=N0)
        await reads(cluster, "Reservation pdu holds 1 node for maintenance until", "wait until then")
        await reads(cluster, "lacks 8 GPUs", "wait for running workloads", "tied")
        end = cluster.of(RESERVATIONS)[0]["status"]["end"]
        lines = printed(views.top, explain_fleet.top(explainer(cluster), 0))
        assert f"8 Reserved reserved for maintenance by Reservation pdu until {end}" in lines
        await asyncio.sleep(20)
        await starts(cluster)

    run(play)


def test_an_excluded_node_shows_everywhere_until_its_signal_is_overruled(run):
    async def play(cluster):
        cluster.patch("nodes", N0, {"metadata": {"labels": {"pool": "svc"}}})
        conditions = [{"type": "Ready", "status": "True"}, {"type": "ReadonlyFilesystem", "status": "True"}]
        cluster.patch("nodes", N0, {"status": {"conditions": conditions}}, "status")
        await asyncio.sleep(5)
        owner = cluster.controller("apps/v1", "ReplicaSet", "chat-d5b4")
        for number in range(3):
            pod = live.on_plugin(live.pod(f"chat-{number}"), 2)
            pod["metadata"] |= {"labels": {"gang": "chat", "pod-template-hash": "d5b4"}, "ownerReferences": [owner]}
            cluster.create("pods", pod | {"spec": pod["spec"] | {"nodeSelector": {"pool": "svc"}}})
        await asyncio.sleep(15)
        remedy = f"repair it, or run kubectl annotate node {N0} --overwrite {names.IGNORE_SIGNALS}=ReadonlyFilesystem"
        message = (
            f"NodesClosed: a replica of Deployment default/chat is waiting: node {N0}, the only one with pool=svc, "
            f"has the health signal condition:ReadonlyFilesystem=True; {remedy}"
        )
        assert scenarios.last_event(cluster, "chat-0") == message
        assert explainer(cluster).gang("default", "gang", "chat")().gang.why == message

        overview = overviews.overview(explainer(cluster), 10)
        assert [line.workload for line in overview.waiting] == ["Deployment default/chat"]
        assert [overview.total_waiting] == list(overview.replicas.values()) == [3]
        assert [(each.cause, each.gpus) for each in overview.free_gpus] == [("Excluded", 8), ("Unwanted", 8)]

        cluster.home.scheduler.loop.gpu_metrics = gpu_readings.GpuMetrics("no answer")
        ask = mock.AsyncMock(return_value=msgspec.to_builtins(explain_fleet.top(explainer(cluster), 0)))
        findings = [each async for each in health_checks._fleet(health_checks.Examined(mock.Mock(), "", ask))]
        node, prometheus = (each for each in findings if each.verdict == "warn")
        assert N0 in node.observation and node.remedy == remedy and "no answer" in prometheus.observation
        sample = cluster.home.scheduler.meters.registry.get_sample_value
        assert sample("muster_excluded_nodes", {"reason": "Unhealthy"}) == sample("muster_prometheus_failing") == 1

        cluster.patch("nodes", N0, {"metadata": {"annotations": {names.IGNORE_SIGNALS: "ReadonlyFilesystem"}}})
        await starts(cluster, "chat")
        assert sample("muster_excluded_nodes", {"reason": "Unhealthy"}) == 0

    run(play, health_signals="strict")


def test_the_excluded_node_that_would_start_the_gang_decides(run):
    async def play(cluster):
        await submit(cluster, "first", 1, 4, node=N0)
        cluster.taint(N0, mock_clusters.CORDONED, True)
        cluster.ready(N1, False)
        await submit(cluster, "train", 1)
        await reads(cluster, f"node {N1} is not ready", "repair")
        cluster.ready(N1, True)
        await starts(cluster)

    run(play)


def test_a_lending_limit_decides_only_if_it_withholds_enough(run):
    async def play(cluster):
        cluster.create(
            TENANTS, {"metadata": {"name": "other"}, "spec": {"quotas": [{"nominal": 4, "lendingLimit": 0}]}}
        )
        await submit(cluster, "elastic", 4, 4, least=1)
        await asyncio.sleep(15)
        assert [(each.cause, each.gpus) for each in explain_fleet.top(explainer(cluster), 0).free_gpus] == [
            ("Quota", 4)
        ]
        await submit(cluster, "train", 1)
        await reads(cluster, "another tenant does not lend 4 of the free GPUs", "wait for running workloads")

    run(play)


def test_top_gives_the_remedy_of_the_gang_from_which_a_lending_limit_withholds_gpus(run):
    async def play(cluster):
        cluster.create(
            TENANTS, {"metadata": {"name": "other"}, "spec": {"quotas": [{"nominal": 4, "lendingLimit": 0}]}}
        )
        await submit(cluster, "train", 4, 4)
        await asyncio.sleep(15)
        line = explainer(cluster).gang("default", "gang", "train")().gang
        [text] = [each.text for each in explain_fleet.top(explainer(cluster), 0).free_gpus if each.cause == "Quota"]
        assert "lendingLimit" in text and "borrowingLimit" not in text, text
        assert line.cause in text and line.remedy in text

    run(play)


@pytest.mark.regression
def test_more_quota_is_no_remedy_while_gpus_are_lacking_too(run):
    async def play(cluster):
        quota = {"namespaces": ["default"], "quotas": [{"nominal": 16, "borrowingLimit": 0}]}
        cluster.create(TENANTS, {"metadata": {"name": "default"}, "spec": quota})
        await submit(cluster, "first", 1, 4)
        await submit(cluster, "train", 2)
        await reads(cluster, "at most 16 GPUs", "wait for Job default/first to end (kubectl muster explain shows")
        assert (
            "12 TooFew not enough to start Job default/train, which needs at least 16 free GPUs; "
            "Job default/train also lacks quota"
        ) in printed(views.top, explain_fleet.top(explainer(cluster), 0))

    run(play)


@pytest.mark.regression
@pytest.mark.parametrize(
    ("has_quota", "is_cordoned", "remedy"),
    [
        (False, False, "are not expected to end (Deployment default/chat), or use smaller pods"),
        (False, True, f"kubectl uncordon {N1}"),
        (True, False, "stop or move these"),
    ],
)
def test_no_remedy_advises_waiting_for_a_service(run, has_quota, is_cordoned, remedy):
    async def play(cluster):
        for name, nominal in (("default", 14 * has_quota), ("serving", 2)):
            spec = {"namespaces": ["default"], "quotas": [{"nominal": nominal}]}
            cluster.create(TENANTS, {"metadata": {"name": name}, "spec": spec})
        pod = live.on_plugin(live.pod("chat-0"), 2)
        pod["metadata"] |= {
            "labels": {"gang": "chat", "pod-template-hash": "d5b4", names.TENANT: "serving"},
            "ownerReferences": [cluster.controller("apps/v1", "ReplicaSet", "chat-d5b4")],
        }
        await asyncio.sleep(2)
        cluster.create("pods", pod | {"spec": pod["spec"] | {"nodeSelector": {"kubernetes.io/hostname": N0}}})
        await starts(cluster, "chat")
        cluster.taint(N1, mock_clusters.CORDONED, is_cordoned)
        await submit(cluster, "train", *((1, 8) if is_cordoned else (2, 7)))
        await asyncio.sleep(15)
        said = f"{scenarios.message(cluster, 'job-train')} {scenarios.further(cluster, 'job-train')}"
        assert remedy in said and not re.search(r"\bwait\b", said), said
        assert is_cordoned or "each pod needs 7 GPUs on one node" in scenarios.message(cluster, "job-train"), said

    run(play)


def test_the_advice_to_stop_a_service_does_not_name_that_of_another_namespace(run):
    async def play(cluster):
        cluster.create("namespaces", {"metadata": {"name": "rival"}})
        cluster.within("rival").create("serviceaccounts", {"metadata": {"name": "default"}})
        rival, pod = cluster.within("rival"), live.on_plugin(live.pod("chat-0"), 2)
        pod["metadata"] |= {
            "labels": {"gang": "chat", "pod-template-hash": "d5b4"},
            "ownerReferences": [rival.controller("apps/v1", "ReplicaSet", "chat-d5b4")],
        }
        rival.create("pods", pod)
        await asyncio.sleep(15)
        await submit(cluster, "train", 2, 7)
        await asyncio.sleep(15)
        said = f"{scenarios.message(cluster, 'job-train')} {scenarios.further(cluster, 'job-train')}"
        assert "not expected to end (workloads of another" in said and not re.search("chat|rival", said), said

    run(play)
