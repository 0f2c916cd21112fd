"""A leader of today takes over the claims and plans that a release made for accelerator cards, which it only counted."""

import asyncio
import copy
from pathlib import Path

import pytest

from scheduler.common.apiserver import timestamps
from scheduler.record import journals, ledger, logs
from tests.released import stored
from tests.scenarios.device_sources import sources
from tests.support import clocks, mock_clusters, scenarios
from tests.support.mock_clusters import Gang

PLURALS = ("nodes", "resourceslices", "deviceclasses", "resourceclaimtemplates", "jobs", "pods", "resourceclaims")
"""Owners come first, so that the garbage collector finds them."""


@stored.having("cards/cluster.json")
def test_pods_keep_their_cards_which_now_count_against_quotas(
    release: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    was = stored.load("cards/cluster.json", release)
    [plan] = (each["spec"]["plan"] for each in was["gangplacements"] if each["metadata"]["name"] == "job-planned")
    planned = sorted((pod["node"], row["device"]) for pod in plan["pods"] for row in pod["claims"][0]["devices"])

    async def play(cluster: mock_clusters.MockCluster) -> None:
        await cluster.home.stop()
        for size in sources.SIZES:
            cluster.delete(mock_clusters.TEMPLATES, f"gpus-{size}")
        storages = {kind.plural: kind.storage for kind in cluster.server.objects.served.values()}
        for plural in (*PLURALS, "gangplacements"):
            for item in copy.deepcopy(was[plural]):
                cluster.store.put(storages[plural], item)
        before = sources.allocated(cluster)
        assert len(sources.allocated(cluster, "planned")) == len(planned) // 2
        # The running Jobs are beyond this quota, which evicts nothing by itself.
        sources.add_tenant(
            cluster, "default", {"nominal": 8, "borrowingLimit": 0}, {"gpuModel": sources.FPGA, "nominal": 2}
        )
        await cluster.restart()
        await asyncio.sleep(120)

        assert sources.allocated(cluster) == sorted({*before, *planned})
        running = {name: scenarios.count_running(cluster, name) for name in ("amd", "fpga", "planned", "waiting")}
        assert running == {"amd": 2, "fpga": 2, "planned": 2, "waiting": 0}
        status = sources.tenant_status(cluster, "default")
        used = {each["gpuModel"]: float(each["used"]) for each in status["gpuModels"]}
        assert (float(status["used"]), used) == (10, {"MI300X": 8, sources.H100: 2, sources.FPGA: 2})

        cluster.submit(Gang("third", "job", 1, sources.define(cluster, 3, sources.request(1, 'kind == "fpga"'))))
        for name in ("amd", "planned", "fpga"):
            cluster.delete("jobs.batch", name)
        await asyncio.sleep(120)
        assert [len(sources.allocated(cluster, name)) for name in ("waiting", "third")] == [8, 1]
        scenarios.machine(cluster).check_invariants()

    monkeypatch.setattr(clocks, "START", timestamps.seconds(was["stopped"]))
    scenarios.run(tmp_path, monkeypatch, play, "")


@stored.having("cards/decisions")
def test_a_log_with_cards_counted_by_kind_opens_whole(release: Path) -> None:
    folder = release / "cards/decisions"
    [term] = journals.terms(folder)
    log = logs.open_log(folder, term)
    entries = list(log.entries())
    assert len(entries) == len(list(journals.lines(folder, term))) - 1
    started = [each.gang for entry in entries for each in entry.decisions if each.kind.__name__ == "Start"]
    assert started == ["default/job-amd", "default/job-fpga", "default/job-planned"]
    assert not list(ledger.check(log))
