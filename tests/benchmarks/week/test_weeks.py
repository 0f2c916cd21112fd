"""Every scheduler gets the same jobs at the same costs in both ways, and Muster lives through ordinary days."""

from dataclasses import replace

import pytest

from benchmarks.week import clusters, demand, measures, replays, runs
from benchmarks.week.checker import estimates
from benchmarks.week.checker.complaints import Rule
from benchmarks.week.demand import HOUR_S, Job
from benchmarks.week.lived import weeks
from benchmarks.week.schedulers import CONFIGURED, MUSTER, PLAIN

NEVER = {
    Rule.HANGS,
    Rule.HELD_STARTS,
    Rule.COVERED,
    Rule.UNSAVED,
    Rule.STRANDED,
    Rule.BELOW_BUDGET,
    Rule.NOTEBOOK_EVICTED,
}
POD_TIMES_S = 100
"""What starting, stopping and recreating pods may add in a lived week."""

every_way = pytest.mark.parametrize(
    ("way", "peer"),
    [
        (runs.MACHINE, ""),
        (runs.MACHINE, PLAIN),
        (runs.LIVED, PLAIN),
        pytest.param(runs.LIVED, "", marks=pytest.mark.slow),
    ],
)


def fates(way, peer, week):
    if way == runs.LIVED:
        return weeks.run(week, peer, checked=True).fates
    return replayed(peer, week).fates


def replayed(peer, week):
    return replays.under_kueue(week, peer) if peer else replays.under_muster(week)


@every_way
@pytest.mark.parametrize(
    ("habits", "owner_waits_s", "lost_s"),
    [({}, 0, 1400 + 120), ({"resumable": True}, 90, 90 + 120), ({"resumable": True, "handles_notice": False}, 0, 1520)],
)
def test_a_reclaim_costs_the_same(way, peer, habits, owner_waits_s, lost_s):
    jobs = Job("loan", "vision", 0, 6000, 12, **habits), Job("own", "speech", 5000, 500, 6)
    borrower, owner = fates(way, peer, demand.Week(clusters.SIXTEEN, HOUR_S, jobs))
    found = owner.wait_s, borrower.wait_s, borrower.lost_s, borrower.completion_s
    expected = owner_waits_s, 500, lost_s, 6500 + lost_s
    assert found == pytest.approx(expected, abs=POD_TIMES_S if way == runs.LIVED else 0.01)
    assert borrower.lost_s == pytest.approx(lost_s, abs=20)


@pytest.mark.parametrize("way", runs.WAYS)
@pytest.mark.parametrize(("peer", "completion_s"), [(PLAIN, 1500), (CONFIGURED, 2000)])
def test_a_job_runs_longer_across_racks_or_waits_for_one(way, peer, completion_s):
    jobs = tuple(Job(f"train-{number}", "vision", number, 1000, 10, 4) for number in range(5))
    found = [each.completion_s for each in fates(way, peer, demand.Week(clusters.NVL72, HOUR_S, jobs))]
    assert found == pytest.approx([1000] * 4 + [completion_s], abs=POD_TIMES_S)


@every_way
@pytest.mark.parametrize("drained", [True, False])
def test_a_job_that_loses_a_node_continues_from_its_checkpoint(way, peer, drained):
    outages = tuple(demand.NodeOutage(node, demand.Span(4000, 3000), drained) for node in ("n00", "n01"))
    week = demand.Week(clusters.SIXTEEN, HOUR_S, (Job("wide", "vision", 0, 5000, 15),), node_outages=outages)
    [fate] = fates(way, peer, week)
    assert (fate.lost_s, fate.completion_s) == pytest.approx((400 + 120, 7000 + 120 + 1400), abs=POD_TIMES_S)


@every_way
@pytest.mark.parametrize(("memory_factor", "waits_s"), [(1, 0), (4, 1000)])
def test_large_memory_requests_keep_a_job_from_free_gpus(way, peer, memory_factor, waits_s):
    small = (Job(f"small-{n}", "speech", 0, 1000, 1, 1, memory_factor=memory_factor) for n in range(3))
    jobs = Job("wide", "speech", 0, 5000, 14), *small, Job("node", "speech", 60, 500)
    *_, last = fates(way, peer, demand.Week(clusters.STREAM, HOUR_S, jobs))
    assert last.wait_s == pytest.approx(waits_s, abs=POD_TIMES_S)


@pytest.mark.parametrize("retries", ["by index", "by job", "plain"])
@pytest.mark.parametrize("peer", [PLAIN, CONFIGURED, pytest.param("", marks=pytest.mark.slow)])
def test_a_job_on_a_dead_node_runs_again_or_hangs_until_the_node_returns(peer, retries):
    jobs = (Job("wide", "vision", 0, 5000, 15, retries=retries),)
    deaths = (demand.NodeOutage("n07", demand.Span(1000, HOUR_S), drained=False),)
    lived = weeks.run(demand.Week(clusters.SIXTEEN, HOUR_S, jobs, deaths=deaths), peer, checked=True)
    # Kubernetes evicts the pod after 300 s, and only a Job without a failure policy replaces a terminating pod.
    removed_s = 30 if not peer else 300 if retries == "plain" else {PLAIN: HOUR_S - 50, CONFIGURED: 390}[peer]
    [recovery_s] = lived.observer.recoveries_s
    assert removed_s < recovery_s < removed_s + 40 and lived.fates[0].finished
    assert {each.rule for each in lived.complaints} == ({Rule.HANGS, Rule.HALF} if removed_s > 900 else set())


@pytest.mark.parametrize("peer", ["", CONFIGURED])
@pytest.mark.parametrize(("outage_s", "count"), [(800, 0), (1000, 1)])
def test_a_wait_within_the_quota_counts_after_a_quarter_of_an_hour(peer, outage_s, count):
    outages = tuple(demand.NodeOutage(node, demand.Span(0, outage_s), True) for node in clusters.SIXTEEN.rack_of)
    jobs = Job("own", "vision", 1, 100, 6), Job("too-large", "vision", 1, 100, 7)
    counts = replayed(peer, demand.Week(clusters.SIXTEEN, HOUR_S, jobs, node_outages=outages)).counts
    assert counts == {measures.BESIDE_IDLE: 0, measures.WITHIN_QUOTA: count, measures.REPEATED: 0}


@pytest.mark.parametrize("peer", ["", CONFIGURED])
def test_a_wait_for_gpus_that_are_not_lent_is_one_beside_idle_gpus(peer):
    jobs = Job("first", "vision", 0, 2000, 14), Job("second", "vision", 1, 100, 2)
    counts = replayed(peer, demand.Week(clusters.LIMITED, HOUR_S, jobs)).counts
    assert counts == {measures.BESIDE_IDLE: 1, measures.WITHIN_QUOTA: 0, measures.REPEATED: 0}


OFFERED = [demand.Arrival(300 * n, 600 + n * 977 % 40_000, (1, 8, 12, 32, 128)[n % 5]) for n in range(2000)]


def test_the_stream_is_one_teams_and_exceeds_its_quota():
    jobs = demand.draw(clusters.STREAM, OFFERED, "a").jobs
    stream, others = ([job for job in jobs if job.tenant == team] for team in ("speech", "vision"))
    assert {(job.gpus, job.memory_factor) for job in stream} == {(1, 1), (1, 2), (1, 4)}
    used = [sum(job.run_s * job.pods * job.pod_blocks for job in own) / demand.WEEK_S for own in (others, stream)]
    assert used == pytest.approx([0.2 * 128, 0.6 * 128], rel=0.02)


@pytest.mark.parametrize("percent", [0, 60, 100])
def test_the_share_of_resumable_jobs_changes_nothing_else(percent):
    offered = [demand.Arrival(300 * n, 600, 1) for n in range(2000)]
    usual, other = demand.draw(clusters.SIXTEEN, offered, "a"), demand.draw(clusters.SIXTEEN, offered, "a", 7, percent)
    flags = [job.resumable for job in other.jobs]
    assert sum(flags) / 20 == pytest.approx(percent, abs=3 * (percent == 60))
    assert replace(usual, jobs=tuple(replace(job, resumable=flags[n]) for n, job in enumerate(usual.jobs))) == other


@pytest.mark.slow
def test_a_sampled_forecast_reaches_the_checker():
    jobs = declared("first", "vision", 0, 5, 16), declared("second", "vision", HOUR_S, 5, 16)
    counts = weeks.run(demand.Week(clusters.SIXTEEN, HOUR_S, jobs), forecasts=True).observer.estimates.counts
    assert +counts == {estimates.ESTIMATED: 1, estimates.INSIDE: 1}


def test_each_draw_has_other_jobs_and_the_same_load():
    first, again, second = (demand.draw(clusters.SIXTEEN, OFFERED, seed) for seed in "aab")
    assert first == again != second
    for week in (first, second):
        assert sum(job.run_s * job.gpus for job in week.jobs) / 128 / demand.WEEK_S == pytest.approx(demand.LOAD)
        assert {job.gpus for job in week.jobs} == {1, 8, 32}


@pytest.mark.slow
def test_a_week_takes_the_same_course_in_every_run():
    loans = (Job(f"loan-{n}", "speech", 20 * (n // 8), 900, 1, 4) for n in range(40))
    owners = (Job(f"own-{n}", "vision", 200 + 100 * (n // 4), 600, 1, 4) for n in range(12))
    week = demand.Week(clusters.SIXTEEN, HOUR_S, (*loans, *owners), new_leaders_s=(350,), failed_write_share=0.05)
    first, second = weeks.run(week), weeks.run(week)
    assert first.observer.evictions and first.failed_writes == second.failed_writes > 0
    assert (first.fates, first.observer.evictions) == (second.fates, second.observer.evictions)


@pytest.mark.parametrize("days", [pytest.param(1, marks=pytest.mark.proof), 7])
def test_muster_lives_through_ordinary_days(traces, days):
    week = runs.Run(runs.LIVED, clusters.SIXTEEN.name, MUSTER, 0, days).week(traces)
    lived = weeks.run(week, checked=True)
    assert lived.failed_writes and lived.observer.evictions, "these days try too little"
    assert all(each.finished and each.completion_s > each.job.run_s + each.lost_s for each in lived.fates)
    assert [each for each in lived.complaints if each.rule in NEVER] == []
    assert lived.observer.gpu_hours.total() == pytest.approx(128 * 24 * days)
    assert lived.observer.wait_hours.total() == pytest.approx(sum(each.wait_s for each in lived.fates) / HOUR_S)


def declared(name, tenant, submit_s, hours, *size):
    return Job(name, tenant, submit_s, hours * HOUR_S, *size, expected_s=round(hours * HOUR_S))


FROZEN_TEAM = (
    declared("chat", "serving", 0, 48, 3, 4),
    declared("finetune", "speech", 10, 48, 6),
    declared("base", "vision", 20, 20, 4),
    declared("sweep", "speech", 30, 10),
    declared("large", "vision", 60, 1 / 6, 4),
    declared("debug", "vision", 18_000, 24, 1, 1),
    declared("extra", "speech", 18_060, 24, 2),
)
RECLAIMED = (
    Job("plain", "vision", 0, 2 * HOUR_S, 16, retries="plain"),
    *(Job(f"own-{n}", "speech", n * HOUR_S / 2, 300, 6) for n in (1, 2)),
)
AFTER_A_WIDE_GANG = (
    Job("wide", "vision", 0, 600, 64, 4, expected_s=360_000),
    *(declared(f"next-{number}", "vision", 100, 10, 16, 4) for number in range(4)),
)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("cluster", "jobs"),
    [(clusters.LIMITED, FROZEN_TEAM), (clusters.SIXTEEN, RECLAIMED), (clusters.NVL72, AFTER_A_WIDE_GANG)],
)
def test_weeks_that_once_froze_a_team_failed_a_job_or_split_a_gang_give_no_complaint(cluster, jobs):
    week = demand.Week(cluster, HOUR_S, jobs)
    assert weeks.run(week).complaints == weeks.run(week, PLAIN).complaints == []
