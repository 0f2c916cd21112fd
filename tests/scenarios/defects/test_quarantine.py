"""What is set aside after an exception, what it keeps, and when it is tried again."""

import asyncio

import pytest
import structlog

from scheduler.controller.lifecycle import reconcile
from scheduler.controller.lifecycle.views import gang_views
from scheduler.core.gang import decision_machine, events
from scheduler.endpoints.explain import explain_gangs
from scheduler.inputs.cluster import caches, quarantines
from scheduler.inputs.cluster.machines import decoders
from scheduler.inputs.objects import pod_resources
from scheduler.programs.service import app, config
from scheduler.programs.service.loop import control_loop
from scheduler.record import journals, replays
from tests.scenarios.defects import sites
from tests.support import mock_clusters, scenarios

pytestmark = pytest.mark.slow


def inject(monkeypatch, owner, name, when):
    function = getattr(owner, name)

    def fail(*arguments, **named):
        if when(*arguments):
            raise OverflowError("injected")
        return function(*arguments, **named)

    monkeypatch.setattr(owner, name, fail)


def label(cluster, storage, name, value):
    cluster.patch(storage, name, {"metadata": {"labels": {"odd": value}}})


def has_odd_pod(_, workload, __):
    return any("odd" in member.pod.labels for member in workload.members)


@pytest.mark.regression
def test_a_gang_keeps_gpus_and_quota_and_is_tried_again_when_it_changes(tmp_path, monkeypatch):
    async def play(cluster):
        sites.tenant(cluster, "default", quotas=[{"nominal": 8, "borrowingLimit": 0}])
        await sites.submit(cluster, "bad")
        before = sites.devices(cluster, "bad")
        label(cluster, "pods", min(before), "yes")
        await asyncio.sleep(1)
        await sites.submit(cluster, "urgent", priority=9, wait_s=70)
        assert sites.devices(cluster, "bad") == before and scenarios.running(cluster) == {"bad"}
        assert "set aside" in scenarios.message(cluster, "job-bad")
        assert sites.metric(cluster, "quarantined_objects", kind="gangs") == sites.failed_terms(cluster) == 1
        loop = cluster.home.scheduler.loop
        [seen] = loop.view.see(*loop.untracked(), loop.compiled)
        assert "internal error" in explain_gangs._why(explain_gangs.recognised(seen, loop))
        label(cluster, "pods", min(before), None)
        await asyncio.sleep(30)
        assert scenarios.running(cluster) == {"urgent"} and not sites.quarantined(cluster)

    inject(monkeypatch, reconcile, "reconcile_stage", has_odd_pod)
    scenarios.run(tmp_path, monkeypatch, play, sites.FLEET)


def test_the_decision_log_names_the_event_and_retries_become_rare(tmp_path, monkeypatch):
    async def play(cluster):
        await sites.submit(cluster, "bad", wait_s=1000)
        assert sites.failed_terms(cluster) == 4 and "OverflowError" in scenarios.message(cluster, "job-bad")
        cluster.end("bad")
        await asyncio.sleep(90)
        assert not sites.quarantined(cluster) and not cluster.of(mock_clusters.RECORDS)

    folder = tmp_path / "log"
    inject(
        monkeypatch, decision_machine.Machine, "handle", lambda _, event, __: isinstance(event, events.GangSubmitted)
    )
    scenarios.run(tmp_path, monkeypatch, play, audit_folder=str(folder))
    first = journals.terms(folder)[0]
    assert "default/job-bad" in journals.parts(folder, first)[-1].read_text().splitlines()[-1]
    assert replays.replay(folder, first).difference is None


def test_a_defect_that_hits_every_gang_costs_few_terms_and_no_pod(tmp_path, monkeypatch):
    async def play(cluster):
        for number in range(8):
            await sites.submit(cluster, f"all-{number}", 1, 1, wait_s=2)
        before = sites.devices(cluster, "all")
        with monkeypatch.context() as patch:
            inject(patch, reconcile, "reconcile_stage", lambda *_: True)
            await sites.submit(cluster, "new", wait_s=60)
        assert sites.failed_terms(cluster) == 3 and "all-gangs default" in sites.quarantined(cluster)
        await asyncio.sleep(120)
        assert "new" in scenarios.running(cluster) and not sites.quarantined(cluster)
        assert sites.devices(cluster, "all") == before

    monkeypatch.setattr(quarantines, "NAMESPACE_QUARANTINE_THRESHOLD", 2)
    scenarios.run(tmp_path, monkeypatch, play, sites.FLEET)


def test_a_gang_that_fails_on_every_node_is_found():
    quarantine, gang = quarantines.Quarantine(), quarantines.Suspect(quarantines.GANGS, "ml", "job-a")
    for node in "ab":
        quarantine.quarantine_likeliest_suspect(
            quarantines.Failure("here", [quarantines.Suspect("nodes", "", node), gang], 0.0)
        )
    assert list(quarantine.entries) == [gang]


@pytest.mark.parametrize("fleet", [sites.FLEET, sites.PLUGINS])
def test_a_node_keeps_its_pods_and_returns_when_it_changes(tmp_path, monkeypatch, fleet):
    def is_odd(decoder, name):
        return name in decoder.facts.nodes and "odd" in dict(decoder.facts.nodes[name].labels)

    async def play(cluster):
        await sites.submit(cluster, "wide", 2, 8)
        before, node = sites.devices(cluster, "wide"), scenarios.nodes_of(cluster, "wide")[0]
        label(cluster, "nodes", node, "yes")
        await sites.assert_others_start(cluster)
        await asyncio.sleep(500)
        assert sites.quarantined(cluster) == [f"nodes {node}"] and node in scenarios.message(cluster, "job-wide")
        label(cluster, "nodes", node, None)
        await asyncio.sleep(15)
        assert (
            sites.devices(cluster, "wide") == before and "default/job-wide" in scenarios.machine(cluster).placed_gangs
        )

    inject(monkeypatch, decoders.Decoder, "refresh", is_odd)
    scenarios.run(tmp_path, monkeypatch, play, fleet)


@pytest.mark.parametrize("where", ["decoding", "indexing"])
def test_the_gpus_of_a_pod_that_the_mirror_cannot_take_stay_taken(tmp_path, monkeypatch, where):
    async def play(cluster):
        await sites.submit(cluster, "wide", 2, 8)
        before = sites.devices(cluster, "wide")
        pod, node = min(before), scenarios.node_of(cluster, min(before))
        if where == "decoding":
            inject(monkeypatch, pod_resources, "volumes", lambda name, _: name == pod)
        else:
            inject(monkeypatch, caches.ClusterCache, "_pod", lambda _, change: change.key[1] == pod)
        label(cluster, "pods", pod, "yes")
        await sites.assert_others_start(cluster)
        await cluster.restart()
        await asyncio.sleep(60)
        sites.assert_no_gpu_twice(cluster)
        assert sites.devices(cluster, "wide") == before and "OverflowError" in sites.event(cluster, pod)
        assert pod in scenarios.message(cluster, "job-wide") and node in cluster.home.scheduler.loop.compiled.closed
        cluster.end("wide")
        await asyncio.sleep(30)
        assert len(scenarios.running(cluster)) == 3

    scenarios.run(tmp_path, monkeypatch, play, sites.PLUGINS)


def test_a_plan_that_can_be_neither_written_nor_recovered(tmp_path, monkeypatch):
    async def play(cluster):
        pods = type(cluster.home.scheduler.loop.executor.writer.pods)
        inject(monkeypatch, pods, "ungate_all", lambda *given: "job-bad" in repr(given[1:]))
        await sites.submit(cluster, "bad")
        await sites.assert_others_start(cluster)
        assert sites.quarantined(cluster) == ["gangs default/job-bad"] and sites.failed_terms(cluster) == 2

    with structlog.testing.capture_logs():  # The default logger would print every variable of the failed write.
        scenarios.run(tmp_path, monkeypatch, play, sites.FLEET)


def test_a_tenant_keeps_its_last_version_or_holds_its_gangs_back(tmp_path, monkeypatch):
    def is_odd(_, event, __):
        return isinstance(event, events.TenantsChanged) and any(each.parent == "odd" for each in event.tenants)

    async def play(cluster):
        sites.tenant(cluster, "default", quotas=[{"nominal": 8, "borrowingLimit": 0}])
        await asyncio.sleep(10)
        cluster.patch("tenants.muster.dev", "default", {"spec": {"parent": "odd"}})
        sites.tenant(cluster, "new", parent="odd", namespaces=["default"])
        await asyncio.sleep(10)
        await sites.submit(cluster, "held", tenant="new")
        await sites.assert_others_start(cluster)
        assert scenarios.running(cluster) == {"other0"} and "tenants/new" in sites.event(cluster, "held")
        assert all(
            "OverflowError" in each["status"]["conditions"][0]["message"] for each in cluster.of("tenants.muster.dev")
        )
        cluster.patch("tenants.muster.dev", "new", {"spec": {"parent": None}})
        await asyncio.sleep(20)
        assert scenarios.running(cluster) == {"other0", "held"}

    inject(monkeypatch, decision_machine.Machine, "handle", is_odd)
    scenarios.run(tmp_path, monkeypatch, play, sites.FLEET)


def test_a_reservation_is_set_aside(tmp_path, monkeypatch):
    async def play(cluster):
        spec = {
            "maintenance": True,
            "domains": scenarios.nodes(cluster)[:1],
            "start": "2099-01-05T08:00:00Z",
            "duration": "4h",
        }
        cluster.create("reservations.muster.dev", {"metadata": {"name": "odd"}, "spec": spec})
        await sites.assert_others_start(cluster)
        assert sites.quarantined(cluster) == ["reservations.muster.dev odd"]

    inject(monkeypatch, decision_machine.Machine, "handle", lambda _, event, __: "'odd'" in repr(event))
    scenarios.run(tmp_path, monkeypatch, play, sites.FLEET)


@pytest.mark.regression
def test_a_standby_survives_too_and_takes_over_from_a_leader_that_keeps_failing(tmp_path, monkeypatch):
    async def play(cluster):
        await asyncio.sleep(5)
        first = cluster.home.scheduler
        second = app.Scheduler(config.Config(**cluster.home.settings), cluster.home.api, "second")
        async with asyncio.TaskGroup() as group:
            task = group.create_task(second.run())
            await sites.submit(cluster, "bad")
            assert (
                first.leading
                and second.live
                and second.errors.quarantine.exception_behind_quarantine("gangs", "default", "job-bad")
            )
            own = first.errors.quarantine
            inject(
                monkeypatch, control_loop.ControlLoop, "turn", lambda loop: loop.leads and loop.cache.quarantine is own
            )
            await sites.submit(cluster, "good", wait_s=20)
            assert second.leading and first.live and scenarios.running(cluster) == {"good"}
            task.cancel()

    inject(monkeypatch, gang_views.GangView, "_see", lambda _, identity, *__: identity.owner == "bad")
    scenarios.run(tmp_path, monkeypatch, play, leader_elect=True)


@pytest.mark.regression
def test_absurd_quantities_of_nodes_simply_work(tmp_path, monkeypatch):
    virtual = {"cpu": "1E", "memory": "4Ti", "pods": "5k"}
    huge = dict.fromkeys(("cpu", "memory", "pods", "ephemeral-storage", "hugepages-2Mi", "example.com/fpga"), "1e40")

    async def play(cluster):
        real = scenarios.nodes(cluster)
        added = {"virtual": virtual, "vast": huge | {mock_clusters.GPU: "1E", "nvidia.com/mig-1g.10gb": "1E"}}
        for name in added:
            cluster.create("nodes", {"metadata": {"name": name}})
        for name, amounts in (added | dict.fromkeys(real, huge)).items():
            cluster.patch("nodes", name, {"status": {"capacity": amounts, "allocatable": amounts}}, "status")
        await sites.assert_others_start(cluster)
        await cluster.restart()
        assert (
            len(scenarios.machine(cluster).placed_gangs) == 3
            and "virtual" in scenarios.machine(cluster).scoring.topology.row
        )
        assert sites.failed_terms(cluster) == 0

    scenarios.run(tmp_path, monkeypatch, play, sites.PLUGINS, audit_folder=str(tmp_path / "log"))
