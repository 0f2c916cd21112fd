"""A leader of today goes on with the Tenants, Reservations, ScoringPolicies and ConfigMaps that a released one left."""

import asyncio
import copy
import json
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import timestamps
from tests.released import stored
from tests.support import clocks, live, mock_clusters

CONFIGURATION = ("tenants", "scoringpolicies", "reservations")
WORKLOADS = ("resourceclaimtemplates", "jobs", "pods", "resourceclaims", "gangplacements")
"""Owners come first, so that the garbage collector finds them."""


def lasting(status: dict[str, Any]) -> dict[str, Any]:
    """Return a status without its messages, which may be reworded, and without the figures that change with time."""
    conditions = {each["type"]: [each["status"], each["reason"]] for each in status["conditions"]}
    return {key: value for key, value in status.items() if key not in ("pastUse", "share")} | {"conditions": conditions}


@stored.having("cluster/configured.json")
def test_the_configuration_stays_in_force(release: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """All files and one object are invalid, so the leader needs the versions that the release last accepted."""
    was = stored.load("cluster/configured.json", release)
    data = {item["metadata"]["name"]: item["data"] for item in was["configmaps"]}
    accepted = {option: data["muster-accepted-documents"][option] for option in ("quotas", "fabric", "policy")}
    files = {option: str(tmp_path / f"{option}.yaml") for option in accepted}
    for path in files.values():
        Path(path).write_text("kind: Unknown\n")

    async def take_over() -> None:
        async with live.cluster(tmp_path, "hgx-h100=4") as home:
            store = home.server.store
            storages = {kind.plural: kind.storage for kind in home.server.objects.served.values()}
            await home.api.create("/api/v1/namespaces", {"metadata": {"name": "muster-system"}})
            for plural in ("configmaps", *CONFIGURATION, *WORKLOADS):
                for item in copy.deepcopy(was[plural]):
                    if plural in CONFIGURATION:
                        item["status"]["observedGeneration"] = 0  # shows that today's leader has written the status
                    store.put(storages[plural], item)
            devices = await home.claims()
            await home.start(**was["settings"] | files)
            loop, learned = home.scheduler.loop, data["muster-run-times"]
            assert not list(
                stored.differences(loop.machine.run_time_history.export_history(), json.loads(learned["runs.json"]))
            )
            assert not list(stored.differences(loop.past_use, json.loads(learned["past-use.json"])))
            await asyncio.sleep(15)
            for plural in CONFIGURATION:
                for item in was[plural]:
                    name = item["metadata"]["name"]
                    status = store.get(storages[plural], "", name)["status"]
                    expected = lasting(item["status"])
                    if "idleTimeLimit" in item["spec"]:  # 0.3.0 did not report that it has no effect here.
                        expected["conditions"]["Active"][1] = "NoPrometheus"
                    assert list(stored.differences(lasting(status), expected, path=name)) == []
            record = store.get("configmaps", "muster-system", "muster-accepted-documents")["data"]
            assert accepted.items() <= record.items() and all(f"{option}.problem" in record for option in accepted)
            assert devices and await home.claims() == devices, "the gang at its time limit must not start again"

    monkeypatch.setattr(clocks, "START", timestamps.seconds(was["stopped"]))
    mock_clusters.quiet_scheduler(monkeypatch)
    clocks.run(take_over(), monkeypatch)
