"""The record while Muster schedules: its gate, its set-up, and the loop of saving, comparing and looking again."""

import csv
import json
import re

import pytest
import yaml

from scheduler.core.model import names
from scheduler.kubectl import finished_jobs, record_files
from scheduler.programs.installation import observer_findings
from scheduler.programs.observer import observer_config, records
from simulator.observed import histories
from simulator.trace import traces
from tests.kubectl import plugin
from tests.programs.observer import clusters
from tests.simulator import command_line
from tests.simulator.command_line import without_plots  # noqa: F401  a fixture

GATED = {"schedulingGates": [{"name": names.GATE}]}
COSTS = {"appliesTo": {"cluster": True}, "runTime": {"crossingPercent": {"rack": 25}}}


def scheduling(folder, **settings):
    folder.mkdir(exist_ok=True)
    return clusters.Cluster(folder, settings={"preempt": "execute", **settings})


def run(cluster, name, start, end, nodes, **how):
    pods = [f"{name}-{index}" for index in range(len(nodes))]
    cluster.at(start).ungate(*pods).bind(**dict(zip(pods, nodes, strict=True)))
    return cluster.at(end).finish(*pods, **how)


def evict(cluster, name):
    condition = {"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"}
    cluster.change("pods", name, lambda pod: pod["status"].update(conditions=[condition]))
    return cluster.finish(name, phase="Failed").at(cluster.now + 1).delete("pods", name)


def test_time_at_the_gate_is_waiting(tmp_path):
    cluster = scheduling(tmp_path).start().at(100).job("a", 2, **GATED).at(500)
    assert cluster.jobs() == [("ml/job-a#1", "waiting", 100, 100, None, 500)]
    assert run(cluster, "a", 700, 900, ["n0", "n1"]).jobs() == [("ml/job-a#1", "ended", 100, 100, 700, 900)]


def test_time_at_another_gate_is_not(tmp_path):
    gates = [{"name": names.GATE}, {"name": "example.com/data"}]
    cluster = scheduling(tmp_path).start().at(100).job("a", 1, schedulingGates=gates)
    cluster.at(400).change("pods", "a-0", lambda pod: pod["spec"].update(GATED))
    assert run(cluster, "a", 700, 900, ["n0"]).jobs() == [("ml/job-a#1", "ended", 100, 400, 700, 900)]


def test_a_held_job_waits_from_its_release(tmp_path):
    cluster = scheduling(tmp_path).start().at(100).job("a", 1, {names.PREFIX + "hold": "true"}, **GATED).at(400)
    assert cluster.jobs()[0][1] == "suspended"
    cluster.change("jobs", "a", lambda job: job["metadata"].update(annotations={}))
    assert run(cluster, "a", 700, 900, ["n0"]).jobs() == [("ml/job-a#1", "ended", 100, 400, 700, 900)]


def test_a_hold_takes_only_its_own_length_off_the_wait(tmp_path):
    cluster = scheduling(tmp_path).start().at(100).job("a", 1, **GATED)
    for time, notes in ((200, {names.HOLD: "true"}), (230, {}), (300, {names.HOLD: "true"}), (320, {})):
        cluster.at(time).change("jobs", "a", lambda job, notes=notes: job["metadata"].update(annotations=notes))
    assert run(cluster, "a", 700, 900, ["n0"]).jobs() == [("ml/job-a#1", "ended", 100, 150, 700, 900)]
    assert finished_jobs.listed(cluster.files(), "", "", 0, 1)["jobs"][0]["waitS"] == 550


@pytest.mark.parametrize(
    ("part", "fields", "outcome"),
    [
        ("status", {"conditions": [{"type": "FailureTarget", "status": "True"}]}, "failed"),
        ("spec", {"suspend": True}, "suspended"),
        ("spec", {}, "deleted"),
    ],
)
def test_the_job_says_why_its_pods_were_deleted(tmp_path, part, fields, outcome):
    cluster = scheduling(tmp_path).start().job("a", 1, **GATED).at(10).ungate("a-0").bind(a_0="n0").at(50)
    cluster.change("jobs", "a", lambda job: job.setdefault(part, {}).update(fields)).at(51).delete("pods", "a-0")
    assert [job.outcome for job in histories.read(cluster.at(60).files()).jobs] == [outcome]


def test_a_job_that_is_larger_than_the_cluster_stops_no_replay(tmp_path):
    cluster = run(scheduling(tmp_path / "volume").start().job("a", 1, **GATED), "a", 10, 100, ["n0"])
    record_files.save(cluster.job("large", 5, **GATED).at(200).files(), tmp_path / "saved")
    code, out, err = command_line.call("replay", tmp_path / "saved", "--json")
    assert code == 0 and json.loads(out)["jobs"] == 2, err


def test_the_job_of_a_stopped_queue_waits_from_its_resumption(tmp_path):
    cluster = scheduling(tmp_path).accepted("queuestops", "all").start().at(100).job("a", 1, **GATED)
    cluster.at(400).delete("queuestops", "all")
    assert run(cluster, "a", 700, 900, ["n0"]).jobs() == [("ml/job-a#1", "ended", 100, 400, 700, 900)]


def test_the_runs_of_an_evicted_job_are_one_job_of_a_replay(tmp_path):
    cluster = scheduling(tmp_path / "volume").start().job("a", 1, **GATED).at(10).ungate("a-0").bind(a_0="n0")
    run(evict(cluster.at(310), "a-0").at(320).job_pods("a", [0]), "a", 1000, 1500, ["n1"])
    record_files.save(cluster.files(), tmp_path / "saved")
    assert [job.outcome for job in histories.read(cluster.files()).jobs] == ["evicted", "succeeded"]
    trace = traces.read(tmp_path / "saved" / records.TRACE)
    assert trace.duration_s.tolist() == [800] and trace.has_lost_work


def test_a_record_of_an_earlier_release_is_continued(tmp_path):
    cluster = clusters.Cluster(tmp_path).start().job("old", 1).bind(old_0="n0").at(60).finish("old-0").stop()
    with (tmp_path / records.TRACE).open() as file:
        rows = [row[: len(records.FIRST_COLUMNS)] for row in csv.reader(file)]
    with (tmp_path / records.TRACE).open("w") as file:
        csv.writer(file, lineterminator="\n").writerows(rows)
    state = json.loads((tmp_path / records.STATE).read_text())
    earlier = {key: value for key, value in state.items() if key not in ("settings", "changes", "columns")}
    (tmp_path / records.STATE).write_text(json.dumps(earlier))
    cluster.settings = {}
    run(cluster.at(100).start().job("new", 1, **GATED), "new", 110, 200, ["n0"])
    history = histories.read(cluster.files())
    assert [(job.gang.name, job.outcome) for job in history.jobs] == [
        ("ml/job-old#1", ""),
        ("ml/job-new#2", "succeeded"),
    ]
    assert history.changes == (records.Change(clusters.T0 + 100, [records.Changed.SCHEDULES]),)


def split_for_ten_hours(cluster):
    """Each rack has one busy node for 20 minutes when a job of two nodes arrives."""
    for name, seconds, node in (("short", "20m", "n0"), ("tiny", "1m", "n1"), ("other", "20m", "n2")):
        cluster.job(name, 1, {names.PREFIX + "expected-seconds": seconds}, **GATED).at(cluster.now + 1)
        cluster.ungate(f"{name}-0").bind(**{f"{name}-0": node})
    cluster.at(63).finish("tiny-0").at(100).job("long", 2, {names.PREFIX + "expected-seconds": "10h"}, **GATED)
    cluster.at(101).ungate("long-0", "long-1").bind(long_0="n1", long_1="n3")


@pytest.fixture
def saved(tmp_path):
    cluster = scheduling(tmp_path / "volume", queue="quick", **{"min-runtime": "10m"})
    cluster.accepted("tenants", "ml", quotas=[{"nominal": 32}]).accepted(
        "scoringpolicies", "tight", preset="packing", appliesTo={"cluster": True}
    )
    split_for_ten_hours(cluster.start())
    cluster.at(1203).finish("short-0", "other-0").at(36_101).finish("long-0", "long-1").at(36_200)
    cluster.accepted("scoringpolicies", "tight", preset="training", appliesTo={"cluster": True})
    run(cluster.at(36_300).job("later", 2, **GATED), "later", 36_360, 36_900, ["n0", "n1"], phase="Failed")
    record_files.save(cluster.at(37_000).files(), tmp_path / "saved")
    return tmp_path / "saved"


def test_a_saved_record_brings_its_nodes_tenants_and_settings(saved):
    code, out, err = command_line.call("replay", saved, "--json")
    assert code == 0, err
    answer = json.loads(out)
    options = answer["provenance"]["config"]
    assert (answer["jobs"], answer["policy"]) == (5, "in-force")
    assert (options["preempt"], options["min_runtime"]) == ("True", "600.0")
    assert "tenants.json" in [each["name"] for each in answer["provenance"]["inputs"]]


@pytest.mark.regression
@pytest.mark.parametrize(
    ("stated", "flags", "replayed"),
    [
        ({}, (), ("False", "requested")),
        ({"preempt": "execute"}, (), ("True", "requested")),
        ({}, ("--preempt", "--charge=blocked"), ("True", "blocked")),
        (observer_config.Config(beside_scheduler=True).settings, (), ("True", "blocked")),
        (observer_config.Config(beside_scheduler=True).settings, ("--no-preempt",), ("False", "blocked")),
        (None, (), ("True", "blocked")),
    ],
)
def test_a_record_is_replayed_with_the_defaults_of_its_own_release(tmp_path, stated, flags, replayed):
    """Records of 0.7.0 state only what the chart's values set. In observe mode, a record has no settings."""
    cluster = clusters.Cluster(tmp_path, settings=stated).start().job("only", 1).bind(only_0="n0")
    record_files.save(cluster.at(60).finish("only-0").at(100).files(), tmp_path / "saved")
    code, out, err = command_line.call("replay", tmp_path / "saved", "--json", *flags)
    assert code == 0, err
    options = json.loads(out)["provenance"]["config"]
    assert (options["preempt"], options["charge"]) == replayed


def test_a_policy_is_compared_with_the_one_in_force_by_completion_time(saved, tmp_path):
    policy = {"apiVersion": names.API_VERSION, "kind": "ScoringPolicy", "metadata": {"name": "tight"}, "spec": COSTS}
    (tmp_path / "new.yaml").write_text(yaml.safe_dump(policy))
    code, out, err = command_line.call("compare", saved, "--policy", tmp_path / "new.yaml")
    assert code == 0, err
    assert out.startswith("tight against in-force, in one replay: mean completion time")
    assert "in-force → tight" in out and "tight → in-force" not in out
    assert re.search(r"^time +20\d\d-\d\d-\d\d \d\d:", out, re.M), out


async def test_the_report_shows_what_a_change_did(saved):
    answer = json.loads((await plugin.call("report", "--from", saved, "-o", "json")).out)
    before, now = ({key: each["value"] for key, each in period["figures"].items()} for period in answer["periods"])
    assert (before["jobs"], before["gangsAcrossRacks"], before["failed"]) == (4, 1, 0)
    assert (now["jobs"], now["gangsAcrossRacks"], now["failed"]) == (1, 0, 1)
    assert (now["meanCompletionS"], now["meanWaitS"], now["gpuHours"]) == (600, 60, 16 * 540 / 3600)
    text = (await plugin.call("report", "--from", saved)).out
    assert text.startswith("The mean completion time since the ScoringPolicies changed is 10 min") and "BEFORE" in text
    refused = await plugin.call("report", "--from", saved, "--policy", "muster")
    assert refused.code and "muster-sim compare FOLDER" in refused.err


async def test_the_headline_says_that_it_includes_unfinished_jobs(saved, tmp_path):
    cluster = scheduling(tmp_path / "young")
    split_for_ten_hours(cluster.start())
    record_files.save(cluster.at(1203).finish("short-0", "other-0").at(2000).files(), tmp_path / "early")
    early, late = [
        json.loads((await plugin.call("report", "--from", folder, "-o", "json")).out)["summary"]
        for folder in (tmp_path / "early", saved)
    ]
    assert "This includes the time so far of 1 unfinished job." in early and "unfinished" not in late


async def test_finished_jobs_are_listed(saved):
    answer = json.loads((await plugin.call("history", "--from", saved, "--limit", "2", "-o", "json")).out)
    found = [(job["name"], job["outcome"], job["gpus"], job["waitS"], job["runS"]) for job in answer["jobs"]]
    assert answer["total"] == 5
    assert found == [("job-long", "succeeded", 16, 1, 36_000), ("job-later", "failed", 16, 60, 540)]
    assert "job-later" in (await plugin.call("history", "--from", saved, "-n", "ml")).out
    assert "No finished jobs" in (await plugin.call("history", "--from", saved, "--tenant", "web")).out
    whole = (saved / records.TRACE).read_text()
    for text, problem in (
        ("", "no column name"),
        (whole.replace(",", ";"), "between commas"),
        (whole + "x\n", "not a valid row"),
    ):
        (saved / records.TRACE).write_text(text)
        assert problem in (await plugin.call("history", "--from", saved)).err


async def test_an_observer_whose_scheduler_is_down_is_not_taken_for_observe_mode(monkeypatch):
    pod = {
        "metadata": {"name": "muster-observer-1", "namespace": "muster-system"},
        "spec": {"containers": [{"args": [observer_findings.BESIDE_SCHEDULER]}]},
    }

    async def pods(api, namespace, name=observer_findings.NAME):
        return [pod] if name == observer_findings.NAME else []

    monkeypatch.setattr(observer_findings, "pods", pods)
    assert await observer_findings.observers(None, "muster-system") == []
    [finding] = await observer_findings.beside_scheduler(None, "muster-system")
    assert (finding.subject, finding.verdict) == ("observer", "warn")
