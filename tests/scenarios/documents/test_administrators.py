"""What users and administrators see when quotas, time limits and reservations are enforced."""

import asyncio
import json
import random
import time
from unittest import mock

import pytest

from scheduler.common.apiserver import timestamps
from scheduler.common.http import admission_review
from scheduler.controller.documents.kinds import scoring
from scheduler.controller.messages import tenant_messages
from scheduler.controller.writer import failed_jobs
from scheduler.core.model import names
from scheduler.endpoints.console import gang_capacity
from scheduler.endpoints.explain import explain_fleet, explain_gangs, history
from scheduler.record import journals, ledger, logs
from tests.support import live, scenarios
from tests.support.mock_clusters import GPU, Gang

pytestmark = pytest.mark.regression


async def tenants(cluster, **specs):
    for name, spec in specs.items():
        cluster.create("tenants.muster.dev", {"metadata": {"name": name}, "spec": {"namespaces": ["default"]} | spec})
    await asyncio.sleep(2)


def nominal(gpus, **limits):
    return {"quotas": [{"nominal": gpus, **limits}]}


def failure(cluster, job):
    conditions = (cluster.store.get("jobs.batch", "default", job).get("status") or {}).get("conditions", ())
    return [(each["type"], each["reason"]) for each in conditions]


@pytest.mark.parametrize(("soft", "preempt"), [("5s", "offer"), ("0s", "execute")])
def test_a_borrower_with_every_protection_is_evicted_and_told_for_whom(tmp_path, monkeypatch, soft, preempt):
    def protected(*args, make=live.pod, **fields):
        pod = make(*args, **fields)
        pod["metadata"]["annotations"] |= {"volcano.sh/cooldown-time": "1000h", names.PREEMPTIBLE: "false"}
        pod["spec"]["terminationGracePeriodSeconds"] = 10**6
        return pod

    async def play(cluster):
        await tenants(cluster, owner=nominal(8), guest=nominal(8) | {"softTimeLimit": soft})
        cluster.submit(Gang("stays", "job", 2, 8, tenant="guest", priority=1000))
        await asyncio.sleep(20)
        cluster.submit(Gang("train", "job", 1, 8, tenant="owner"))
        await asyncio.sleep(1.5)
        assert [pod["metadata"].get("deletionGracePeriodSeconds") for pod in cluster.pods("stays")] == [600, 600]
        await asyncio.sleep(30)
        assert scenarios.running(cluster) == {"train"}
        assert "evicted for Job default/train" in scenarios.last_event(cluster, "stays", "GangEvicted")

    monkeypatch.setattr(live, "pod", protected)
    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2", preempt=preempt)


@pytest.mark.parametrize("seed", range(2))
def test_each_job_fails_at_its_own_limit_and_no_other(tmp_path, monkeypatch, seed):
    async def play(cluster):
        rng, minutes = random.Random(seed), {"a": 2, "b": 3, "c": 1000}
        await tenants(
            cluster, org={"timeLimit": "2m"}, a={"parent": "org"}, b={"parent": "org", "timeLimit": "3m"}, c={}
        )
        limits = {}
        for name in "uvwxyz":
            team, own = rng.choice("abc"), rng.choice([1, 999, 999])
            cluster.submit(Gang(name, "job", rng.randint(1, 2), 1, rng.randrange(3), team))
            notes = {names.TIME_LIMIT: f"{own}m", names.PREEMPTIBLE: rng.choice(["true", "false"])}
            cluster.patch("jobs.batch", name, {"metadata": {"annotations": notes}})
            limits[name] = min(own, minutes[team])
        await asyncio.sleep(20)
        await cluster.restart()
        for minute in (1, 2, 3):
            await asyncio.sleep(60)
            assert scenarios.running(cluster) == {name for name, limit in limits.items() if limit > minute}
            for name, limit in limits.items():
                assert failure(cluster, name) == [("FailureTarget", "TimeLimitExceeded")] * (limit <= minute)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_the_next_leader_fails_a_job_that_was_only_evicted(tmp_path, monkeypatch):
    async def play(cluster):
        with mock.patch.object(failed_jobs, "of", return_value=[]):
            cluster.submit(Gang("train", "job", 2, 4))
            await asyncio.sleep(100)
        await cluster.restart()
        await asyncio.sleep(30)
        assert failure(cluster, "train") == [("FailureTarget", "TimeLimitExceeded")]

    scenarios.run(tmp_path, monkeypatch, play, time_limit="1m")


def test_without_quotas_a_preempted_pod_gets_its_whole_grace_period(tmp_path, monkeypatch):
    def slow(*args, make=live.pod, **fields):
        pod = make(*args, **fields)
        pod["spec"]["terminationGracePeriodSeconds"] = 3600
        return pod

    async def play(cluster):
        cluster.submit(Gang("low", "job", 2, 8, tenant="guest"))
        await asyncio.sleep(20)
        cluster.submit(Gang("train", "job", 1, 8, tenant="owner", priority=1000))
        await asyncio.sleep(1.5)
        assert [pod["metadata"].get("deletionGracePeriodSeconds") for pod in cluster.pods("low")] == [3600, 3600]

    monkeypatch.setattr(live, "pod", slow)
    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_the_log_of_a_leader_that_adopts_pods_on_one_plugin_node_passes_the_audit(tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(Gang("pair", "job", 2, 2, resource=GPU))
        cluster.submit(Gang("single", "job", 1, 2, resource=GPU))
        await asyncio.sleep(10)
        await cluster.restart()
        cluster.submit(Gang("later", "job", 1, 2, resource=GPU))
        await asyncio.sleep(10)
        assert scenarios.running(cluster) == {"pair", "single", "later"}

    folder = tmp_path / "log"
    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1@device-plugin", audit_folder=str(folder))
    opened = [logs.open_log(folder, term) for term in journals.terms(folder)]
    assert not [each for log in opened for each in ledger.check(log)]
    entries = list(opened[-1].entries())
    given = (each for entry in entries for each in (entry.event, *entry.decisions))
    assert sorted(gpu for each in given for grant in getattr(each, "grants", ()) for gpu in grant.gpus) == [*range(8)]
    monkeypatch.setattr(
        ledger, "_device_uses_of_grant", lambda *given, uses=ledger._device_uses_of_grant: 2 * uses(*given)
    )
    assert "more than the 8 GPUs" in next(ledger.check(opened[-1])).detail


def test_statuses_and_tools_leave_out_no_cause(tmp_path, monkeypatch):
    async def play(cluster):
        own = nominal(8, borrowingLimit=0) | {"minRuntime": "1h", "parent": "org"}
        await tenants(cluster, org={}, default=own, guest=nominal(8) | {"namespaces": []})
        window = {"start": timestamps.timestamp(time.time()), "duration": "1h", "domains": scenarios.nodes(cluster)[1:]}
        cluster.create("reservations.muster.dev", {"metadata": {"name": "pdu"}, "spec": window | {"maintenance": True}})
        await asyncio.sleep(2)
        cluster.submit(Gang("background", "job", 1, 8))
        await asyncio.sleep(5)
        for gang in (Gang("urgent", "job", 1, 8, 10), Gang("labelled", "job", 1, 8), Gang("huge", "job", 2, 8)):
            cluster.submit(gang)
        cluster.patch("jobs.batch", "labelled", {"metadata": {"labels": {names.TENANT: "guest"}}})
        await asyncio.sleep(20)
        assert "minimum runtime: Job default/background" in scenarios.message(cluster, "job-urgent")
        assert "8 of at most 8 GPUs" in scenarios.message(cluster, "job-urgent")
        assert "Reservation pdu" in scenarios.further(cluster, "job-urgent")
        assert "no Tenant guest lists the namespace" in scenarios.message(cluster, "job-labelled")

        loop = cluster.home.scheduler.loop
        explainer = explain_gangs.Explain(loop, "test", history.History(), mock.Mock())
        top = explain_fleet.top(explainer, 5)
        for counts in (top.devices, top.nodes[1], explain_fleet.topology(explainer, "", 1).domains[0]):
            assert (counts.free, counts.in_maintenance) == (0, 8)
        assert {each.tenant: each.gpu_milli for each in top.tenants} == {"default": 8000, "org": 8000}
        for job, words in (("huge", "waiting does not help"), ("labelled", "without: default/job-background")):
            assert words in gang_capacity.find_capacity(explainer, "default", "job", job)().text
        policy = scoring.KIND.read_object("p", {"appliesTo": {"tenants": ["guest", "geust"]}})
        assert scoring.admit(loop, "p", policy) == ["there is no Tenant geust; check spec.appliesTo.tenants"]
        stated = {"crossingPercent": {"rack": 5, "rakc": 5}, "gpuSpeeds": {"H100": 2, "H1000": 1}}
        policy = scoring.KIND.read_object("p", {"appliesTo": {"cluster": True}, "runTime": stated})
        level, model = scoring.admit(loop, "p", policy)
        assert "level rakc;" in level and "model H1000; the models are H100-SXM5-80GB" in model

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_long_warning_arrives_whole():
    response = json.loads(admission_review.allowed("1", warnings=[tenant_messages.FIRST_TENANT]))["response"]
    assert " ".join(response["warnings"]) == tenant_messages.FIRST_TENANT
