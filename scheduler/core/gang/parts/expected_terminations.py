"""The running gangs that are about to end, and how long queued gangs wait for the rest of their devices."""

import math
from dataclasses import dataclass, field

from scheduler.core.gang.parts import gang_allocations, queues

EXPECTED_S = 30.0
"""How long after the end of one pod the rest of its gang is expected to follow."""

WAIT_S = 35.0
"""The longest delay of a start. A pod that ignores SIGTERM takes the default grace period, and a moment to be removed."""


@dataclass(slots=True, eq=False)
class ExpectedTerminations:
    """Tracks the running gangs that are expected to end within seconds, and the queued gangs that wait for them.

    A new leader starts without this state, since a change of leader takes about as long as `WAIT_S`.

    Attributes
    ----------
    _expected : dict of str to float
        Until when the end of each gang is expected. It is infinite for workers whose leader has ended.
    _waits : dict of (RequestGroupKey, bool) to float
        When the wait of identical gangs ends. They share it, or each would wait anew behind the one before. Gangs that
        fit already have another than those that would evict, so that the second does not use up the first.
    """

    _expected: dict[str, float] = field(default_factory=dict)
    _waits: dict[tuple[queues.RequestGroupKey, bool], float] = field(default_factory=dict)

    def copy(self) -> ExpectedTerminations:
        return ExpectedTerminations(dict(self._expected), dict(self._waits))

    def expect_termination(self, name: str, now: float) -> None:
        """Expect the end of a running gang, because some of its pods or its peers have ended without replacements."""
        self._expected[name] = max(now + EXPECTED_S, self._expected.get(name, now))

    def record_end_and_expect_worker_exits(
        self, ended: gang_allocations.PlacedGang, placed_gangs: gang_allocations.PlacedGangs
    ) -> None:
        """Record that a gang has ended. If it led a service's replica, its workers are expected to end next."""
        self._expected.pop(ended.gang.name, None)
        if ended.gang.serves:
            self._expected |= {
                each.gang.name: math.inf for each in placed_gangs if ended.gang.name in each.gang.parents
            }

    def gangs_about_to_end(
        self, placed_gangs: gang_allocations.PlacedGangs, now: float
    ) -> list[gang_allocations.PlacedGang]:
        """Return the running gangs that are expected to end within moments."""
        return [placed_gangs[name] for name in self._expected if self._is_about_to_end(name, placed_gangs, now)]

    def _is_about_to_end(self, name: str, placed_gangs: gang_allocations.PlacedGangs, now: float) -> bool:
        """Return whether a gang is still placed and expected to end. Workers with a placed leader are not."""
        until = self._expected[name]
        if name not in placed_gangs or until <= now:
            return False
        return until < math.inf or not any(parent in placed_gangs for parent in placed_gangs[name].gang.parents)

    def get_or_set_wait_deadline(self, group: queues.RequestGroup, already_fits: bool, now: float) -> float:
        """Let a request group wait for the gangs that are about to end, and return when its wait ends.

        A group that `already_fits` waits only for a better placement. That wait has a deadline of its own.
        """
        return self._waits.setdefault((group.key, already_fits), now + WAIT_S)

    def end_wait_of_group(self, group: queues.RequestGroup, already_fits: bool) -> None:
        """End a request group's wait after it has succeeded, so that the next wait gets its full time."""
        if self._waits:
            self._waits.pop((group.key, already_fits), None)
            self._waits.pop((group.key, False), None)

    def next_wait_expiry(self) -> float:
        """Return when a wait or an expected termination next times out, or infinity if no gang is waiting."""
        return min([*self._waits.values(), *self._expected.values()]) if self._waits else math.inf

    def drop_expired_entries(self, placed_gangs: gang_allocations.PlacedGangs, now: float) -> None:
        """Drop the waits and expected terminations that have timed out.

        Call this after a scheduling pass, so that the gangs whose wait has ended are tried first.
        """
        self._waits = {key: until for key, until in self._waits.items() if until > now}
        self._expected = {
            name: until for name, until in self._expected.items() if self._is_about_to_end(name, placed_gangs, now)
        }
