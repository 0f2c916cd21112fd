"""Resumable gangs are moved for larger pods, and backfill on reserved nodes until the starving gang can start."""

import math
from dataclasses import replace
from unittest import mock

import pytest

from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.gang.preemption import covered_gangs, move_search
from scheduler.core.model import node_constraints, time_limits
from tests.core.gang.small_sites import DAY_S, evicted, machine, run_on, submit, under_new_leader
from tests.core.gang.tenants import teams
from tests.support import installed, small_core
from tests.support.small_core import gang

MOVED, BACKFILL = effects.Eviction.MOVED, effects.Eviction.BACKFILL
LOANS = (teams.tenant("default", teams.quota(0)), teams.tenant("web", teams.quota(0)))
SETTINGS = [{}, {"preempt": False}, {"mode": "skip"}, {"tenants": LOANS}, {"tenants": LOANS, "preempt": False}]


def scattered(fields=None, **settings):
    """Two nodes of four GPUs, each with a job of one. Only `small` is resumable."""
    core = machine(**settings)
    run_on(core, 0, gang("small", 1, 1, **{"resumable": True} | (fields or {})))
    run_on(core, 1, gang("fixed", 1, 1, resumable=False))
    return core


@pytest.mark.parametrize("settings", [*SETTINGS, {"mode": "fifo"}, {"mode": "easy"}])
def test_a_gang_moves_after_its_minimum_time_and_its_notice(settings):
    core = scattered({"notice_s": 120.0}, **settings)
    assert not submit(core, gang("node", 1), 10) and core.next_timer_at() == 300
    assert not evicted(core.handle(events.Tick(), 300)) and core.next_timer_at() == 420
    assert evicted(core.handle(events.Tick(), 420)) == [("small", MOVED)]
    assert not core.queue.waiting and core.next_timer_at() == math.inf
    core.check_invariants()


@pytest.mark.parametrize(
    ("fields", "settings"),
    [
        *(({key: False}, {}) for key in ("resumable", "movable", "preemptible")),
        ({"resumable": None}, {}),
        ({"serves": True}, {}),
        ({"priority": 1}, {}),
        ({}, {"evicts_resumable": False}),
        ({}, {"limits": time_limits.TimeLimits(DAY_S)}),
    ],
)
def test_some_gangs_neither_move_nor_backfill(fields, settings):
    assert not submit(scattered(fields, **settings), gang("node", 1), 400)
    core = reserved(preempt=False, **settings)
    submit(core, guest(**fields), 2000)
    assert ("guest" in core.placed_gangs) == ("priority" in fields)
    assert not evicted(core.handle(events.GangFinished("blocker"), 3000))


def test_a_gang_moves_only_once_its_job_is_known_to_outlive_that():
    core = decision_machine.Machine(small_core.compiled(small_core.NAMES[:2]), installed.queue())
    run_on(core, 0, gang("small", 1, 1, resumable=True))
    run_on(core, 1, gang("fixed", 1, 1))
    assert not submit(core, gang("node", 1), 400)
    assert evicted(core.handle(events.RestartChecked("small"), 401)) == [("small", MOVED)]


@pytest.mark.parametrize(
    ("protects", "ends"),
    [
        (events.BudgetsChanged("small", 1), events.BudgetsChanged("small", 0)),
        (events.GangLacksRetries("small"), events.GangLacksRetries("small", False)),
        (
            events.RestartChecked("small", node_constraints.NodeConstraints(closed=("r0n1",))),
            events.RestartChecked("small"),
        ),
        (events.NodeCordoned("r0n1"), events.NodeUncordoned("r0n1")),
    ],
)
def test_a_move_waits_for_the_end_of_an_obstacle(protects, ends):
    core = scattered()
    core.handle(protects, 0)
    assert not submit(core, gang("node", 1), 400)
    assert evicted(core.handle(ends, 500)) == [("small", MOVED)]


def test_gangs_do_not_break_a_shared_budget_together():
    core = scattered()
    run_on(core, 0, gang("second", 1, 1, resumable=True), 1)
    core.handle(events.BudgetAllows("both", 1), 0)
    for name in ("small", "second"):
        core.handle(events.BudgetsChanged(name, 0, (("both", 1),)), 0)
    assert not submit(core, gang("node", 1), 400)
    assert len(evicted(core.handle(events.BudgetAllows("both", 2), 500))) == 2


def test_nothing_is_searched_if_too_few_gpus_are_free_or_the_pods_are_no_larger():
    core = scattered(preempt=False)
    with mock.patch.object(move_search, "find_moves") as search:
        submit(core, gang("too-many", 2), 400)
        submit(core, gang("small-pods", 4, 1, "node"), 400)
    assert not search.called and len(core.queue.waiting) == 2 and core.next_timer_at() == math.inf


def test_a_tenant_sets_the_default_for_its_children():
    family = teams.tenant("lab", resumable=True), teams.tenant("default", parent="lab")
    assert not submit(scattered({"resumable": False}, tenants=family), gang("node", 1), 400)
    core = scattered({"resumable": None}, tenants=(family[0], replace(family[1], resumable=False)))
    assert not submit(core, gang("node", 1), 400)
    assert evicted(core.handle(events.TenantsChanged(family), 500)) == [("small", MOVED)]


@pytest.mark.parametrize(("nominal", "theirs"), [(2, 4), (1, 4), (0, 0), (2, 0)])
def test_a_gang_moves_whoever_covers_it(nominal, theirs):
    core = scattered(tenants=(teams.tenant("default", teams.quota(nominal)), teams.tenant("web", teams.quota(theirs))))
    assert submit(core, gang("node", 1, tenant="web"), 400) == [("small", MOVED)]


def covered(core):
    cover = covered_gangs.CoveredGangs.from_state(core)
    return {each.gang.name for each in core.placed_gangs if cover.count_pods_within_quota(each.gang)}


def test_a_moved_gang_keeps_its_cover_until_another_eviction():
    core = scattered(tenants=(teams.tenant("default", teams.quota(1)), teams.tenant("web", teams.quota(0))))
    assert covered(core) == {"small"}
    assert submit(core, gang("node", 1, tenant="web"), 400) == [("small", MOVED)]
    assert covered(core) == covered(under_new_leader(core, 500)) == {"small"}
    core.handle(events.EvictionRequested("small", effects.Eviction.PREEMPTED), 600)
    core.handle(events.Tick(), 700)
    assert "small" in core.placed_gangs and covered(core) == {"fixed"}


@pytest.mark.parametrize("mode", ["quick", "skip"])
@pytest.mark.parametrize("restarts", [False, True])
def test_the_time_between_moves_doubles(mode, restarts):
    core, moved_at = machine(mode=mode), []
    submit(core, gang("small", 1, 1, resumable=True), 0)
    for now in range(300, 5000, 300):
        core = under_new_leader(core, now) if restarts else core
        run_on(core, 1 - core.placed_gangs["small"].placement.grants[0].node, gang("fixed", 1, 1), now=now)
        moved_at += [now] * len(submit(core, gang("node", 1), now))
        for name in ("node", "fixed"):
            core.handle(events.GangCancelled(name), now)
    assert moved_at == [300, 600, 1200, 2400, 4800]


def test_the_run_time_that_is_learned_is_that_of_all_runs():
    core = scattered()
    submit(core, gang("node", 1), 400)
    with mock.patch.object(type(core.run_time_history), "record_run_time") as learn:
        core.handle(events.GangFinished("small"), 1000)
    assert learn.call_args.args[1] == 1000


def reserved(fields=None, blocker=None, **settings):
    """Two nodes that are reserved for `large`. One of them is empty."""
    core = machine(**settings)
    submit(core, gang("blocker", 1, expected_s=DAY_S, **blocker or {}), 0)
    submit(core, gang("large", 2, **fields or {}), 1)
    core.handle(events.QueueAged(), 1500)
    assert core.reservations.of_starving_gangs
    return core


def guest(**fields):
    return gang("guest", 1, **{"resumable": True, "expected_s": 5 * DAY_S} | fields)


@pytest.mark.parametrize("settings", SETTINGS)
@pytest.mark.parametrize("restarts", [False, True])
def test_a_backfiller_is_evicted_when_the_starving_gang_can_start(settings, restarts):
    core = reserved({"resumable": True}, **settings)
    [before] = core.reservations.of_starving_gangs
    submit(core, guest(notice_s=120.0), 2000)
    core = under_new_leader(core, 2500) if restarts else core
    assert "guest" in core.placed_gangs and not core.notices.given
    assert [each.review_at for each in core.reservations.of_starving_gangs] == [before.review_at]
    assert not evicted(core.handle(events.GangFinished("blocker"), 4000))
    assert core.notices.given["guest"].reason is BACKFILL
    assert evicted(core.handle(events.CheckpointWritten("guest"), 4010)) == [("guest", BACKFILL)]
    assert "large" in core.placed_gangs and core.queue.waiting["guest"].deadline == 3000
    assert not evicted(core.handle(events.QueueAged(), 9 * DAY_S)), "the two take no turns"


def test_a_backfiller_without_an_end_leaves_the_reservation_its_prospect():
    core = reserved(blocker={"time_limit_s": 20 * DAY_S})
    submit(core, guest(), 2000)
    core.handle(events.QueueAged(), 10 * DAY_S)
    assert evicted(core.handle(events.GangFinished("blocker"), 11 * DAY_S)) == [("guest", BACKFILL)]


def test_a_gang_that_ran_before_the_reservation_is_not_evicted():
    core = reserved(blocker={"resumable": True})
    assert not evicted(core.handle(events.QueueAged(), 2000)) and "blocker" in core.placed_gangs


def test_a_backfiller_stays_if_a_node_of_the_starving_gang_is_lost():
    core = reserved()
    submit(core, guest(), 2000)
    [node] = small_core.nodes_of(core.placed_gangs["blocker"].placement, core)
    core.handle(events.NodeFailed(node), 3000)
    assert "guest" in core.placed_gangs


def test_a_gang_that_fits_elsewhere_leaves_the_reserved_nodes():
    core = machine(3)
    run_on(core, 0, gang("blocker", 1, 3, expected_s=DAY_S))
    run_on(core, 2, gang("service", 1, 1, serves=True))
    submit(core, gang("large", 2), 1)
    core.handle(events.QueueAged(), 1500)
    submit(core, gang("guest", 1, 1, resumable=True, expected_s=5 * DAY_S), 2000)
    assert small_core.nodes_of(core.placed_gangs["guest"].placement, core) == ["r0n2"]


@pytest.mark.parametrize("fields", [{"preempts": False}, {"keeps_order": True}])
def test_nobody_backfills_where_the_starving_gang_could_not_evict(fields):
    core = reserved(fields)
    submit(core, guest(), 2000)
    assert "guest" not in core.placed_gangs


@pytest.mark.parametrize("nominal", [0, 4])
def test_another_tenant_evicts_a_backfiller_even_if_that_has_got_cover(nominal):
    core = reserved(tenants=LOANS, preempt=False)
    submit(core, guest(tenant="web"), 2000)
    core.handle(events.TenantsChanged((LOANS[0], teams.tenant("web", teams.quota(nominal)))), 2500)
    assert "guest" in core.placed_gangs and evicted(core.handle(events.GangFinished("blocker"), 3000)) == [
        ("guest", BACKFILL)
    ]


def test_a_borrower_that_could_get_cover_backfills_for_another_tenant():
    core = reserved(blocker={"tenant": "web"}, tenants=(LOANS[0], teams.tenant("web", teams.quota(4))), preempt=False)
    submit(core, guest(tenant="web"), 2000)
    assert "guest" in core.placed_gangs
    assert evicted(core.handle(events.GangFinished("blocker"), 3000)) == [("guest", BACKFILL)]


@pytest.mark.regression
def test_a_borrower_does_not_evict_a_covered_backfiller_that_would_reclaim_its_gpus():
    core = reserved(blocker={"tenant": "web"}, tenants=(LOANS[0], teams.tenant("web", teams.quota(4))), preempt=True)
    submit(core, guest(tenant="web"), 2000)
    assert "guest" in core.placed_gangs and evicted(core.handle(events.GangFinished("blocker"), 3000)) == []
    core.handle(events.GangFinished("guest"), 4000)
    assert "large" in core.placed_gangs
