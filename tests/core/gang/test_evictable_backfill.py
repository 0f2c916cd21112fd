"""With preemption, any job that can restart uses the nodes of a starving gang until that gang evicts it."""

from collections import Counter
from dataclasses import replace

import pytest

from scheduler.core.forecast import queue_simulations
from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.model import gangs, time_limits
from tests.core.gang.small_sites import DAY_S, evicted, job_on_model, machine, run_on, submit, under_new_leader
from tests.core.gang.tenants.teams import B200, L40S, cluster, quota, tenant
from tests.support import installed, small_core
from tests.support.small_core import gang

BACKFILL, RECLAIMED = effects.Eviction.BACKFILL, effects.Eviction.RECLAIMED


def teams(**nominal):
    return tuple(tenant(name, quota(gpus)) for name, gpus in nominal.items())


def reserved(large=None, blocker=None, core=None, **settings):
    """Two nodes that are reserved for `large`. One of them is empty."""
    core = core or machine(**settings)
    submit(core, gang("blocker", 1, expected_s=DAY_S, **blocker or {}), 0)
    submit(core, gang("large", 2, **large or {}), 1)
    core.handle(events.QueueAged(), 1500)
    assert core.reservations.of_starving_gangs
    return core


def guest(name="guest", gpus=4, **fields):
    return gang(name, 1, gpus, **{"expected_s": 5 * DAY_S} | fields)


@pytest.mark.regression
@pytest.mark.parametrize("settings", [{}, {"mode": "skip"}, {"tenants": teams(default=0, other=8)}], ids=str)
@pytest.mark.parametrize("new_leader", [False, True])
def test_a_job_runs_until_the_starving_gang_can_start_and_gets_its_notice(settings, new_leader):
    core = reserved(**settings)
    submit(core, guest(notice_s=120.0), 2000)
    core = under_new_leader(core, 2500) if new_leader else core
    assert "guest" in core.placed_gangs and not core.notices.given
    assert not evicted(core.handle(events.GangFinished("blocker"), 4000))
    assert core.notices.given["guest"].reason is BACKFILL
    assert evicted(core.handle(events.Tick(), 4120)) == [("guest", BACKFILL)] and "large" in core.placed_gangs


@pytest.mark.parametrize(
    ("fields", "settings"),
    [
        ({"movable": False}, {}),
        ({"preemptible": False}, {}),
        ({"serves": True}, {}),
        ({}, {"preempt": False}),
        ({}, {"limits": time_limits.TimeLimits(min_runtime_s=600)}),
    ],
    ids=str,
)
def test_what_could_not_be_evicted_waits(fields, settings):
    core = reserved(**settings)
    submit(core, guest(**fields), 2000)
    assert "guest" not in core.placed_gangs


def test_a_job_starts_only_once_it_is_known_to_outlive_an_eviction():
    config = installed.queue(patience_s=1000.0)
    core = reserved(core=decision_machine.Machine(small_core.compiled(small_core.NAMES[:2]), config))
    for name in ("fails", "guest"):
        submit(core, guest(name), 2000)
    assert len(core.placed_gangs) == 1
    core.handle(events.RestartChecked("guest"), 2001)
    assert "guest" in core.placed_gangs


@pytest.mark.parametrize(
    ("protects", "ends"),
    [
        (events.BudgetsChanged("guest", 1), events.BudgetsChanged("guest", 0)),
        (events.GangLacksRetries("guest"), events.GangLacksRetries("guest", False)),
    ],
)
def test_a_backfiller_is_not_evicted_while_it_is_protected(protects, ends):
    core = reserved()
    submit(core, guest(), 2000)
    core.handle(protects, 2001)
    assert not evicted(core.handle(events.GangFinished("blocker"), 3000))
    assert evicted(core.handle(ends, 3001)) == [("guest", BACKFILL)]


@pytest.mark.parametrize("resumable", [False, True])
def test_under_kueue_only_a_resumable_job_is_evicted_against_the_policy_of_its_cluster_queue(resumable):
    admitted = gangs.QueueAdmission("team")
    core = reserved({"admitted_by": admitted})
    submit(core, guest(admitted_by=admitted, resumable=resumable), 2000)
    assert ("guest" in core.placed_gangs) == resumable


def test_a_forecast_expects_the_starving_gang_before_its_backfiller_ends():
    core = reserved()
    submit(core, guest(), 2000)
    assert next(
        queue_simulations.QueueSimulation(
            core.copy(), core.run_time_history.estimate_total_run_time_s
        ).simulate_gang_starts()
    ) == (DAY_S, "large")


# With quotas.


@pytest.mark.regression
@pytest.mark.parametrize("new_leader", [False, True])
@pytest.mark.parametrize("host_waits", [False, True])
def test_a_gang_that_takes_over_a_reservation_inherits_its_backfillers(host_waits, new_leader):
    core = reserved(tenants=teams(default=0, web=0, urgent=0), reservation_idle_percent=100.0)
    submit(core, guest(tenant="web"), 2000)
    if not host_waits:
        core.handle(events.GangCancelled("large"), 2000)
    submit(core, gang("urgent", 2, tenant="urgent", priority=10), 2100)
    core.handle(events.QueueAged(), 3500)
    core = under_new_leader(core, 3600) if new_leader else core
    assert [each.owner.name for each in core.reservations.of_starving_gangs] == ["urgent"]
    assert evicted(core.handle(events.GangFinished("blocker"), 4000)) == [("guest", BACKFILL)] * host_waits


def test_a_borrower_is_evicted_for_another_tenant_until_its_quota_covers_it():
    for nominal, victims in ((0, [("guest", BACKFILL)]), (4, [])):
        core = reserved(tenants=teams(default=0, web=0, other=8))
        submit(core, guest(tenant="web"), 2000)
        core.handle(events.TenantsChanged(teams(default=0, web=nominal, other=4)), 2500)
        assert "guest" in core.placed_gangs and evicted(core.handle(events.GangFinished("blocker"), 3000)) == victims


@pytest.mark.parametrize("nominal", [4, 8], ids=["would borrow", "within its quota"])
@pytest.mark.parametrize("resumable", [False, True])
def test_only_a_resumable_job_uses_the_nodes_of_another_tenant_within_its_quota(nominal, resumable):
    """A borrower would get cover when the blocker ends, and could then delay the other tenant's gang for days."""
    core = reserved(blocker={"tenant": "web"}, tenants=teams(default=8, web=nominal))
    submit(core, guest(tenant="web", resumable=resumable), 2000)
    assert ("guest" in core.placed_gangs) == resumable


def full_of_borrowers(**fields):
    """Three nodes are reserved for `large` of the tenant `a`. Tenant `b` has them all, and borrows two."""
    core = machine(3, tenants=teams(a=8, b=4))
    for node in range(3):
        run_on(core, node, gang(f"b{node}", 1, tenant="b", expected_s=DAY_S, **fields), now=node)
    submit(core, gang("large", 3, tenant="a"), 10)
    core.handle(events.QueueAged(), 1500)
    assert len(core.reservations.of_starving_gangs[0].nodes) == 3
    return core


@pytest.mark.regression
@pytest.mark.parametrize("new_leader", [False, True])
def test_a_job_within_its_quota_reclaims_on_the_nodes_of_its_own_tenant(new_leader):
    core = full_of_borrowers()
    assert submit(core, guest(tenant="a"), 2000) == [("b2", RECLAIMED)] and "guest" in core.placed_gangs
    core = under_new_leader(core, 2500) if new_leader else core
    core.handle(events.GangCancelled("b2"), 3000)
    core.handle(events.GangFinished("b1"), 3000)
    assert (
        evicted(core.handle(events.GangFinished("b0"), 4000)) == [("guest", BACKFILL)] and "large" in core.placed_gangs
    )


@pytest.mark.parametrize("notice_s", [0.0, 120.0])
def test_small_jobs_share_one_victim_there_also_behind_one_that_cannot_restart(notice_s):
    core = full_of_borrowers(notice_s=notice_s)
    victims = submit(core, guest("task", 1, tenant="a", movable=False), 2000)
    for name in "wxyz":
        victims += submit(core, guest(name, 1, tenant="a"), 2000)
    victims += evicted(core.handle(events.Tick(), 2120))
    assert victims == [("b2", RECLAIMED)] and set(core.queue.waiting) == {"large", "task", "b2"}


def test_a_job_does_not_reclaim_what_the_starving_gang_would_take_from_it_at_once():
    core = machine(2, tenants=teams(a=4, b=4))
    submit(core, gang("borrower", 2, tenant="b", expected_s=DAY_S), 0)
    submit(core, gang("large", 2, tenant="a"), 10)
    core.handle(events.QueueAged(), 1500)
    assert core.reservations.of_starving_gangs and not submit(core, guest(tenant="a"), 2000)


# Gangs with `preemptionPolicy: Never`.

HOUR_S = 3600.0
NEVER_CASES = {
    "higher priority": ((), {"priority": 10}, {}),
    "borrowers": (teams(default=0, web=0, urgent=0), {"priority": 10, "tenant": "urgent"}, {"tenant": "web"}),
    "within its quota": (teams(default=0, web=0, urgent=8), {"tenant": "urgent"}, {"tenant": "web"}),
}


def running(core):
    return {each.gang.name for each in core.placed_gangs}


def reservation_owners(core):
    return [each.owner.name for each in core.reservations.of_starving_gangs]


@pytest.mark.parametrize("new_leader", [False, True])
@pytest.mark.parametrize("mode", ["quick", "skip"])
@pytest.mark.parametrize("case", NEVER_CASES)
def test_a_gang_that_never_preempts_takes_over_the_reservation_and_ends_the_backfill(case, mode, new_leader):
    tenants, polite, backfiller = NEVER_CASES[case]
    core = reserved(tenants=tenants, mode=mode, reservation_idle_percent=100.0)
    submit(core, guest(notice_s=120.0, **backfiller), 2000)
    submit(core, gang("polite", 2, preempts=False, **polite), 2100)
    core.handle(events.QueueAged(), 3500)
    core = under_new_leader(core, 3600) if new_leader else core
    assert {"blocker", "guest"} == running(core) and not core.notices.given
    assert not evicted(core.handle(events.GangFinished("blocker"), 4000))
    assert evicted(core.handle(events.Tick(), 4120)) == [("guest", BACKFILL)] and running(core) == {"polite"}
    assert not evicted(core.handle(events.GangFinished("polite"), 5000)) and running(core) == {"large"}


def start_times(core, jobs):
    """Submit each (time, gang, run time), end the runs on time, and return when each gang has first started."""
    due, starts, ends, now = list(jobs), {}, {}, 0.0
    run_s = {job.name: seconds for _, job, seconds in jobs}
    while due or ends:
        upcoming = [(end, events.GangFinished(name)) for name, end in ends.items()]
        upcoming += [(at, events.GangSubmitted(job)) for at, job, _ in due[:1]]
        upcoming += [
            (core.next_timer_at(), events.Tick()),
            (core.next_change_due_to_waiting_at(now), events.QueueAged()),
        ]
        now, event = min(upcoming, key=lambda each: each[0])
        if isinstance(event, events.GangSubmitted):
            del due[0]
        for each in core.handle(event, now):
            if isinstance(each, effects.Start):
                starts.setdefault(each.gang.name, now)
                ends[each.gang.name] = now + run_s[each.gang.name]
        ends = {name: end for name, end in ends.items() if name in core.placed_gangs}
    return starts


@pytest.mark.regression
@pytest.mark.parametrize(
    ("tenants", "fields"), [((), {"priority": 1}), (teams(default=0, b=16), {"tenant": "b"})], ids=["priority", "quota"]
)
def test_a_gang_that_never_preempts_does_not_wait_for_the_run_of_a_host(tenants, fields):
    """It would wait for 62 hours behind `host`, and for 19 behind `late`, which is expected to end before `guest`."""
    core = machine(4, tenants=tenants, patience_s=4 * HOUR_S, reservation_idle_percent=50.0)
    jobs = [
        (0, gang("blocker", 1, expected_s=20 * HOUR_S, tenant=fields.get("tenant", "default")), 20 * HOUR_S),
        (60, gang("host", 4, expected_s=600.0), 48 * HOUR_S),
        (5 * HOUR_S, guest(expected_s=30 * HOUR_S), 30 * HOUR_S),
        (6 * HOUR_S, gang("polite", 4, preempts=False, **fields), HOUR_S),
        (16 * HOUR_S, guest("late", expected_s=9 * HOUR_S), 9 * HOUR_S),
    ]
    starts = start_times(core, jobs)
    assert starts["guest"] == 5 * HOUR_S and starts["polite"] == (6 + 14) * HOUR_S


@pytest.mark.parametrize("case", NEVER_CASES)
def test_a_gang_that_never_preempts_evicts_no_backfiller_before_its_host_could_start(case):
    tenants, polite, backfiller = NEVER_CASES[case]
    core = reserved(tenants=tenants, reservation_idle_percent=100.0)
    submit(core, guest(**backfiller), 2000)
    assert not submit(core, gang("polite", 1, preempts=False, **polite), 2100)
    assert not evicted(core.handle(events.QueueAged(), 3500)) and reservation_owners(core) == ["polite"]
    assert not evicted(core.handle(events.GangFinished("blocker"), 4000)) and running(core) == {"guest", "polite"}


def reserved_for_a_smaller_host(guests, host_gpus):
    """Three nodes: `blocker` runs on two, and the `guests` backfill on the third."""
    core = machine(3, reservation_idle_percent=100.0)
    submit(core, gang("blocker", 2, expected_s=DAY_S), 0)
    submit(core, gang("large", host_gpus // 2, 2), 1)
    core.handle(events.QueueAged(), 1500)
    for each in guests:
        submit(core, each, 2000)
        assert core.gang_history.history_of(each.name).hosts == ("large",)
    return core


@pytest.mark.parametrize(("host_gpus", "polite_gpus"), [(10, 10), (10, 12), (12, 10), (12, 12)])
@pytest.mark.parametrize(
    "guests", [[guest("one", 2), guest("two", 2)], [gang("elastic", 2, 2, expected_s=5 * DAY_S, min_member=1)]], ids=len
)
def test_a_gang_that_never_preempts_takes_no_more_from_backfillers_than_their_host_would(
    guests, host_gpus, polite_gpus
):
    def count_remaining_gpus(*rivals):
        core = reserved_for_a_smaller_host(guests, host_gpus)
        for each in rivals:
            submit(core, each, 2100)
        core.handle(events.QueueAged(), 3500)
        core.handle(events.GangFinished("blocker"), 4000)
        kept = {
            each.name: 2 * len(core.placed_gangs[each.name].placement.grants)
            for each in guests
            if each.name in running(core)
        }
        return Counter(kept), running(core)

    anyway, _ = count_remaining_gpus()
    kept, started = count_remaining_gpus(gang("polite", polite_gpus // 2, 2, priority=10, preempts=False))
    assert kept >= anyway
    assert ("polite" in started) == (polite_gpus <= host_gpus)


def test_a_gang_that_never_preempts_evicts_none_of_the_hosts_other_victims():
    """`large` can start by evicting `guest` and `low`, as soon as `blocker` has ended."""
    core = machine(3, reservation_idle_percent=100.0)
    submit(core, gang("blocker", 1, expected_s=DAY_S), 0)
    submit(core, gang("low", 1, expected_s=DAY_S, priority=-1), 0)
    submit(core, gang("large", 3), 1)
    core.handle(events.QueueAged(), 1500)
    submit(core, guest(), 2000)
    submit(core, gang("polite", 3, priority=10, preempts=False), 2100)
    core.handle(events.QueueAged(), 3500)
    assert not evicted(core.handle(events.GangFinished("blocker"), 4000)) and running(core) == {"guest", "low"}
    assert evicted(core.handle(events.GangFinished("low"), 5000)) == [("guest", BACKFILL)]


def test_a_gang_that_never_preempts_ends_the_backfill_for_its_quota_before_it_is_starving():
    core = reserved(tenants=teams(default=0, urgent=8))
    submit(core, guest(), 2000)
    submit(core, gang("polite", 2, preempts=False, tenant="urgent"), 2100)
    assert evicted(core.handle(events.GangFinished("blocker"), 2101)) == [("guest", BACKFILL)]
    assert running(core) == {"polite"}


def test_a_gang_that_never_preempts_evicts_nobody_once_the_host_is_gone():
    core = reserved(reservation_idle_percent=100.0)
    submit(core, guest(), 2000)
    submit(core, gang("polite", 2, priority=10, preempts=False), 2100)
    core.handle(events.QueueAged(), 3500)
    core.handle(events.GangCancelled("large"), 3510)
    assert not evicted(core.handle(events.GangFinished("blocker"), 4000)) and reservation_owners(core) == ["polite"]


# Node pools.


@pytest.mark.regression
@pytest.mark.parametrize("new_leader", [False, True])
@pytest.mark.parametrize("tenants", [(), teams(default=0)], ids=["no quotas", "Tenants"])
def test_a_starving_gang_does_not_evict_the_backfiller_of_another_pool(tenants, new_leader):
    """`guest` has a node in each pool. It has overtaken `host`, but was running before `later` was submitted."""
    config = installed.queue(patience_s=1000.0, tenants=tenants, reservation_idle_percent=100.0)
    core = installed.HealthyMachine(cluster(2, 1), config)
    submit(core, job_on_model("blocker", L40S, 1, 24), 0)
    submit(core, job_on_model("host", L40S, 2, 1), 1)
    core.handle(events.QueueAged(), 1500)
    roles = (job_on_model("", L40S, 1, 0).roles[0], replace(job_on_model("", B200, 1, 0).roles[0], name="other"))
    submit(core, gangs.Gang("guest", roles, expected_s=5 * DAY_S), 2000)
    assert "guest" in core.placed_gangs
    submit(core, job_on_model("later", B200, 1, 1), 2100)
    assert not evicted(core.handle(events.QueueAged(), 3500))
    core = under_new_leader(core, 3600) if new_leader else core
    assert "guest" in core.placed_gangs and sorted(reservation_owners(core)) == ["host", "later"]
    assert evicted(core.handle(events.GangFinished("blocker"), 4000)) == [("guest", BACKFILL)]
    assert {each.gang.name for each in core.placed_gangs} == {"host", "later"}
