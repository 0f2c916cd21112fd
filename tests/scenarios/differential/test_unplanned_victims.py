"""A gated pod preempts the unplanned pods that it would preempt without Muster, or its status names them."""

import pytest

from scheduler.core.model import names
from tests.scenarios.differential import false_signals, node_pools, sites
from tests.scenarios.differential.node_pools import name_of
from tests.support import disruption_budgets, operator_manifests

pytestmark = [pytest.mark.slow, pytest.mark.regression]


def fill(site: sites.Site, gpus: int = 8, **labels: str) -> None:
    """Bind a health check to each node."""
    for node in map(name_of, site.cluster.of("nodes")):
        metadata = {"name": f"check-{node}", "labels": {"gang": "check", "app": "check"} | labels}
        site.cluster.create(
            "pods", operator_manifests.template(gpus, nodeName=node, priority=-1) | {"metadata": metadata}
        )


def checks(site: sites.Site) -> int:
    return sum("deletionTimestamp" not in pod["metadata"] for pod in site.cluster.pods("check"))


def status(site: sites.Site) -> str:
    return " ".join(each["message"] for each in site.cluster.of("events"))


@pytest.mark.parametrize("trouble", ["false signal", "missing node", "new leader"])
@pytest.mark.parametrize("kind", ["job", pytest.param("service", marks=pytest.mark.long)])
def test_as_many_pods_start_and_are_preempted_as_without_muster(monkeypatch, kind, trouble):
    async def play(site: sites.Site) -> tuple[int, int, int]:
        fill(site)
        await site.wait(4)
        made = await (site.train if kind == "job" else site.serve)("urgent", 2, 8, priority=1000)
        running, first = made.running if kind == "job" else made.ready, set(map(name_of, site.cluster.pods("urgent")))
        assert checks(site) == 2 and not running()
        if trouble == "new leader":
            await site.cluster.restart()
        await site.wait(20)
        if trouble == "missing node":
            lost = running()[0]
            site.cluster.remove(lost["spec"]["nodeName"])
            site.cluster.delete("pods", name_of(lost), 0)
            await site.wait(150)
        return len(running()), checks(site), len(first.intersection(map(name_of, running())))

    false_signals.add(monkeypatch, lambda _: trouble == "false signal", lambda _: trouble == "false signal")
    without, managed = (sites.run(play, "aaaa", managed) for managed in (False, True))
    assert managed == without == ((2, 1, 1) if trouble == "missing node" else (2, 2, 2))


def test_a_sweep_that_has_started_on_free_gpus_grows_as_far_as_it_can():
    async def play(site: sites.Site) -> None:
        fill(site)
        site.cluster.delete("pods", "check-a0", 0)
        job = await site.train("urgent", 4, 8, priority=1000, completions=99)
        await site.wait(60)
        assert len(job.running()) == 3 and not job.jobs[0].has_lost_pods

    sites.run(play, "aaa")


@pytest.mark.parametrize(
    ("preempt", "spec", "words"),
    [
        ("offer", {}, "--preempt execute"),
        ("execute", {"preemptionPolicy": "Never"}, "preemptionPolicy"),
        ("execute", {"schedulerName": names.SCHEDULER}, "without schedulerName"),
    ],
)
def test_the_message_names_the_pods_that_stay(preempt, spec, words):
    async def play(site: sites.Site) -> None:
        fill(site)
        await site.serve("urgent", 1, priority=1000, spec=spec)
        await site.wait(10)
        assert checks(site) == 1 and "hold the devices: default/check-a0" in status(site) and words in status(site)

    sites.run(play, "a", preempt=preempt, bind_pods=True)


@pytest.mark.parametrize(("ours", "theirs", "left"), [(8, 16, 2), (8, 8, 1), (4, 8, 2)])
def test_only_what_another_tenant_borrows_is_preempted_and_only_within_quota(ours, theirs, left):
    async def play(site: sites.Site) -> None:
        site.quota(ours)
        other = {"metadata": {"name": "other"}, "spec": {"quotas": [{"nominal": theirs}], "namespaces": ["default"]}}
        site.cluster.create("tenants.muster.dev", other)
        fill(site, **{names.TENANT: "other"})
        await site.wait(4)
        service = await site.serve("urgent", 2, 8, priority=1000, labels={names.TENANT: "default"})
        await site.cluster.restart()
        await site.wait(20)
        assert (checks(site), len(service.ready())) == (left, 2 - left)
        assert theirs < 16 or "count against another tenant" in status(site)

    sites.run(play, "aa")


def test_a_budget_that_would_turn_kube_scheduler_on_a_planned_pod_keeps_the_gang_gated():
    async def play(site: sites.Site) -> None:
        await site.cluster.home.api.create(
            "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", disruption_budgets.DEFINITION
        )
        await site.cluster.restart()
        fill(site, 4)
        firm = await site.train("firm", 1, 4, annotations={names.PREEMPTIBLE: "false"})
        site.cluster.create(disruption_budgets.BUDGETS, disruption_budgets.budget("check", 0))
        service = await site.serve("urgent", 1, 4, priority=1000)
        await site.wait(10)
        assert checks(site) == 1 and "might preempt other pods" in status(site)
        site.cluster.delete(disruption_budgets.BUDGETS, "check")
        await site.wait(24)
        assert service.ready() and firm.running()

    sites.run(play, "a")


def test_kube_scheduler_gets_the_pod_only_once_the_planned_victim_is_gone():
    async def play(site: sites.Site) -> None:
        fill(site, 4)
        low = await site.train("low", 1, 4)
        service = await site.serve("urgent", 1, 8, priority=1000)
        assert checks(site) == 1 and not low.running()
        await site.wait(30)
        assert list(map(name_of, service.ready())) == ["urgent-r1-00001"]

    sites.run(play, "a")


def test_a_scheduler_that_does_not_preempt_costs_one_pod_for_the_node(monkeypatch):
    async def play(site: sites.Site) -> None:
        fill(site)
        service = await site.serve("urgent", 1, 8, priority=1000)
        await site.wait(120)
        assert checks(site) == 1 and list(map(name_of, service.active())) == ["urgent-r1-00002"]

    monkeypatch.setattr(node_pools, "_preempt", lambda *_: "")
    sites.run(play, "a")


def test_the_message_names_the_pods_that_fill_the_tenants_own_quota():
    async def play(site: sites.Site) -> None:
        site.quota(8)
        fill(site)
        service = await site.serve("urgent", 1, 8, priority=1000)
        await site.wait(4)
        assert "hold the quota: default/check-a0" in status(site)
        site.cluster.delete("pods", "check-a0", 0)
        await site.wait(10)
        assert service.ready()

    sites.run(play, "a")
