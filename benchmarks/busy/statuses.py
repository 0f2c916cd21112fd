"""The age of waiting gangs' statuses and forecasts on the busy cluster, and whether its forecasts hold.

The ages are taken in virtual time, which is charged with the processor time of decisions and of statuses. Statuses are
composed as the control loop does, but without pods, and are not sent to an API server. Forecasts have a process of their
own, so they are timed apart.
"""

import functools
import itertools
import math
import pickle
import statistics
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from unittest import mock

from benchmarks import figure
from benchmarks.busy import clusters
from scheduler.controller.messages import cause_finders, forecast_grounds, wait_summaries, waits
from scheduler.controller.writer import start_bursts
from scheduler.core.forecast import past_gangs, start_times
from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.gang.diagnosis import diagnoses
from scheduler.inputs.cluster import cached_objects, caches, fleet
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs
from scheduler.programs.service.loop import capacity_offers
from scheduler.programs.service.replica import forecast_workers, forecasts

FIRST = 100
WATCHED_S = 300.0
LEARNED = 20
"""The number of earlier runs of each team."""

SMALL, FOLLOWED_S = clusters.Size(nodes=60, departments=1, teams=7, waiting=160), 4 * clusters.HOUR
"""The cluster whose starts are compared with their forecasts. The large one would take minutes."""


@dataclass
class Run:
    """A busy cluster, with what the leader remembers for its forecasts."""

    cluster: clusters.Cluster
    past: past_gangs.GangHistory

    @classmethod
    def warm(cls, size: clusters.Size, seed: int = 0) -> Run:
        """Make up a past, which would take minutes to play: the gangs that started in the last hour arrived then."""
        cluster, past = clusters.Cluster(size, seed), past_gangs.GangHistory(clusters.START - clusters.HOUR)
        machine = cluster.machine
        for each in sorted(machine.placed_gangs, key=lambda each: -each.elapsed_run_time_s(machine.now)):
            if 0 < (ran_s := each.elapsed_run_time_s(machine.now)) < clusters.HOUR:
                past.record_decision(events.GangSubmitted(cluster.draw(each.gang.tenant)), (), machine.now - ran_s)
        for gang in map(cluster.draw, LEARNED * sorted({each.gang.tenant for each in machine.placed_gangs})):
            machine.run_time_history.record_run_time(gang, cluster._run_s[gang.name])
        past.record_already_running_gangs(machine.placed_gangs, machine.now)
        return cls(cluster, past)

    def handle(self, event: events.Event, now: float) -> list[effects.Effect]:
        decided = self.cluster.machine.handle(event, now)
        self.cluster.follow(decided)
        self.past.record_decision(event, decided, now)
        return decided

    def forecast(self) -> tuple[forecast_workers.Expectations, float]:
        """Return a forecast, and its processor time with that of copying the machine to another process."""
        machine, began = self.cluster.machine, time.process_time()
        with mock.patch.object(time, "monotonic", time.process_time):
            expected = forecast_workers.looked(*pickle.loads(pickle.dumps((machine.copy(), self.past.copy()))))
        founded = forecast_grounds.founded(machine, expected, {})
        return {name: expected[name] for name in founded}, time.process_time() - began

    def status_ages(self) -> tuple[float, float, str]:
        """Return the highest ages among the first and among all gangs. A status ages from the next change of capacity."""
        machine, search = self.cluster.machine, capacity_offers.OfferSearch(time.process_time)
        cache, now, end = caches.ClusterCache(mock.Mock()), machine.now, machine.now + WATCHED_S
        outdated, (event, at) = dict.fromkeys(machine.queue.waiting, now), self.cluster.next_event()
        first_s = all_s = spent_s = count = 0.0
        while now < end:
            now = max(now, min(at, search.due(machine)))
            first = [entry.gang.name for entry in itertools.islice(machine.queue.entries_in_order(), FIRST)]
            first_s = max(first_s, now - min(outdated.get(name, now) for name in first))
            all_s = max(all_s, now - min(outdated.values(), default=now))
            began, version = time.process_time(), machine.snapshot.version
            while at <= now:
                self.handle(event, at)
                event, at = self.cluster.next_event()
            if machine.snapshot.version != version:
                outdated = {name: outdated.get(name, now) for name in machine.queue.waiting}
            decided = time.process_time()
            for name, _ in search.turn(machine, now):
                assert message(machine, cache, name)
                outdated.pop(name, None)
                count += 1
            spent_s += time.process_time() - decided
            now += time.process_time() - began
        return first_s, all_s, f"{count / WATCHED_S:.1f} statuses a second take {spent_s / WATCHED_S:.0%} of a core"

    def starts(self, seconds: float) -> dict[str, float]:
        """Go on for some time, and return the first start of each gang."""
        machine, found = self.cluster.machine, dict[str, float]()
        end, waiting = machine.now + seconds, set(machine.queue.waiting)
        while machine.now < end and not waiting <= found.keys():
            for effect in self.cluster.step():
                if isinstance(effect, effects.Start):
                    found.setdefault(effect.gang.name, machine.now)
        return found


def message(machine: decision_machine.Machine, cache: caches.ClusterCache, name: str) -> str:
    """Compose the status message of a waiting gang."""
    refusal, (namespace, _, short) = diagnoses.diagnose_why_gang_waits(machine, name), name.partition("/")
    assert refusal is not None
    identity, owner = observed_gangs.Identity(namespace, short, "Job"), pods.Owner("batch/v1", "Job", short, name)
    wait = waits.Wait(
        cache=cache,
        machine=machine,
        compiled=fleet.Compiled(machine.scoring, {}, {}, (), (), {}),
        objects=cached_objects.CachedObjects(cache),
        workload=observed_gangs.ObservedGang(identity, owner, machine.queue.waiting[name].gang),
        refusal=refusal,
        planned=False,
        for_kueue=False,
        avoids_nodes=False,
        companions=(),
        budgets=(),
        reserved_until={},
        idle={},
        cooldown_end=lambda _: 0.0,
        overdue=lambda _: "",
    )
    return wait_summaries.summarize(
        wait, cause_finders.run_cause_finders(wait, cause_finders.WAITING_GANG_FINDERS), lambda _: None
    ).message


def inside(
    expected: Mapping[str, start_times.StartForecast], starts: Mapping[str, float], now: float
) -> tuple[float, str]:
    """Return the percentage of starts inside their interval, from all bounds that had passed at the last start."""
    pairs, end = [(each, starts.get(name, math.inf)) for name, each in expected.items()], max(starts.values())
    early = [start < each.earliest for each, start in pairs if min(start, each.earliest) <= end]
    late = [start > each.latest for each, start in pairs if each.latest <= end]
    width = statistics.median((each.latest - now + 1) / (each.earliest - now + 1) for each, _ in pairs)
    note = f"{sum(early)} of {len(early)} early, {sum(late)} of {len(late)} late; bounds are {width:.1f} times apart"
    return 100 * (1 - statistics.fmean(early) - statistics.fmean(late)), note


def _accuracy() -> tuple[float, str]:
    run = Run.warm(SMALL)
    now, (expected, _) = run.cluster.machine.now, run.forecast()
    return inside(expected, run.starts(FOLLOWED_S), now)


def measurements() -> Iterator[tuple[str, figure.Measurement]]:
    """Yield the figures. Each age includes the longest time that a write waits for starts."""
    run = functools.cache(lambda: Run.warm(clusters.Size()))
    forecast, ages = functools.cache(lambda: run().forecast()), functools.cache(lambda: run().status_ages())
    delay_s = start_bursts.MAX_DELAY_S
    # A forecast is as old as its copy of the machine, and stands until the next one has ended.
    yield (
        "age of a forecast",
        lambda: (2 * forecast()[1] + forecasts.REST_S + delay_s, f"one takes {forecast()[1]:.1f} s"),
    )
    yield "waiting gangs with a forecast", lambda: 100 * len(forecast()[0]) / len(run().cluster.machine.queue.waiting)
    yield "age of a status, first 100 gangs", lambda: ages()[0] + delay_s
    yield "age of a status, all gangs", lambda: (ages()[1] + delay_s, ages()[2])
    yield "starts inside the 80 % interval", _accuracy
