"""The record that a release kept while it scheduled can be listed, reported, replayed and continued."""

import json
import shutil
from pathlib import Path

import pytest

from scheduler.kubectl import record_files
from scheduler.programs.observer import record_folder
from simulator.observed import histories
from tests.kubectl import plugin
from tests.released import stored
from tests.simulator import command_line

pytestmark = stored.having("record")


@pytest.mark.slow
def test_the_simulator_replays_it_with_its_tenants_policy_and_settings(release: Path) -> None:
    code, out, err = command_line.call("replay", release / "record/saved", "--json")
    assert code == 0, err
    answer = json.loads(out)
    options = answer["provenance"]["config"]
    assert (answer["jobs"], answer["policy"]) == (5, "in-force")
    assert (options["preempt"], options["min_runtime"]) == ("True", "600.0")
    assert "tenants.json" in [each["name"] for each in answer["provenance"]["inputs"]]


@pytest.mark.slow
async def test_the_plugin_lists_its_jobs_and_compares_its_periods(release: Path) -> None:
    saved = release / "record/saved"
    history = json.loads((await plugin.call("history", "--from", saved, "--limit", "2", "-o", "json")).out)
    found = [(job["name"], job["outcome"], job["gpus"], job["waitS"], job["runS"]) for job in history["jobs"]]
    assert found == [("job-long", "succeeded", 16, 1, 36_000), ("job-later", "failed", 16, 60, 540)]
    report = json.loads((await plugin.call("report", "--from", saved, "-o", "json")).out)
    assert [period["figures"]["jobs"]["value"] for period in report["periods"]] == [4, 1]


def test_the_volume_opens_with_the_same_jobs_and_set_up(release: Path, tmp_path: Path) -> None:
    record = record_folder.RecordFolder(shutil.copytree(release / "record/volume", tmp_path / "volume"), 1 << 20)
    exported, saved = record.export(), record_files.load(release / "record/saved")
    assert all(exported[name] == saved[name] for name in ("tenants.json", "policies.json"))
    now, was = histories.read(exported), histories.read(saved)
    assert (
        len(was.jobs) == 5
        and was.changes
        and (list(now.jobs), now.changes) == (stored.in_order_of_arrival(was.jobs), was.changes)
    )
