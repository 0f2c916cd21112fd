"""Finds the waiting gangs whose start depends on run times that are only guessed; see `RunTimes.is_estimate_a_guess`.

One notebook can decide a wait among a hundred jobs with declared run times, so counting the guesses says little. Two
simulations with median run times show what they decide: in the second, the guessed gangs run much longer.
"""

import functools
from collections.abc import Callable

from scheduler.core.forecast import past_gangs, queue_simulations, start_times
from scheduler.core.gang import decision_machine
from scheduler.core.gang.parts import deadlines
from scheduler.core.model import gangs

RUN_TIME_FACTOR = 4.0
"""How many times as long the guessed gangs run on in the second simulation, and at least `deadlines.DEFAULT_RUN_TIME_S`."""

WAIT_FACTOR_THRESHOLD = 2.0
"""A start depends on the guesses if that multiplies its wait by more than this. They then make up a third of it."""


def gangs_with_unreliable_forecast(
    machine: decision_machine.MachineView,
    history: past_gangs.GangHistory,
    start_time_limit: Callable[[], Callable[[], bool]],
) -> set[str]:
    """Return the names of the waiting gangs whose forecast start depends strongly on run times that are only guessed.

    `start_time_limit` is called as each simulation begins, and returns a function that says whether its time is up.
    """
    present = (each.gang for each in (*machine.placed_gangs, *machine.queue.waiting.values()))
    guessed = {
        gang.name
        for gang in present
        if gang.name not in history.terminating_gangs and machine.run_time_history.is_estimate_a_guess(gang)
    }
    if not guessed:
        return set()

    def lasts(longer: set[str], gang: gangs.Gang, ran_s: float) -> float:
        total_s = start_times.run_time_at_quantile_s(machine, history, gang, ran_s, 0.5)
        return (
            ran_s + max(RUN_TIME_FACTOR * (total_s - ran_s), deadlines.DEFAULT_RUN_TIME_S)
            if gang.name in longer
            else total_s
        )

    def waits_s(longer: set[str]) -> dict[str, float]:
        future = queue_simulations.QueueSimulation(
            machine.copy(), functools.partial(lasts, longer), terminating_holders=history.terminating_holders
        )
        starts = start_times.run_until_waiting_gangs_start(
            future, start_times.MAX_SIMULATED_EVENTS, start_time_limit(), (1.0, 1.0)
        )
        return {name: start - machine.now + start_times.RESOLUTION_S for name, start in starts.items()}

    usual_s, longer_s = waits_s(set()), waits_s(guessed)
    return {name for name, wait_s in usual_s.items() if longer_s[name] > WAIT_FACTOR_THRESHOLD * wait_s}
