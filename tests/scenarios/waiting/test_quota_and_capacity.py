"""On the cluster of the guide for 16 nodes, messages do not mix up quota and capacity."""

import time
from dataclasses import replace
from unittest import mock

import pytest

from scheduler.common.apiserver import readable_namespaces, timestamps
from scheduler.controller.messages import audiences, eviction_messages
from scheduler.core.gang import effects
from scheduler.core.model import names
from scheduler.core.model.causes import Cause
from scheduler.endpoints.console import gang_capacity
from scheduler.endpoints.explain import explain_gangs, history
from scheduler.kubectl import views
from scheduler.programs.service.metrics import tenants
from tests.scenarios.preemption import team_sites
from tests.support import invariants, scenarios

pytestmark = [pytest.mark.slow, pytest.mark.regression]


def reads(teams, job, reason, *phrases):
    """Check that status, Event, metric, explain and console agree, and return the blockers."""
    cluster, loop = teams.cluster, teams.cluster.home.scheduler.loop
    message = scenarios.message(cluster, f"job-{job}")
    assert invariants.records(cluster)[f"job-{job}"][1] == reason and all(each in message for each in phrases), message
    assert (scenarios.last_event(cluster, job) or scenarios.last_event(cluster, job, "GangRejected")).startswith(reason)
    explainer = explain_gangs.Explain(loop, "test", history.History(), mock.Mock())
    answer = explainer.gang("default", "job", job)()
    assert answer.refusal.reason == reason
    samples = (each for family in tenants.families(loop.machine, loop.tracked.values(), 0) for each in family.samples)
    assert answer.refusal.permanent or {"reason": reason, "tenant": answer.gang.tenant} in [
        each.labels for each in samples
    ]
    clearing = gang_capacity.find_capacity(explainer, "default", "job", job)().clearing
    assert answer.blockers == [each.gang for each in (clearing.gangs if clearing else ())]
    return [each.removeprefix("default/job-") for each in answer.blockers]


def test_a_full_cluster():
    async def play(teams):
        await teams.usual_day()
        await teams.submit("finetune", "sweep")
        uses = "quota of 48 GPUs and is already using 48 (for Job default/pretrain)"
        assert len(reads(teams, "sweep", "InsufficientGPUs", "lacks 36 GPUs", "does not lend 7 of", uses)) == 1
        await teams.job("huge", "vision", 20)
        assert not reads(teams, "huge", "GangLargerThanCluster", "lacks 32 GPUs", "add nodes")
        await teams.job("second", "notebooks", 1)
        assert reads(teams, "second", "TenantQuotaExceeded", "is already using 1 of at most 8", "by 1 GPU") == [
            "notebook"
        ]

        await teams.submit("eval")
        await teams.job("small", "vision", 1, 4, annotations={names.EXPECTED_S: "soon"})
        assert "'soon' is not valid" in scenarios.last_event(teams.cluster, "small", "AnnotationNotRead")
        assert reads(teams, "small", "InsufficientGPUs", "raise the lendingLimit of notebooks") == ["eval"]
        # It would fit on the notebook's node, but what a notebook frees is not lent.
        await teams.job("node", "vision", 1, 8, team_sites.LOW)
        assert reads(teams, "node", "InsufficientGPUs") in (["eval"], ["pretrain"], ["finetune"])

    team_sites.run(play)


def test_jobs_that_more_quota_or_equal_nodes_would_not_help():
    async def play(teams):
        await teams.job("tight", "vision", 2, annotations={names.REQUIRED_LEVEL: "node"})
        assert "a node with more usable GPUs" in scenarios.message(teams.cluster, "job-tight")
        await teams.job("other", "speech", 14)
        await teams.job("elastic", "speech", 30, annotations={names.MIN_MEMBER: "1"})
        await teams.site.wait(70)
        assert teams.running("elastic") == [1]
        assert "lacks 232 GPUs" in scenarios.message(teams.cluster, "job-elastic")

    team_sites.run(play)


def test_a_job_that_lacks_only_unlent_gpus_asks_for_nodes_and_starts_once_they_are_lent():
    async def play(teams):
        await teams.job("all", "vision", 2)
        reads(teams, "all", "GangLargerThanCluster", "raise the lendingLimit of notebooks")
        await teams.site.wait(60)
        reasons = {each.get("reason") for pod in teams.cluster.pods() for each in pod["status"]["conditions"]}
        assert "Unschedulable" in reasons
        teams.cluster.delete("tenants.muster.dev", "notebooks")
        await teams.site.wait(20)
        assert teams.running("all") == [2]

    team_sites.run(play, nodes=2)


def test_a_job_behind_the_reservation_of_its_own_team_is_not_told_that_others_go_first():
    async def play(teams):
        await teams.job("running", "a", 2)
        await teams.job("large", "a", 2, annotations={names.EXPECTED_S: "1"})
        await teams.site.wait(60)
        await teams.job("theirs", "b", 1)
        await teams.job("small", "a", 1)
        await teams.site.wait(70)
        told = scenarios.message(teams.cluster, "job-small") + scenarios.further(teams.cluster, "job-small")
        assert "default/large" in told and "borrowed more" not in told

    team_sites.run(play, nodes=3, a=0, b=0)


def test_hidden_blockers_are_counted():
    assert not views._blockers([])
    assert views._blockers(["ml/job-a", *[readable_namespaces.ANOTHER] * 2]).startswith("ml/job-a, and 2 running gangs")


@pytest.mark.parametrize("is_booked", [True, False])
def test_an_owner_learns_which_nodes_are_out_of_service(is_booked):
    async def play(teams):
        await teams.usual_day()
        await teams.job("loan", "vision", 3)
        if is_booked:
            spec = {"start": timestamps.timestamp(time.time()), "duration": "4h", "maintenance": True}
            spec["domains"] = sorted(teams.site.idle_nodes())[2:]
            teams.cluster.create("reservations.muster.dev", {"metadata": {"name": "pdu"}, "spec": spec})
        else:
            teams.leave_idle(2)
        await teams.site.wait(4)
        await teams.submit("finetune")
        reads(teams, "finetune", "InsufficientGPUs", "for maintenance until" if is_booked else "kubectl uncordon")

    team_sites.run(play)


def test_without_preemption_a_team_learns_what_stands_between_it_and_its_quota():
    async def play(teams):
        await teams.usual_day()
        await teams.submit("ablation", "check", "finetune")
        why = "it needs 48, while tenant speech has a quota of 48 GPUs and is already using 1 (for Job default/check)"
        assert reads(teams, "finetune", "InsufficientGPUs", why) == ["ablation"]
        await teams.job("within", "speech", 5)
        reads(teams, "within", "InsufficientGPUs", "tenant vision has borrowed", "--preempt execute")

    team_sites.run(play, preempt="never")


def test_a_gang_that_never_preempts_is_told_why_it_does_not_get_its_quota():
    async def play(teams):
        await teams.job("loan", "vision", 1)
        await teams.task("polite", "speech", preemptionPolicy="Never")
        assert not await teams.lost()
        message = teams.reason("polite")
        assert "cannot reclaim its tenant's quota" in message and "it has preemptionPolicy: Never" in message, message
        assert "use a PriorityClass that may preempt" in message, message

    team_sites.run(play, nodes=1, speech=8, vision=0)


def test_an_eviction_names_the_workload_but_not_that_of_another_team():
    async def play(teams):
        await teams.job("loan", "vision", 1)
        await teams.job("owner", "speech", 1)
        first, second = scenarios.last_event(teams.cluster, "loan", "GangEvicted").split(". ")
        assert first.startswith(
            "Job default/loan is being evicted for Job default/owner, because tenant vision has borrowed GPUs "
            "beyond its quota, and tenant speech needs them back"
        )
        assert second.endswith("queued again.")

        loan, owner = (teams.cluster.home.scheduler.loop.tracked[f"default/job-{name}"] for name in ("loan", "owner"))
        elsewhere = replace(owner.workload, identity=replace(owner.workload.identity, namespace="speech"))
        lookup, by = {"speech/job-owner": elsewhere}.get, effects.Claimant("speech/job-owner", "speech")
        for reason in effects.Eviction:
            facts = eviction_messages.EvictionFacts(loan, reason, by=by, lookup=lookup)
            for text in (eviction_messages.of_gang(facts), eviction_messages.of_notice(facts, 60)):
                assert text.startswith("Job default/loan ") and text.count(". ") == 1 and "speech" not in text
        behind = audiences.Audience("default", ("vision",), lookup).cause(Cause.from_facts("Behind", gang=by.gang))
        assert behind.get_fact("gang") == "a workload of another tenant"

    team_sites.run(play, nodes=1, vision=0, speech=8)
