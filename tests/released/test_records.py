"""A leader of today goes on with the GPU-hours, the pod mix, the faults of nodes and the debts that a released one left."""

import asyncio
import copy
import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

from dra_driver.claim_lifecycle import imex_channels
from scheduler.common.apiserver import timestamps
from scheduler.core.accounting import accounts
from scheduler.programs.service.replica import usage_records
from scheduler.programs.service.replica.activity import pauses
from tests.endpoints.explain import questions
from tests.released import stored
from tests.support import clocks, live, mock_clusters

SPACE = "muster-system"
PAUSE_S = 7200.0
"""The time without a scheduler, as in observe mode."""


@stored.having("cluster/records.json")
def test_the_records_are_taken_over_whole(release: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    was = stored.load("cluster/records.json", release)
    learned = was["configmaps"][0]["data"]

    async def take_over() -> None:
        async with live.cluster(tmp_path, "hgx-h100=4") as home:
            store = home.server.store
            await home.api.create("/api/v1/namespaces", {"metadata": {"name": SPACE}})
            for item in copy.deepcopy(was["configmaps"]):
                store.put("configmaps", item)
            for name, uid in was["node_uids"].items():
                node = store.get("nodes", "", name)
                store.put("nodes", node | {"metadata": node["metadata"] | {"uid": uid}})
            await home.start()
            loop = home.scheduler.loop
            await asyncio.sleep(90)
            now = {
                "runs.json": loop.machine.run_time_history.export_history(),
                "pod-mix.json": loop.core.mixes.record(),
                "node-faults.json": loop.health.monitor.records(loop.machine.faults, loop.clock()),
                "idle-evictions.json": pauses.ENTRY.decode(learned["idle-evictions.json"]),
            }
            written = {key: json.loads(learned[key]) for key in now}
            assert all(written.values()) and list(stored.differences(now, written)) == []
            await home.stop()
            account = usage_records.decode(store.get("configmaps", SPACE, "muster-usage")["data"][usage_records.KEY])
        rows = [[*span, *key, gpu_s] for span, each in account.periods.items() for key, gpu_s in each.gpu_s.items()]
        assert account.began == was["began"] and [row for row in was["gpu_s"] if row not in rows] == []
        missing_s = sum(gpu_s for *_, state, gpu_s in rows if state is accounts.State.MISSING)
        assert missing_s / 32 == pytest.approx(PAUSE_S, abs=5)

    monkeypatch.setattr(clocks, "START", timestamps.seconds(was["stopped"]) + PAUSE_S)
    mock_clusters.quiet_scheduler(monkeypatch)
    clocks.run(take_over(), monkeypatch)


@stored.having("cluster/debts.json")
def test_a_reservation_goes_on_with_its_debt(release: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    was = stored.load("cluster/debts.json", release)

    def debt_in(config_maps: Iterable[Any]) -> Any:
        [record] = (item for item in config_maps if item["metadata"]["name"] == "muster-run-times")
        [debt] = json.loads(record["data"]["reservation-debts.json"])
        return debt

    async def take_over() -> None:
        async with live.cluster(tmp_path, "hgx-h100=2") as home:
            storages = {kind.plural: kind.storage for kind in home.server.objects.served.values()}
            await home.api.create("/api/v1/namespaces", {"metadata": {"name": SPACE}})
            for plural in ("configmaps", "resourceclaimtemplates", "jobs", "pods", "resourceclaims", "gangplacements"):
                for item in copy.deepcopy(was[plural]):
                    home.server.store.put(storages[plural], item)
            await home.start(**was["settings"])
            await asyncio.sleep(200)
            before, now = debt_in(was["configmaps"]), debt_in(home.server.store.of("configmaps").values())
        assert (now["number"], now["nodes"]) == (before["number"], before["nodes"])
        assert now["backfill_until"] == pytest.approx(before["backfill_until"], abs=1)
        assert now["debt_gpu_s"] > before["debt_gpu_s"] > 200 * 8, "more than this leader alone can have counted"

    monkeypatch.setattr(clocks, "START", timestamps.seconds(was["stopped"]))
    mock_clusters.quiet_scheduler(monkeypatch)
    clocks.run(take_over(), monkeypatch)


@stored.having("cluster/links.json")
async def test_the_reason_for_poor_links_is_still_known(release: Path, tmp_path: Path) -> None:
    was = stored.load("cluster/links.json", release)
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        storages = {kind.plural: kind.storage for kind in home.server.objects.served.values()}
        for plural in ("pods", "resourceclaims"):
            home.server.store.put(storages[plural], was[plural][0])
        asker = questions.Asker(questions.free_port())
        await home.start(port=asker.port)
        links = (await asker.ask("/explain/gangs/default/pod/split"))["links"]
    assert links["shortfalls"] == was["shortfalls"] == [{"kind": "sockets", "reason": "taken", "pods": 1}]


@stored.having("driver/imex_channels.json")
async def test_namespaces_keep_their_imex_channels(release: Path, tmp_path: Path) -> None:
    was = stored.load("driver/imex_channels.json", release)
    async with live.cluster(tmp_path, "") as home:
        home.server.store.put("configmaps", was["object"])
        table = imex_channels.ImexChannels(home.api, SPACE)
        # With another number of channels, the hash alone would give other ones.
        assert {name: await table.of(name, 4000) for name in was["channels"]} == was["channels"]
