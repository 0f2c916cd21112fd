"""The recent history of submissions and run times, from which start time forecasts are simulated.

The first finished gangs of a batch (gangs submitted together) best predict the rest. For other gangs, each batch counts
as one sample regardless of its size.
"""

from collections import OrderedDict, deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from scheduler.core.forecast import batches, queue_simulations
from scheduler.core.gang import effects, events
from scheduler.core.gang.parts import gang_allocations, run_times
from scheduler.core.model import gangs

MAX_REPLAYED_SUBMISSIONS = 500
"""The maximum number of recent submissions that are replayed as future arrivals."""

MAX_SUBMISSION_AGE_S = 86_400.0
"""The maximum age of a submission that is replayed."""

MIN_HISTORY_S = 1800.0
"""The minimum observation time before submissions are replayed."""

MAX_BATCHES_PER_KIND = 50
"""The number of batches that are remembered for each category of gangs."""

MIN_BATCHES_PER_KIND = 5
"""The number of batches that a category needs before its run times are used."""

REPLAY_SEPARATOR = "/again-"
"""The separator between a gang's name and its replay number. No API object can have such a name."""


@dataclass(slots=True, eq=False)
class GangHistory:
    """The recent submissions and run times of gangs. Values are replaced and never mutated, so copies share them.

    Parameters
    ----------
    since : float
        The time from which the history is complete.
    terminating_gangs : dict of str to float
        Terminating gangs, each with the seconds until its last pod must have terminated. The value is infinite for
        gangs that run until they are deleted.
    terminating_holders : dict of str to float
        The same for foreign holders, such as the remaining pods of a finished gang.
    """

    since: float
    _latest: deque[queue_simulations.Arrival] = field(default_factory=deque)
    _batches: batches.Batches = field(default_factory=batches.Batches)
    _ran_s: OrderedDict[str, tuple[float, ...]] = field(default_factory=OrderedDict)
    _kinds: OrderedDict[run_times.Kind, tuple[str, ...]] = field(default_factory=OrderedDict)
    _running: dict[str, tuple[gangs.Gang, float]] = field(default_factory=dict)
    terminating_gangs: Mapping[str, float] = field(default_factory=dict)
    terminating_holders: Mapping[str, float] = field(default_factory=dict)

    def copy(self) -> GangHistory:
        memories = self._latest, self._batches, self._ran_s, self._kinds, self._running, dict(self.terminating_gangs)
        copies = (memory.copy() for memory in (*memories, dict(self.terminating_holders)))
        return GangHistory(self.since, *copies)  # type: ignore[arg-type]

    def record_already_running_gangs(self, placed_gangs: gang_allocations.PlacedGangs, now: float) -> None:
        """Record the start times of the gangs that are already running."""
        for placed in placed_gangs:
            self._running[placed.gang.name] = placed.gang, now - placed.elapsed_run_time_s(now)

    def record_decision(self, event: events.Event, resulting_effects: Sequence[effects.Effect], now: float) -> None:
        """Update the history from one event and the resulting decisions: submissions, starts, evictions and finishes."""
        match event:
            case events.GangSubmitted(gang):
                self._record_submission(gang, now)
            case events.GangFinished(name) if name in self._running:
                gang, since = self._running.pop(name)
                self._record_run_time(gang, now - since)
            case events.GangCancelled(name):
                self._running.pop(name, None)
        for effect in resulting_effects:
            if isinstance(effect, effects.Start):
                self._running[effect.gang.name] = effect.gang, now
            elif isinstance(effect, effects.Evict):
                self._running.pop(effect.gang.name, None)

    def _record_submission(self, gang: gangs.Gang, now: float) -> None:
        """Record a submission, assign it to a batch, and drop the oldest submissions beyond the limits.

        A batch is a set of identical gangs that were submitted together.
        """
        self._latest.append((now, gang))
        while len(self._latest) > MAX_REPLAYED_SUBMISSIONS or self._latest[0][0] < now - MAX_SUBMISSION_AGE_S:
            self.since = self._latest.popleft()[0]
        self._batches.record_submission(gang, now)

    def _record_run_time(self, gang: gangs.Gang, ran_s: float) -> None:
        """Record a finished gang's run time for its batch, and index the batch by the gang's tenant, template and size.

        A batch is a set of identical gangs that were submitted together.
        """
        batch, ran_s = self.batch_id(gang.name), max(1.0, ran_s)
        self._batches.record_run_time(gang, ran_s)
        batches.store_in_bounded_history(self._ran_s, batch, tuple(sorted((*self._ran_s.pop(batch, ()), ran_s))))
        for kind in (*run_times.same_template_categories(gang), *run_times.fallback_categories(gang)):
            others = (other for other in self._kinds.pop(kind, ()) if other != batch)
            batches.store_in_bounded_history(self._kinds, kind, (*others, batch)[-MAX_BATCHES_PER_KIND:])

    def batch_id(self, gang_name: str) -> str:
        """Return the ID shared by gangs that were submitted together and have similar run times. Each replay has its own."""
        first, again, number = gang_name.partition(REPLAY_SEPARATOR)
        return f"{self._batches.correlated_batch_id(first)}{again}{number}"

    def sample_run_times_s(self, gang: gangs.Gang, ran_s: float) -> list[float]:
        """Return sorted sample run times above `ran_s` for a gang, from its batch or else from similar batches, or [].

        A batch is a set of identical gangs that were submitted together.
        """
        of_batch = self._ran_s.get(self.batch_id(gang.name), ())
        own = [seconds for seconds in of_batch if seconds > ran_s]
        if own and run_times.history_overrides_declared_time(of_batch, gang):
            return own
        for kind in run_times.history_categories(gang):
            known = self._kinds.get(kind, ())
            if len(known) >= MIN_BATCHES_PER_KIND:
                runs = [_median_of_sorted(self._ran_s[batch]) for batch in known if batch in self._ran_s]
                if not run_times.history_overrides_declared_time(runs, gang):
                    break
                return sorted(seconds for seconds in runs if seconds > ran_s) or [2 * ran_s]
        return []

    def replay_submissions_as_arrivals(
        self, now: float, history_offset_fraction: float
    ) -> Iterator[queue_simulations.Arrival]:
        """Yield predicted future submissions by replaying the recent ones in an endless loop, with the same spacing.

        This models the small gangs that will overtake a large one. `history_offset_fraction`, in [0, 1), is where in
        the history the replay begins. Nothing is yielded if the history is too short.
        """
        since = max(self.since, now - MAX_SUBMISSION_AGE_S)
        span_s = now - since
        past = [(time - since, gang) for time, gang in self._latest if time > since]
        if span_s < MIN_HISTORY_S or not past:
            return
        skipped_s, turn = history_offset_fraction * span_s, 0
        while True:
            for after_s, gang in past:
                if after_s >= skipped_s:
                    yield now + after_s - skipped_s, replace(gang, name=f"{gang.name}{REPLAY_SEPARATOR}{turn}")
            skipped_s, turn = skipped_s - span_s, turn + 1


def _median_of_sorted(runs: tuple[float, ...]) -> float:
    """Return the high median of a batch's run times, which are sorted."""
    return runs[len(runs) // 2]
