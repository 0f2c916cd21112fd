"""The leader's account on a mock cluster, against a count from the times of its pods."""

import asyncio
import random
import time
from collections import Counter

import pytest

from scheduler.common.apiserver import paths, timestamps
from scheduler.core.accounting import statements
from scheduler.core.model import names
from scheduler.endpoints.explain import explain_usage
from scheduler.programs.service.replica import accountants, usage_records
from tests.scenarios.differential import sites
from tests.support import mock_clusters, scenarios

pytestmark = pytest.mark.regression

PLUGIN = "hgx-h100=4@device-plugin"


async def install(cluster, text=""):
    record = {"metadata": {"name": usage_records.NAME}, "data": {usage_records.KEY: text}}
    await cluster.home.api.create(paths.of("v1", "configmaps", "muster-system"), record)


def statement(cluster, *by):
    return statements.build_usage_statement(cluster.home.scheduler.loop.current_account(), by)


async def watch_pods(cluster, spans):
    """Record when each pod was bound, and when it finished or was gone."""
    news = cluster.store.listen()
    while True:
        news.clear()
        bound = [pod for pod in cluster.pods() if pod["spec"].get("nodeName")]
        there = {pod["metadata"]["name"] for pod in bound if pod["status"].get("phase") not in mock_clusters.DONE}
        for name in there | spans.keys():
            if len(spans.setdefault(name, [time.time()])) == 1 and name not in there:
                spans[name].append(time.time())
        await news.wait()


@pytest.mark.parametrize(("fleet", "resource"), [(PLUGIN, mock_clusters.GPU), ("hgx-h100=4", "")])
def test_the_account_agrees_with_pod_times_across_two_failovers(tmp_path, monkeypatch, fleet, resource):
    monkeypatch.setattr(accountants.Accountant, "_save_last", lambda _: asyncio.sleep(0))  # the leaders crash

    async def play(cluster):
        began, spans, draw, owners = time.time(), {}, random.Random(3), {"foreign": ("default", 3)}
        await install(cluster, "damaged")
        watching = asyncio.create_task(watch_pods(cluster, spans))
        if resource:
            cluster.bind_foreign("foreign", scenarios.nodes(cluster)[0], 3)
        for step in range(14):
            if step in (5, 10):
                await cluster.home.stop()
            cluster.end(f"j{step - 3}")
            tenant, gpus = owners[f"j{step}"] = "ab"[step % 2], draw.choice((4, 8))
            cluster.submit(mock_clusters.Gang(f"j{step}", "job", 2, gpus, step % 3, tenant, resource=resource))
            if step in (5, 10):
                await asyncio.sleep(15)
                await cluster.home.start(**cluster.settings)
            await asyncio.sleep(draw.uniform(200, 800))
        watching.cancel()
        counted, summed = Counter(), statement(cluster, "tenant")
        for name, (start, *end) in spans.items():
            tenant, gpus = owners[name.partition("-")[0]]
            counted[tenant] += gpus * (min([*end, time.time()]) - start) / 3600
        held = {
            tenant: hours["used"] + hours["lostToEvictions"] for (tenant, _, _), hours in summed.rows.items() if tenant
        }
        assert held == pytest.approx(counted, rel=0.01)
        assert summed.total["total"] == pytest.approx(32 * (time.time() - began) / 3600, rel=1e-4)
        assert summed.total["lostToEvictions"] > 0 and summed.estimated_s >= 30 and summed.total["idle"] is None

    scenarios.run(tmp_path, monkeypatch, play, fleet, preempt="execute")


@pytest.mark.parametrize("trouble", ["", "unanswered", "unread", "deposed"])
def test_a_leader_saves_at_shutdown_if_it_safely_can(tmp_path, monkeypatch, trouble):
    async def play(cluster):
        await cluster.home.stop()
        await install(cluster)
        if trouble in ("unanswered", "unread"):
            method = "_write" if trouble == "unanswered" else "_inherit"
            monkeypatch.setattr(accountants.Accountant, method, lambda *_: asyncio.sleep(600))
        await cluster.home.start(**cluster.settings | {"leader_elect": True})
        cluster.submit(mock_clusters.Gang("train", "job", 2, 8, resource=mock_clusters.GPU))
        await asyncio.sleep(40)
        if trouble == "deposed":
            path = paths.of("coordination.k8s.io/v1", "leases", "muster-system", cluster.home.scheduler.config.lease)
            await cluster.home.api.patch(path, {"spec": {"holderIdentity": "other"}})
            await asyncio.sleep(5)
            assert not cluster.home.scheduler.leading
        stopped = time.time()  # virtual time
        await cluster.home.stop()
        assert time.time() - stopped < accountants.LAST_SAVE_S + 1
        text = cluster.store.get("configmaps", "muster-system", usage_records.NAME)["data"][usage_records.KEY]
        assert bool(text) == (not trouble)
        if text:
            used = statements.build_usage_statement(usage_records.decode(text), ()).total["used"]
            assert used == pytest.approx(16 * 40 / 3600, rel=0.05)

    scenarios.run(tmp_path, monkeypatch, play, PLUGIN)


@pytest.mark.parametrize("resource", ["nvidia.com/mig-1g.10gb", "nvidia.com/gpu.shared"])
def test_slices_are_reported_as_missing_for_the_time_in_which_they_existed(tmp_path, monkeypatch, resource):
    async def play(cluster):
        await install(cluster)
        for slices in (7, 0):
            cluster.advertise(scenarios.nodes(cluster)[0], slices, slices, resource)
            await asyncio.sleep(700)
        await cluster.restart()
        await asyncio.sleep(3600)
        assert any("not counted" in note and resource in note for note in explain_usage._notes(statement(cluster)))
        assert not statements.build_usage_statement(
            cluster.home.scheduler.loop.current_account(), (), time.time() - 1
        ).omitted

    scenarios.run(tmp_path, monkeypatch, play, PLUGIN)


DRAINED = {"conditions": [{"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"}]}


@pytest.mark.parametrize(
    ("status", "lost"), [({"phase": "Failed"}, (4, 0)), (DRAINED, (0, 4)), ({"phase": "Succeeded"}, (0, 0))]
)
def test_work_since_the_checkpoint_is_lost_once(tmp_path, monkeypatch, status, lost):
    async def play(cluster):
        cluster.advertise(scenarios.nodes(cluster)[0], 6)
        cluster.submit(mock_clusters.Gang("train", "job", 2, 8, resource=mock_clusters.GPU))
        await asyncio.sleep(900)
        pods = [pod["metadata"]["name"] for pod in cluster.pods("train")]
        cluster.patch("pods", pods[0], {"metadata": {"annotations": {names.CHECKPOINT: timestamps.timestamp()}}})
        await asyncio.sleep(900)
        for name in pods:
            cluster.patch("pods", name, {"status": status}, "status")
        await asyncio.sleep(5)
        total = statement(cluster).total
        assert (total["lostToFailures"], total["lostToEvictions"]) == pytest.approx(lost, rel=0.01)
        assert (total["used"], total["unavailable"]) == pytest.approx((8 - sum(lost), 1), rel=0.01)
        assert "can't be read" in cluster.home.scheduler.loop.account_problem

    scenarios.run(tmp_path, monkeypatch, play, PLUGIN)


@pytest.mark.parametrize(("sidecar", "exit_code", "lost"), [(False, 1, 1.6), (False, 0, 0), (True, 1, 0)])
def test_a_crash_of_a_container_with_gpus_loses_work(tmp_path, monkeypatch, sidecar, exit_code, lost):
    async def play(cluster):
        cluster.submit(mock_clusters.Gang("train", "job", 2, 8, resource=mock_clusters.GPU))
        await asyncio.sleep(360)
        pod = cluster.pods("train")[0]
        name = "proxy" if sidecar else pod["spec"]["containers"][0]["name"]
        restarted = {"name": name, "restartCount": 1, "lastState": {"terminated": {"exitCode": exit_code}}}
        cluster.patch("pods", pod["metadata"]["name"], {"status": {"containerStatuses": [restarted]}}, "status")
        await asyncio.sleep(5)
        assert statement(cluster).total["lostToFailures"] == pytest.approx(lost, rel=0.01)

    scenarios.run(tmp_path, monkeypatch, play, PLUGIN)


@pytest.mark.parametrize("job_is_deleted", [True, False])
def test_a_pod_that_a_dead_node_never_ends_uses_nothing(tmp_path, monkeypatch, job_is_deleted):
    async def play(cluster):
        cluster.submit(mock_clusters.Gang("train", "job", 1, 8, resource=mock_clusters.GPU))
        await asyncio.sleep(10)
        [pod] = cluster.pods("train")
        cluster.ready(pod["spec"]["nodeName"], False)
        cluster.end("train") if job_is_deleted else cluster.delete("pods", pod["metadata"]["name"])
        await asyncio.sleep(15)
        before = statement(cluster).total
        await asyncio.sleep(450)
        after = statement(cluster).total
        assert cluster.store.get("pods", "default", pod["metadata"]["name"])
        assert (after["used"], after["unavailable"]) == pytest.approx((before["used"], before["unavailable"] + 1), 0.01)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1@device-plugin", dead_node_after="0")


def test_a_service_and_a_sweep_have_one_row_each_and_a_failed_pod_loses_only_its_own_work():
    async def play(site):
        await site.serve("chat", 2)
        sweep = await site.train("sweep", 3, 2, completions=9)
        await site.wait(170)
        site.cluster.patch("pods", sweep.running()[0]["metadata"]["name"], {"status": {"phase": "Failed"}}, "status")
        await site.wait(20)
        rows = {name: hours for (_, name, _), hours in statement(site.cluster, "workload").rows.items() if name}
        assert rows.keys() == {"default/deployment-chat", "default/job-sweep"}
        assert rows["default/job-sweep"]["lostToFailures"] == pytest.approx(0.1, rel=0.05)

    sites.run(play, "a")
