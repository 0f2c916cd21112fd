"""The arithmetic of the contest: quality, medians, ratios, and what is left of a run that was saved."""

import dataclasses

import pytest

from benchmarks import figure
from benchmarks.cluster import jobs
from benchmarks.rivals import contest, progress, results, rows

GOOD = progress.Quality(0, 50, 0)


def pod(job, rank, node=None, gated=False):
    spec = {"nodeName": node, "schedulingGates": [{"name": "any"}] if gated else []}
    return {"metadata": {"name": f"{job}-{rank}", "labels": {jobs.NAME_LABEL: job}}, "spec": spec}


def rounds(contestant, *seconds, quality=GOOD, cpu_s=None):
    used = cpu_s or {"kube-scheduler": 1.0, "muster-scheduler": 1.0, "kueue": 1.0, "volcano": 1.0}
    return [
        results.Measurement("small-claims", contestant, number, each, pods=200, cpu_s=used, quality=quality)
        for number, each in enumerate(seconds, 1)
    ]


def figures(taken):
    return {each.figure.partition(": ")[0]: each for each in figure.take("rivals", results.measurements(taken))}


def test_quality_counts_racks_nodes_and_gangs_that_lack_pods():
    seen = progress.Progress(size=2)
    places = {"one-rack": ("a1", "a1"), "two-racks": ("a2", "b1"), "half": ("b1", None), "waiting": (None, None)}
    for job, nodes in places.items():
        for rank, node in enumerate(nodes):
            seen.see(pod(job, rank, node), 0.0)
    assert seen.whole() == 2
    assert seen.quality({"a1": "a", "a2": "a", "b1": "b"}) == progress.Quality(1, 3, 1)


def test_a_pod_that_was_deleted_is_not_bound_and_its_replacement_counts_once():
    seen = progress.Progress(size=2)
    seen.see(pod("j", 0, "a"), 0.0)
    seen.forget(pod("j", 0, "a"))
    assert seen.quality({"a": "a"}) == progress.Quality(0, 0, 0)
    seen.see(pod("j", 1, "b"), 1.0)
    assert seen.whole() == 0
    seen.see(pod("j", "0-again", "b"), 2.0)
    assert (seen.whole(), len(seen.reached["bound"]), seen.deleted) == (1, 2, 1)
    assert seen.placed == {"j": {"j-1": "b", "j-0-again": "b"}}


def test_the_timeline_has_the_first_sight_of_each_stage():
    seen = progress.Progress(size=2)
    events = [pod("j", 0, gated=True), pod("j", 1, gated=True), pod("j", 0), pod("j", 1, "a"), pod("j", 0, "a")]
    for now, each in enumerate([*events, events[-1]], 11):
        seen.see(each, now)
    assert seen.timeline(10) == {"created": [1, 2], "ungated": [3, 4], "bound": [4, 5]}


def test_the_ratio_is_to_the_rival_with_the_least_median_and_stock_is_no_rival():
    taken = rounds("muster", 4, 5, 60) + rounds("kueue", 9, 6, None) + rounds("native", 1, None, None)
    ratio = figures(taken + rounds("volcano", 2, 20, 30) + rounds("stock", 1))["claims, times the fastest rival"]
    assert (ratio.value, ratio.ok, ratio.note) == (9 / 5, True, "muster 5 s, kueue 9 s")


@pytest.mark.parametrize(
    ("row", "wanted"),
    [
        ("small-claims", {"claims": 1.5}),
        ("small-plugin", {"schedulerName": 1.5, "gates": 2}),
        ("limited-plugin", {"schedulerName": 1.5}),
    ],
)
def test_each_way_has_its_own_rivals(row, wanted):
    times = {"muster": 4, "muster-binds": 2, "native": 3, "kueue": 9, "volcano": 8}
    taken = [dataclasses.replace(*rounds(name, seconds), row=row) for name, seconds in times.items()]
    assert {name.partition(",")[0]: each.value for name, each in figures(taken).items() if "times" in name} == wanted


@pytest.mark.parametrize(
    ("ours", "theirs", "why"), [(None, 5, "muster has not finished"), (5, None, "no rival has finished")]
)
def test_an_unfinished_row_has_no_ratio(ours, theirs, why):
    taken = rounds("muster", ours) + rounds("kueue", theirs)
    ratio = figures(taken)["claims, times the fastest rival"]
    assert ratio.ok is False and why in ratio.note
    assert [line[3] for line in results.table(taken, 500).rows].count("unfinished") == 1


def test_one_worse_measure_of_quality_misses_the_bound():
    taken = rounds("muster", 1, quality=progress.Quality(0, 51, 0)) + rounds(
        "kueue", 2, quality=progress.Quality(3, 50, 0)
    )
    worse = figures(taken)["worse measures of quality"]
    assert (worse.value, worse.ok, worse.note) == (1, False, "nodes_used 51, kueue 50")


def test_only_musters_own_processes_are_compared_with_stock():
    taken = rounds("muster", 1, cpu_s={"muster-scheduler": 2.0, "kube-scheduler": 1.0, "etcd": 5.0})
    taken += rounds("stock", 1, cpu_s={"kube-scheduler": 8.0, "etcd": 5.0})
    assert figures(taken)["CPU per pod, times stock"].value == 0.25


def test_a_saved_run_goes_on_with_what_it_lacks_in_rotated_order(tmp_path):
    path, saved = tmp_path / "saved.json", contest.Saved(500)
    for each in rounds("muster", 1.0) + rounds("kueue", None):
        saved.add(each, path)
    wanted = contest.Wanted(tuple(rows.rows()), ("muster", "kueue", "stock"), rounds=2)
    left = contest.turns(wanted, contest.Saved.read(path), with_claims=True)
    assert [(number, name, [row.name.partition("-")[0] for row in own]) for number, name, own in left] == [
        (1, "muster", ["large"]),
        (1, "kueue", ["large"]),
        (1, "stock", ["small"]),
        (2, "kueue", ["small", "large"]),
        (2, "stock", ["small"]),
        (2, "muster", ["small", "large"]),
    ]
