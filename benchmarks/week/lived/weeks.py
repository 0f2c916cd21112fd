"""Lives one week under the whole scheduler, or under a model of Kueue.

The webhook and the Lease do not run: pods are created with the gate, and a new leader is a restart.
"""

import asyncio
import contextlib
import functools
import logging
import random
import tempfile
import time
import traceback
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
import structlog

from benchmarks.week import demand, measures
from benchmarks.week.checker import complaints, observers
from benchmarks.week.lived import admissions, people, repeatable_loops, sites
from scheduler.controller.writer import event_recorder
from scheduler.inputs.workloads import derivations
from scheduler.programs.service.loop import capacity_offers, control_loop
from scheduler.programs.service.replica import defects
from tests.support import clocks, live, mock_clusters
from tests.testbed.embedded import objects, owners

EPOCH = 1_799_020_800.0

SLOWED_S = {
    "programs.service.replica.accountants.READ_S": 600,
    "programs.service.replica.accountants.SAVE_S": 1800,
    "programs.service.replica.accountants.QUIET_SAVE_S": 1800,
    "programs.service.replica.activity.monitor.POLL_S": 3600,
    "programs.service.replica.activity.pauses.CHECK_S": 3600,
    "programs.service.replica.admission_plugins.REFRESH_S": demand.DAY_S,
    "programs.service.replica.debt_records.CHECK_S": 300,
    "programs.service.replica.defects.REVIEW_S": 600,
    "programs.service.replica.lost_records.LOOK_S": 3600,
    "programs.service.replica.missed_pods.LOOK_S": 3600,
    "programs.service.replica.node_autoscalers.REFRESH_S": demand.DAY_S,
    "programs.service.replica.saved_state.REST_S": 600,
    "programs.service.replica.webhook_probes.PROBE_S": demand.DAY_S,
    "programs.service.loop.capacity_offers.AGAIN_S": 800,
    "programs.service.loop.capacity_offers.BEHIND_S": 800,
    "controller.documents.statuses.REFRESH_S": 3600,
    "controller.kueue.check_controller.TICK_S": demand.DAY_S,
}
"""Side tasks that poll, store records or refresh messages. At their usual pace they would take most of the time."""


@dataclass(frozen=True)
class Lived:
    """`errors` are the exceptions that the scheduler survived."""

    fates: list[measures.Fate]
    complaints: list[complaints.Complaint]
    observer: observers.Observer
    errors: list[str]
    failed_writes: int


def run(week: demand.Week, peer: str = "", checked: bool = False, forecasts: bool = False) -> Lived:
    """Play a week until its jobs are complete. With `checked`, the scheduler checks its state as in all scenarios.

    It publishes expected starts only with `forecasts`.
    """
    errors: list[str] = []
    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as folder, _without_logs():
        mock_clusters.quiet_scheduler(patched, looks_ahead=forecasts)
        if forecasts:
            from benchmarks.week.lived import sampled_forecasts  # Other commits need not have what it replaces.

            sampled_forecasts.install(patched)
        for name, seconds in SLOWED_S.items():
            patched.setattr(f"scheduler.{name}", seconds)
        patched.setattr(owners, "note", lambda *_: None)  # No decision reads managedFields.
        _make_repeatable(patched)
        if not checked:
            _as_installed(patched, errors)
        return clocks.run(_play(week, peer, Path(folder), errors, patched), patched)


@contextlib.contextmanager
def _without_logs() -> Iterator[None]:
    before = structlog.get_config()
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    try:
        yield
    finally:
        structlog.configure(**before)


def _make_repeatable(patched: pytest.MonkeyPatch) -> None:
    random.seed(0)
    patched.setattr(objects, "SEED", 1)
    patched.setattr(clocks, "START", EPOCH)
    patched.setattr(time, "perf_counter", lambda: time.monotonic())  # The loop's budgets would follow the host's load.
    # Their default clocks were bound at import. They decide how many writes there are, and thus which writes fail.
    recorder, search = event_recorder.EventRecorder, capacity_offers.OfferSearch
    patched.setattr(recorder, "__init__", functools.partialmethod(recorder.__init__, clock=lambda: time.time()))
    patched.setattr(search, "__init__", functools.partialmethod(search.__init__, clock=time.perf_counter))


def _as_installed(patched: pytest.MonkeyPatch, errors: list[str]) -> None:
    """Remove the checks of the scenarios, and let the scheduler survive its exceptions."""
    count = defects.Defects.count.__wrapped__

    def noted(self: defects.Defects, part: str, error: BaseException, **facts: object) -> None:
        errors.append("".join(traceback.format_exception(error)))
        count(self, part, error, **facts)

    patched.setattr(defects.Defects, "count", noted)
    patched.setattr(control_loop.ControlLoop, "turn", control_loop.ControlLoop.turn.__wrapped__)
    patched.setattr(derivations, "reuse", derivations.reuse.__wrapped__)


async def _play(week: demand.Week, peer: str, folder: Path, errors: list[str], patched: pytest.MonkeyPatch) -> Lived:
    repeatable_loops.install(patched)
    async with live.cluster(folder, "") as home, asyncio.TaskGroup() as group:
        site, unhandled = sites.Site(home, week), []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: unhandled.append(context))
        if peer:
            site.admission = admissions.Admission(site, peer)
        else:
            await home.start(**site.cluster.settings)
        others = [group.create_task(each) for each in people.beside_jobs(site)]
        jobs = [group.create_task(people.submit(site, job)) for job in week.jobs]
        while site.now < week.duration_s + demand.AFTERMATH_S * (not all(each.done() for each in jobs)):
            await asyncio.sleep(demand.HOUR_S)
            site.compact()
            if unhandled:
                raise RuntimeError(unhandled[0]["message"]) from unhandled[0].get("exception")
            if home.task and home.task.done():
                home.task.result()
        for each in (*others, *jobs):
            each.cancel()
        found = site.observer.finish(site.now)
        return Lived([_fate(site, job) for job in week.jobs], found, site.observer, errors, site.failed_writes)


def _fate(site: sites.Site, job: demand.Job) -> measures.Fate:
    history = site.observer.histories[job.key]
    completion_s = (history.completed_s or site.now) - history.submitted_s - history.held_s
    return measures.Fate(job, history.wait_s, completion_s, site.workloads[job.key].lost_s, bool(history.completed_s))
