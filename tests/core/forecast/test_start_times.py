"""When gangs start that wait: in futures with run times of their likes, in the order in which they really would."""

import math
import random

import pytest

from scheduler.core.forecast import past_gangs, start_times
from scheduler.core.gang import decision_machine, events
from scheduler.core.model import gangs
from tests.support.small_core import core, gang

HOUR = 3600.0


class Followed:
    """A machine with the memory of what it did."""

    def __init__(self) -> None:
        self.machine: decision_machine.Machine = core()
        self.past = past_gangs.GangHistory(0.0)

    def handle(self, event: events.Event, now: float) -> None:
        self.past.record_decision(event, self.machine.handle(event, now), now)

    def ran(self, asked: gangs.Gang, now: float, ran_s: float) -> None:
        """Let a gang come, run and end."""
        self.handle(events.GangSubmitted(asked), now)
        self.handle(events.GangFinished(asked.name), now + ran_s)

    def expected(self) -> dict[str, start_times.StartForecast]:
        looks = [
            start_times.simulate_start_times_once(self.machine, self.past, number)
            for number in range(start_times.SIMULATIONS_PER_FORECAST)
        ]
        return start_times.combine_simulations_into_forecasts(looks, self.machine.now)


def test_who_waits_starts_when_gangs_like_those_that_run_have_ended() -> None:
    home = Followed()
    for number in range(8):
        home.ran(gang(f"old-{number}", 6), number * 2 * HOUR, HOUR)
    home.handle(events.GangSubmitted(gang("runs", 6)), 20 * HOUR)
    home.handle(events.GangSubmitted(gang("next", 6)), 20.5 * HOUR)
    held, waiting = len(home.machine.placed_gangs), list(home.machine.queue.waiting)
    start = home.expected()["next"]
    assert 20.5 * HOUR < start.earliest < 21 * HOUR < start.latest and abs(start.median - 21 * HOUR) < 60
    assert start.format_for_users(20.5 * HOUR).startswith("starts in about 30 min (80 % chance that it starts in ")
    assert (len(home.machine.placed_gangs), list(home.machine.queue.waiting)) == (held, waiting), "nothing is changed"
    assert home.expected()["next"] == start, "and the same is said again"


def test_the_first_of_a_batch_to_end_report_when_the_others_will() -> None:
    home = Followed()
    for number in range(6):
        home.ran(gang(f"old-{number}", 1), number * HOUR, 100.0)
    for number in range(6):
        home.handle(events.GangSubmitted(gang(f"sweep-{number}", 1)), 10 * HOUR)
    assert home.past.sample_run_times_s(gang("sweep-1", 1), 0.0) == [100.0] * 6
    home.handle(events.GangFinished("sweep-0"), 15 * HOUR)
    assert home.past.sample_run_times_s(gang("sweep-1", 1), 4.9 * HOUR) == [5 * HOUR]


def test_gangs_that_only_come_together_by_chance_say_nothing_of_each_other() -> None:
    """Requests of many people, two at once every hour, each for a time of its own."""
    home, draw = Followed(), random.Random(1)
    for hour in range(40):
        for name in (f"a-{hour}", f"b-{hour}"):
            home.handle(events.GangSubmitted(gang(name, 1)), hour * HOUR)
        for ran_s, name in sorted(
            (HOUR / 2 * draw.lognormvariate(-1, 0.5), name) for name in (f"a-{hour}", f"b-{hour}")
        ):
            home.handle(events.GangFinished(name), hour * HOUR + min(ran_s, HOUR - 1))
    for name in ("first", "second"):
        home.handle(events.GangSubmitted(gang(name, 1)), 50 * HOUR)
    assert home.past.batch_id("first") != home.past.batch_id("second")
    home.handle(events.GangFinished("first"), 50 * HOUR + 1)
    assert len(home.past.sample_run_times_s(gang("second", 1), 0.0)) > 20


def test_nothing_is_reported_of_a_gang_for_which_no_end_frees_capacity() -> None:
    home = Followed()
    home.handle(events.NodeCordoned("r0n0"), 0)
    home.handle(events.GangSubmitted(gang("small", 1)), 0)
    home.handle(events.GangSubmitted(gang("all", 6)), 0)
    assert home.expected() == {}


@pytest.mark.parametrize("futures", [9, 12, 16])
def test_four_starts_of_five_are_in_the_interval_where_they_are_drawn_as_the_futures_are(futures: int) -> None:
    draw = random.Random(futures)
    inside = 0
    for _ in range(2000):
        *looks, start = (1000 * draw.lognormvariate(0, 2) for _ in range(futures + 1))
        expected = start_times.combine_simulations_into_forecasts([{"next": look} for look in looks], 0.0)["next"]
        inside += expected.earliest <= start <= expected.latest
    assert 0.77 < inside / 2000 < 0.84


def test_an_open_end_is_reported_in_words() -> None:
    assert (
        start_times.StartForecast(600, 2400, math.inf).format_for_users(0)
        == "starts in about 40 min (probably not within 10 min, and possibly much later)"
    )
    assert start_times.StartForecast(600, 2400, 3000).format_for_users(4000) == "was expected to start by now"
