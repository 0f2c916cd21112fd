"""Forecasts and reports the start time of each waiting gang, in a task alongside the control loop."""

import asyncio
import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

import structlog

from scheduler.controller.messages import forecast_grounds
from scheduler.controller.writer import devices_free, leader_listeners
from scheduler.core.forecast import past_forecasts, past_gangs, start_times
from scheduler.core.gang import effects, events
from scheduler.core.model import causes
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import replacements, well_known
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.replica import forecast_workers

REST_S = 15.0
"""The interval between checks for an outdated forecast. It also delays a gang's first forecast, but most start sooner."""

IDLE_SHARE = 0.02
"""The fraction of a core for renewing forecasts that only time has outdated. In a long queue, some gang is always late."""

ROUTINE = (events.Occupied, events.Vacated, events.Ending, events.Tick, events.QueueAged)
"""Frequent events, as from pods without GPUs. Unless they have effects, they matter only if they change the free GPUs."""

QUIET_S = 600.0
"""The minimum interval between Events about a gang's expected start. Its status is updated at once."""

ANNOUNCED = 50
"""The maximum number of gangs that get such an Event in one round. More could fill the queue of Events."""

SLOW_S = 120.0
"""The timeout for one forecast."""

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class Forecasts(leader_listeners.Listener):
    """Keeps the start time forecasts of waiting gangs up to date during one leadership term.

    Attributes
    ----------
    _reported : dict of gang to StartForecast or None
        The forecast in each gang's status, or None if a previous leader wrote it.
    _recorded : dict of gang to (StartForecast or None, float)
        The forecast in each gang's last Event (None once withdrawn), and the time of that Event.
    _news : int
        Counts the events that outdate a forecast at once.
    _inputs : object
        The inputs of the last forecast.
    _expires, _affordable_at : float
        When time alone outdates the forecast, and when `IDLE_SHARE` allows renewing it for that reason.
    """

    loop: control_loop.ControlLoop
    worker: forecast_workers.Worker = field(default_factory=forecast_workers.Worker)
    past: past_gangs.GangHistory = field(init=False)
    earlier: past_forecasts.ForecastCalibrator = field(default_factory=past_forecasts.ForecastCalibrator)
    _reported: dict[str, start_times.StartForecast | None] = field(default_factory=dict)
    _recorded: dict[str, tuple[start_times.StartForecast | None, float]] = field(default_factory=dict)

    _news: int = field(default=0, init=False)
    _inputs: object = field(default=None, init=False)
    _expires: float = field(default=0.0, init=False)
    _affordable_at: float = field(default=0.0, init=False)

    def __post_init__(self) -> None:
        now = self.loop.clock()
        self.past = past_gangs.GangHistory(now)
        self.past.record_already_running_gangs(self.loop.machine.placed_gangs, now)

    def decided(self, event: events.Event, follows: Sequence[effects.Effect], seconds: float) -> None:
        """Record arrivals, run times and forecast accuracy from a decision, and note whether it outdates the forecast."""
        self.past.record_decision(event, follows, self.loop.machine.now)
        self.earlier.learn_from_actual_starts(event, follows, self.loop.machine.now)
        if not follows and isinstance(event, events.GangChanged):
            return  # every reconciliation sends this; `_present_inputs` covers the gangs' requests
        if follows or not isinstance(event, ROUTINE):
            self._news += 1
        else:  # the CPU and memory that such pods take may matter in the end
            self._expires = min(self._expires, self.loop.machine.now + QUIET_S)

    async def run(self) -> None:
        """Keep the estimated start times of waiting gangs up to date until cancelled."""
        self._reported = dict.fromkeys(self.loop.executor.writer.records.forecast)
        observer = self.loop.executor.observer
        observer.listeners += (self,)  # only now, so that the inherited queue does not count as arrivals
        try:
            while True:
                await asyncio.sleep(REST_S)
                await self.renew_if_outdated()
        finally:
            observer.listeners = tuple(each for each in observer.listeners if each is not self)
            await self.worker.close()

    async def renew_if_outdated(self) -> None:
        """Forecast again if the inputs have changed, or if a gang has missed its median expected start time."""
        inputs, began = self._present_inputs(), self.loop.clock()
        if inputs == self._inputs and began < max(self._expires, self._affordable_at):
            self._write_news()  # an Event may have waited for `QUIET_S`
            return
        self._inputs, self._expires = inputs, math.inf  # set first, so that changes during the forecast cause another
        await self.renew()
        self._expires = min((self._expires, *(start.median for start in self.loop.expected.values())))
        self._affordable_at = began + (self.loop.clock() - began) / IDLE_SHARE

    def _present_inputs(self) -> object:
        """Return a value that changes whenever an input of the forecast other than the time changes."""
        machine = self.loop.machine
        if not machine.queue.waiting:
            return ()
        waiting = {
            name: (entry.gang, entry.hold, entry.awaits_new_pods, self._still_waits(name, entry.submission_number))
            for name, entry in machine.queue.waiting.items()
        }
        leaving = [
            holder for holder in self._leaving() if (grant := machine.foreign.grant_charged_to(holder)) and grant.mask
        ]
        free = int(machine.snapshot.gpu_free.sum())
        running = [placed.gang for placed in machine.placed_gangs]
        return self._news, free, waiting, running, frozenset(self._seconds_until_gangs_terminate()), frozenset(leaving)

    async def renew(self) -> None:
        """Compute one forecast in the subprocess and publish the start times that have changed."""
        machine = self.loop.machine
        terminating_in_s = self._seconds_until_gangs_terminate() if machine.queue.waiting else {}
        if not forecast_grounds.founded(machine, machine.queue.waiting, terminating_in_s):
            self.loop.expected = {}
            self._write_news()
            return
        asked_at, numbers = (
            self.loop.clock(),
            {name: entry.submission_number for name, entry in machine.queue.waiting.items()},
        )
        self.past.terminating_gangs, self.past.terminating_holders = terminating_in_s, self._leaving()
        try:
            async with asyncio.timeout(SLOW_S):
                answer = await self.worker.ask(machine.copy(asked_at), self.past.copy())
        except (TimeoutError, EOFError, OSError) as problem:
            log.warning("no forecast of starts", problem=str(problem) or type(problem).__name__)
            self._expires = asked_at
            return
        waiting = {name: start for name, start in answer.items() if self._still_waits(name, numbers.get(name))}
        founded = forecast_grounds.founded(machine, waiting, self.past.terminating_gangs)
        self.loop.expected = self.earlier.calibrate_and_record_forecasts(
            {name: waiting[name] for name in waiting if name in founded}, asked_at
        )
        self._write_news()

    def _still_waits(self, name: str, number: int | None) -> bool:
        """Return whether a gang still waits for capacity as queue entry `number`. It may have run since, or lost its nodes."""
        entry, gang = self.loop.machine.queue.waiting.get(name), self.loop.tracked.get(name)
        if entry is None or entry.submission_number != number:
            return False
        refusal = gang.status.about.refusal if gang else None
        return not (gang and gang.left) and not (refusal and causes.TOO_FEW_NODES in refusal.causes)

    def _seconds_until_gangs_terminate(self) -> dict[str, float]:
        """Map each gang that is terminating for good to the seconds until its pods are gone.

        Running services map to infinity, because the run times of their tenant's batch jobs don't apply to them.
        """
        terminating_in_s = {}
        for name, gang in self.loop.tracked.items():
            if name not in self.loop.machine.placed_gangs:
                continue
            alive = [member.pod for member in gang.workload.members if not member.pod.is_finished_or_abandoned]
            if any(pod.owner.kind in well_known.SERVICES for pod in alive) and not all(pod.ends for pod in alive):
                terminating_in_s[name] = math.inf
                continue
            left_s, named = _seconds_until_terminated(alive), any(replacements.keeps_name(pod) for pod in alive)
            if left_s and not (named or replacements.is_wanted(gang.workload.identity, self.loop.view.objects)):
                terminating_in_s[name] = left_s
        return terminating_in_s

    def _leaving(self) -> dict[str, float]:
        """Map each terminating pod or claim outside Muster's plans to the seconds until it is gone, omitting stuck ones."""
        foreign, leaving = self.loop.foreign, {}
        for holder in foreign.terminating:
            users = filter(None, map(self.loop.cache.pod_of, foreign.users_of(holder)))
            if left_s := _seconds_until_terminated(pod for pod in users if not pod.finished):
                leaving[holder] = left_s
        return leaving

    def _withdraw(self, name: str) -> None:
        """Withdraw the published forecast of a gang that has not started, as when it was dequeued for a missing pod."""
        gang, (recorded, recorded_at) = self.loop.tracked.get(name), self._recorded.get(name, (None, -math.inf))
        if gang is not None and name not in self.loop.machine.placed_gangs:
            self._recorded[name] = None, recorded_at
            self.loop.executor.reports.report_unexpected(gang, quiet=recorded is None)

    def _write_news(self) -> None:
        """Publish significantly changed forecasts in statuses and Events, and withdraw those that no longer apply."""
        now, expected = self.loop.clock(), self.loop.expected
        for name in self._reported.keys() - expected.keys():
            del self._reported[name]
            self._withdraw(name)
        self._recorded = {
            name: recorded for name, recorded in self._recorded.items() if name in self.loop.machine.queue.waiting
        }
        announced = 0
        for name, start in expected.items():
            gang, (recorded, recorded_at) = self.loop.tracked.get(name), self._recorded.get(name, (None, -math.inf))
            is_reported = announced < ANNOUNCED and now >= recorded_at + QUIET_S and _is_news(start, recorded, now)
            if gang is not None and (is_reported or _is_news(start, self._reported.get(name), now)):
                self._reported[name] = start
                if is_reported:
                    announced += 1
                    self._recorded[name] = start, now
                self.loop.executor.reports.report_expected(gang, start, now, quiet=not is_reported)


def _seconds_until_terminated(members: Iterable[pods.Pod]) -> float:
    """Return the seconds until all `members` have terminated, or 0 if one is not terminating or all are overdue."""
    left_s = max(map(devices_free.seconds_until_termination_timeout, members), default=0.0)
    return left_s if 0 < left_s < math.inf else 0.0


def _is_news(start: start_times.StartForecast, reported: start_times.StartForecast | None, now: float) -> bool:
    """Return whether to publish a forecast: there is no earlier one, its median has passed, or `start` is outside its range."""
    return reported is None or reported.median < now or not reported.earliest <= start.median <= reported.latest
