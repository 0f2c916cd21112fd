"""Untidy events in a record leave the answer of a capacity plan as it is, or a note names the cause."""

import functools
import json
import random

import polars as pl
import pytest

from scheduler.core.model import names
from scheduler.kubectl import finished_jobs, record_files
from scheduler.programs.observer import records
from simulator.fleet import fleets
from simulator.trace import traces
from tests.kubectl import plugin
from tests.programs.observer import clusters, untidy_days
from tests.programs.observer.untidy_days import MISTAKES, STEPS, Day, Plan
from tests.simulator import command_line

pytestmark = pytest.mark.regression


def mistake(day, name, step, phase="", **job):
    return day.at(step, functools.partial(day.submit, name, phase, **job)).at(step + 1, day.withdraw, name)


def add_untidy_events(day, dice):
    """Add some events, and return for each the words of its note. Only a renamed Tenant may change the answer."""
    notes = []
    for name in dice.sample(sorted(MISTAKES), dice.randint(1, 3)):
        mistake(day, name, dice.randrange(STEPS - 1), dice.choice(["", "Rejected"]))
        notes.append(("rejected by Muster", f"job-{name}#"))
    for name in dice.sample(sorted(clusters.RACKS), dice.randint(0, 2)):
        day.at(dice.randrange(1, STEPS), day.replace_node, name)
        notes.append(("gone when the record was saved", name))
    if dice.random() < 0.5:
        day.at(dice.randrange(1, STEPS), day.restart_observer, dice.choice([0, 40]))
        notes.append(("the observer was down",))
    if renames := dice.random() < 0.4:
        day.at(dice.randrange(1, STEPS), day.rename_tenant)
        notes.append(("no Tenant for the jobs of ml",))
    return notes, renames


@pytest.mark.parametrize("seed", range(6))
def test_untidy_events_keep_the_answer_or_are_named(tmp_path, seed):
    clean = Plan(Day(tmp_path / "clean", seed).save())
    assert clean.trusted and "more hgx-h100" in clean.answer and not clean.notes("left out")
    day = Day(tmp_path / "untidy", seed)
    notes, may_differ = add_untidy_events(day, random.Random(seed))
    untidy = Plan(day.save())
    assert [words for words in notes if not untidy.notes(*words)] == []
    assert may_differ or (untidy.answer, untidy.trusted) == (clean.answer, True)


@pytest.fixture(scope="module")
def clean(tmp_path_factory):
    return Plan(Day(tmp_path_factory.mktemp("day") / "clean").save())


@pytest.fixture
def day(tmp_path):
    return Day(tmp_path / "day")


def test_every_command_leaves_out_the_mistakes_of_an_earlier_release(day, clean):
    day.cluster.accepted("tenants", "small", namespaces=["ml"], quotas=[{"nominal": 0, "borrowingLimit": 0}])
    mistake(day, "over-quota", 2, pods=1, notes={})
    labels = {"labels": {names.TENANT: "small"}}
    for plural, name in (("jobs", "over-quota"), ("pods", "over-quota-0")):
        day.at(2, day.cluster.change, plural, name, lambda item: item["metadata"].update(labels))
    for name in MISTAKES:
        mistake(day, name, 3)
    saved = day.save()
    plan = Plan(saved)
    assert plan.answer == clean.answer and plan.notes("6 jobs left out: rejected by Muster")
    code, _, err = command_line.call("compare", saved, "--policy", "packing", "--workers", "1")
    assert code == 0 and "6 jobs left out: rejected by Muster" in err


def test_a_rejection_that_only_the_scheduler_can_explain_is_left_out(day, clean):
    saved = mistake(day, "tainted", 3, "Rejected", pods=4).save()
    plan = Plan(saved)
    assert plan.answer == clean.answer and plan.notes("rejected by Muster", "job-tainted")
    listed = finished_jobs.listed(record_files.load(saved), "", "", 0, 100)["jobs"]
    assert [job["outcome"] for job in listed if job["name"] == "job-tainted"] == ["rejected"]


def test_a_job_that_was_deleted_while_it_waited_is_demand(day):
    plan = Plan(mistake(day, "impatient", 3, "Waiting", pods=4).save())
    assert plan.notes("never started, replayed", "job-impatient") and not plan.notes("rejected")


@pytest.mark.parametrize("phase", ["", "Rejected"])
def test_a_rejected_job_that_still_exists_counts_only_if_more_nodes_help(day, phase):
    plan = Plan(day.at(3, day.submit, "typo-level", phase).at(3, day.submit, "too-big", phase).save())
    assert plan.notes("left out", "job-typo-level") and plan.notes("counted as demand", "job-too-big")
    assert int(plan.answer.partition(": ")[2].split()[0]) >= 5


def test_a_job_that_was_rejected_waits_from_its_acceptance(day):
    cluster = day.cluster.start().at(100)
    day.submit("late", "Rejected", pods=1)
    cluster.at(200).stop().at(210).start().at(900)
    day.phase("late", "Waiting")
    cluster.at(1000).ungate("late-0").bind(late_0="n0").at(1100).finish("late-0")
    [job] = finished_jobs.listed(cluster.files(), "", "", 0, 1)["jobs"]
    assert (job["outcome"], job["waitS"]) == ("succeeded", 100)


def test_a_node_that_is_not_ready_at_the_end_counts(day, clean):
    plan = Plan(day.at(STEPS + 1, day.set_ready, "n3", "False").save())
    assert plan.answer == clean.answer and plan.notes("counted as usable", "n3")


@pytest.mark.parametrize(("before", "after"), [(2, 6), (6, 3)])
def test_the_plan_starts_from_the_last_nodes_and_calibrates_on_those_of_each_moment(day, before, after):
    for name in list(day.nodes):
        day.remove_node(name)
    for number in range(before):
        day.add_node(f"m{number}")
    for number in range(min(before, after), max(before, after)):
        day.at(8, day.add_node if after > before else day.remove_node, f"m{number}")
    saved = day.save()
    plan = Plan(saved)
    assert len(list(fleets.read(str(saved)).nodes())) == after
    assert plan.trusted and plan.notes("calibration uses the nodes of each moment")
    assert plan.notes("joined the cluster") if after > before else plan.notes("had up to 6")


def test_a_pool_that_has_scaled_to_zero_is_replayed_at_its_largest(day):
    cluster = day.cluster.start().job("a", 1).bind(a_0="n0").at(100).finish("a-0").at(200)
    record_files.save(cluster.delete("nodes", *clusters.RACKS).at(300).files(), day.folder / "saved")
    fleet = fleets.read(str(day.folder / "saved"))
    assert len(list(fleet.nodes())) == 4 and "no usable GPU nodes" in fleets.notes(fleet)[-1]


def test_a_job_that_needs_a_node_that_is_gone_is_left_out(day, clean):
    cluster = day.cluster
    day.at(1, cluster.put, "nodes", clusters.node("old", pool="old"))
    day.at(1, lambda: cluster.job("legacy", 1, nodeSelector={"pool": "old"}).bind(legacy_0="old"))
    plan = Plan(day.at(2, cluster.finish, "legacy-0").at(2, cluster.delete, "nodes", "old").save())
    assert plan.answer == clean.answer and plan.notes("ran on nodes that are gone", "job-legacy")


async def test_a_row_can_be_deleted_from_a_saved_record(day):
    trace = day.save() / records.TRACE
    trace.write_text("".join(line for line in trace.read_text().splitlines(True) if "job-work-3-0" not in line))
    answer = json.loads((await plugin.call("report", "--from", trace.parent, "-o", "json")).out)
    assert answer["assumptions"][0] == "trace.csv lacks 1 row that the saved record had."
    assert untidy_days.GOAL in Plan(trace.parent).answer


async def test_a_node_is_gone_as_soon_as_it_is_deleted(day):
    cluster = day.cluster.start().at(100)
    store = cluster.observer.cache.store
    [kind] = (kind for kind in store.kinds if kind.name == "nodes")

    def saved_nodes(at):
        record_files.save(cluster.at(at).files(), day.folder / str(at))
        return len(list(fleets.read(str(day.folder / str(at))).nodes()))

    store._miss(kind, ("", "n0"))  # as the watch does, which leaves a placeholder
    day.add_node("n0-v2")
    assert saved_nodes(130) == 4
    day.add_node("n0", "a")
    assert saved_nodes(135) == 5


@pytest.mark.parametrize(
    ("label", "settings", "tenant"),
    [
        ("nope", {}, "ml"),
        ("closed", {}, "ml"),
        ("open", {}, "open"),
        ("of-the-file", {"quotas": "quotas.yaml"}, "of-the-file"),
        ("closed", {"quotas": "quotas.yaml"}, "ml"),
    ],
)
def test_a_tenant_label_counts_only_if_the_scheduler_accepts_it(tmp_path, label, settings, tenant):
    cluster = clusters.Cluster(tmp_path, settings=settings)
    cluster.accepted("tenants", "closed").accepted("tenants", "open", namespaces=["ml"]).start()
    cluster.pod("a", labels={names.TENANT: label}).bind(a="n0").at(100).finish("a")
    [job] = finished_jobs.listed(cluster.files(), "", "", 0, 1)["jobs"]
    assert job["tenant"] == tenant


@pytest.mark.parametrize(("phase", "outcome"), [("", "deleted"), ("Rejected", "rejected")])
def test_a_rejected_job_is_left_out_although_one_of_its_pods_ran(day, clean, phase, outcome):
    mistake(day, "too-big", 3, phase).at(3, lambda: day.cluster.ungate("too-big-0").bind(too_big_0="n0"))
    saved = day.save()
    plan = Plan(saved)
    assert plan.answer == clean.answer and plan.notes("rejected by Muster", "job-too-big")
    listed = finished_jobs.listed(record_files.load(saved), "", "", 0, 100)["jobs"]
    assert [job["outcome"] for job in listed if job["name"] == "job-too-big"] == [outcome]


def test_a_note_says_that_a_record_has_lost_its_pod_runs(day):
    trace = day.save() / records.TRACE
    pl.read_csv(trace, infer_schema=False).drop("pod_runs").write_csv(trace)
    assert any("the column pod_runs is missing" in note for note in traces.read(trace).notes)
