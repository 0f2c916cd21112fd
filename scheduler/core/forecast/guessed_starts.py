"""Finds the waiting gangs whose start depends on run times that are only guessed; see `RunTimes.is_guess`.

One notebook can decide a wait among a hundred jobs with declared run times, so counting the guesses says little. Two
simulations with median run times show what they decide: in the second, the guessed gangs run much longer.
"""

import functools
from collections.abc import Callable

from scheduler.core.forecast import futures, past_gangs, start_times
from scheduler.core.gang import decision_machine
from scheduler.core.gang.parts import deadlines
from scheduler.core.model import gangs

LONGER = 4.0
"""How many times as long the guessed gangs run on in the second simulation, and at least `deadlines.UNKNOWN_S`."""

LATER = 2.0
"""A start depends on the guesses if that multiplies its wait by more than this. They then make up a third of it."""


def find(
    machine: decision_machine.MachineView, past: past_gangs.PastGangs, start_timer: Callable[[], Callable[[], bool]]
) -> set[str]:
    """Return the names of the waiting gangs whose forecast start depends strongly on run times that are only guessed.

    `start_timer` is called as each simulation begins, and returns a function that says whether its time is up.
    """
    present = (each.gang for each in (*machine.held, *machine.queue.waiting.values()))
    guessed = {gang.name for gang in present if gang.name not in past.ending and machine.runs.is_guess(gang)}
    if not guessed:
        return set()

    def lasts(longer: set[str], gang: gangs.Gang, ran_s: float) -> float:
        total_s = start_times.run_time_s(machine, past, gang, ran_s, 0.5)
        return ran_s + max(LONGER * (total_s - ran_s), deadlines.UNKNOWN_S) if gang.name in longer else total_s

    def waits_s(longer: set[str]) -> dict[str, float]:
        future = futures.Future(machine.copy(), functools.partial(lasts, longer), leaving=past.leaving)
        starts = start_times.starts_in(future, start_times.STEPS, start_timer(), (1.0, 1.0))
        return {name: start - machine.now + start_times.GRAIN_S for name, start in starts.items()}

    usual_s, longer_s = waits_s(set()), waits_s(guessed)
    return {name for name, wait_s in usual_s.items() if longer_s[name] > LATER * wait_s}
