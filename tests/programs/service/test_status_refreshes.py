"""No status of a long queue grows old, and none is computed while nothing changes."""

import asyncio
import math
from unittest import mock

import pytest

from scheduler.core.gang import events
from scheduler.core.gang.parts.reserved_capacity import Purpose, Reservation
from scheduler.core.model import gangs
from scheduler.programs.service.loop import capacity_offers, reporters, status_refreshes
from tests.support import clocks, episodes, mock_clusters
from tests.support.small_core import core, gang


def queue_of(length):
    machine = core(offers=())
    machine.handle(events.GangSubmitted(gang("runs", 6)), 0)
    for number in range(length):
        machine.queue.add(gang(f"g{number}", 1), number + 1, 0)
    return machine, capacity_offers.OfferSearch(clock=lambda: 0.0)


def until_idle(machine, search, now):
    refreshed = []
    while (due := search.due(machine)) < math.inf:
        now = max(now, due)
        assert now < 1000
        refreshed += [name for name, _ in search.turn(machine, now)]
    return refreshed


def test_replicas_that_wait_for_their_unit_are_refreshed_in_a_short_queue_too():
    machine, search = queue_of(0)
    for name in ("prefill-0", "prefill-1", "decode-0"):
        stage = name.partition("-")[0]
        own = gangs.Replica("InferencePool ml/chat", stage, service=gangs.ServiceName("ml", "Deployment", stage))
        machine.handle(events.GangSubmitted(gang(name, 1, replica=own, serves=True)), 0)
    assert sorted(until_idle(machine, search, 0)) == ["decode-0", "prefill-0", "prefill-1"]
    search.follow_units(machine, [machine.queue.waiting["prefill-0"].submitted_gang])
    assert sorted(until_idle(machine, search, 100)) == ["decode-0", "prefill-1"]


@pytest.mark.slow
@pytest.mark.regression
def test_under_constant_change_the_front_is_refreshed_each_minute_and_all_within_five():
    machine, search = queue_of(2000)
    refreshed_at = dict.fromkeys(machine.queue.gang_names_in_order(), 0.0)
    for now in (step / 2 for step in range(700)):
        search.forget()
        refreshed_at.update((name, now) for name, _ in search.turn(machine, now))
        times = list(refreshed_at.values())
        assert now - min(times[:16]) < 10 and now - min(times[:100]) < 50 and now - min(times) < 290


def test_one_change_refreshes_each_status_once_also_of_gangs_that_have_left_the_head():
    machine, search = queue_of(30)
    assert sorted(until_idle(machine, search, 0)) == sorted(machine.queue.waiting)
    machine.queue.add(gang("urgent", 1, priority=1), 99, 20)
    search.forget()
    assert sorted(until_idle(machine, search, 20)) == sorted(machine.queue.waiting)


def refreshed_after_a_change(machine, search, shown):
    refreshed, now = [], 0.0
    while (due := search.due(machine)) < math.inf:
        now = max(now, due)
        for name, _ in search.turn(machine, now):
            refreshed.append(name)
            search.note_unchanged(machine, name, shown, now)
    return refreshed


@pytest.mark.regression
def test_behind_the_front_one_unchanged_status_confirms_those_that_show_the_same():
    machine, search = queue_of(1000)
    machine.queue.add(gang("larger", 2), 2000, 0)
    refreshed = refreshed_after_a_change(machine, search, lambda name: name == "g777")
    front = machine.queue.gang_names_in_order()[: status_refreshes.FRONT]
    assert {*front, "g777", "larger"} <= set(refreshed) and len(refreshed) < len(front) + 30


def test_no_status_is_confirmed_across_a_gang_that_has_a_reservation():
    machine, search = queue_of(300)
    owner = machine.queue.waiting["g250"]
    machine.reservations.add(Reservation(Purpose.STARVING, owner.gang, owner.key, frozenset({"r0n0"})))
    assert {"g250", "g251"} <= set(refreshed_after_a_change(machine, search, lambda _: ""))


@clocks.virtual
async def test_the_control_loop_explains_few_of_many_equal_jobs_after_a_change_that_concerns_none(
    tmp_path, monkeypatch
):
    mock_clusters.quiet_scheduler(monkeypatch)
    monkeypatch.setattr(status_refreshes, "FRONT", 2)
    monkeypatch.setattr(capacity_offers, "LOOKED", 2)
    async with episodes.running_cluster(tmp_path, "hgx-h100=1", {}) as cluster:
        for number in range(16):
            cluster.submit(mock_clusters.Gang(f"train-{number:02}", "job", 1, 8))
            await asyncio.sleep(1)
        await asyncio.sleep(30)
        real = reporters.Reporter.summary
        with mock.patch.object(reporters.Reporter, "summary", autospec=True, side_effect=real) as summary:
            cluster.home.scheduler.loop.offer_search.forget()
            cluster.home.scheduler.loop.cache.pending.wake.set()
            await asyncio.sleep(30)
        assert 3 <= summary.call_count <= 5
