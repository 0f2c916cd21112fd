"""The saved record of a lived week, replayed without any further option, repeats that week."""

import asyncio
import csv
import time
from dataclasses import replace

import pytest

from benchmarks.week import clusters, runs
from benchmarks.week.lived import people, weeks
from benchmarks.week.schedulers import MUSTER
from scheduler.inputs.cluster import fleet
from scheduler.kubectl import record_files
from scheduler.programs.observer import record_folder, recorder
from simulator.observed import histories
from simulator.trace import requeues
from tests.simulator import command_line


def without_faults(week):
    return replace(week, node_outages=(), deaths=(), api_outages=(), new_leaders_s=(), failed_write_share=0)


def record(week, folder, monkeypatch):
    """Live a week with the observer beside the scheduler, and return the files of its record."""
    folder.mkdir()
    kept, others = record_folder.RecordFolder(folder, 1 << 27), people.beside_jobs

    async def observe(site):
        own = recorder.Recorder(site.cluster.home.api, kept, fleet.Options(), clusters.scheduler_settings())
        async with asyncio.TaskGroup() as group:
            group.create_task(own.cache.store.run())
            await own.cache.store.wait_synced(60)
            try:
                while True:
                    own.update(int(time.time()))
                    await asyncio.sleep(recorder.GAP_S - 1)
            finally:
                own.commit()

    monkeypatch.setattr(people, "beside_jobs", lambda site: (observe(site), *others(site)))
    weeks.run(week)
    return kept.export()


def agreement(saved, out):
    """Return the replay's GPU-hours over the recorded ones, and the share of first starts within 15 minutes."""
    code, _, err = command_line.call("replay", saved, "--out", out)
    assert code == 0, err
    with (out / "jobs.csv").open() as file:
        replayed = {row["name"]: row for row in csv.DictReader(file)}
    history = histories.read(record_files.load(saved))
    rows = [requeues.Row(job.gang.name, job.outcome, job.submit_s, job.end_s) for job in history.jobs]
    first = [history.jobs[chain[0]] for chain in requeues.chains(rows)]
    first = [job for job in first if job.start_s]
    close = [abs(job.start_s - job.queued_s - _first_wait_s(replayed[job.gang.name])) <= 900 for job in first]
    gpu_s = sum(float(row["gpus"]) * float(row["run_s"]) for row in replayed.values())
    return gpu_s / sum(job.gpu_seconds(0, history.ended_s) for job in history.jobs), sum(close) / len(close)


def _first_wait_s(row):
    return float(row["start_s"] or "inf") - float(row["submit_s"])


@pytest.mark.slow
def test_a_lived_week_is_replayed_from_its_record(traces, tmp_path, monkeypatch):
    week = without_faults(runs.Run(runs.LIVED, clusters.SIXTEEN.name, MUSTER, 0, 7).week(traces))
    record_files.save(record(week, tmp_path / "volume", monkeypatch), tmp_path / "saved")
    gpu_hours, starts = agreement(tmp_path / "saved", tmp_path / "out")
    assert gpu_hours == pytest.approx(1, abs=0.01) and starts >= 0.85
