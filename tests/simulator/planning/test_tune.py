"""Settings for a trace: found where they matter, judged by weeks that the search did not see."""

import json
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import click
import numpy as np
import pytest

from scheduler.inputs import policies
from scheduler.programs.service import cli, config
from simulator import compare, defaults
from simulator.planning import tunings
from tests.simulator import command_line, runs
from tests.simulator.planning.small_fleet import FLEET

HOUR, DAY = 3600, 86_400


def jobs(days: int, rows: list[tuple[int, int, int]]) -> str:
    """Return a trace that has the same jobs every day: hour, run time in hours, and GPUs of each."""
    lines = [
        f"d{day}j{number},{day * DAY + hour * HOUR + number},{hours * HOUR},{gpus}"
        for day in range(days)
        for number, (hour, hours, gpus) in enumerate(rows)
    ]
    return "\n".join(["name,submit_s,duration_s,gpus", *lines]) + "\n"


def tuned(folder: Path, text: str, *options: object) -> dict[str, Any]:
    (folder / "jobs.csv").write_text(text)
    (folder / "fleet.yaml").write_text(FLEET)
    given = ("--fleet", folder / "fleet.yaml", "--runtime", "none", "--workers", 1, "--json", *options)
    code, out, err = command_line.call("tune", folder / "jobs.csv", *given)
    assert code == 0, err
    result: dict[str, Any] = json.loads(out)
    return result


def test_a_queue_that_nobody_may_overtake_is_found_to_cost_time(tmp_path: Path) -> None:
    """Long jobs leave 4 of 16 GPUs until ten o'clock; one that needs 8 then bars four short ones with a GPU each."""
    day = [(0, 10, 8), (0, 10, 4), (1, 1, 8), *((2, 1, 1) for _ in range(4))]
    made = tuned(tmp_path, jobs(6, day), "--queue", "fifo", "--patience", 0, "--out", tmp_path / "tuned")
    assert made["worth_changing"], made["answer"]
    assert made["held_out"]["best"] < made["held_out"]["today"]
    assert made["gpu_hours"] == pytest.approx({"today": 3 * 132, "best": 3 * 132})
    moved = (tmp_path / "tuned").rename(tmp_path / "moved")
    command = cli.settings(click.Command("run"))
    live = config.Config(**command.make_context("run", ["--config", str(moved / "settings.yaml")]).params)
    assert live.queue == made["settings"]["queue"] != "fifo"
    assert policies.load(live.policy).kind == "ScoringPolicy"


@pytest.mark.slow
def test_jobs_that_declared_nothing_are_not_served_by_their_true_run_times(tmp_path: Path) -> None:
    """Short jobs first would help on every day, if the queue could tell them from the long ones."""
    undeclared = jobs(6, [(0, 2, 8), (0, 2, 8), (1, 8, 8), (1, 8, 8), (1, 1, 8), (1, 1, 8)])
    header, *rows = undeclared.splitlines()
    declared = "\n".join([f"{header},expected_s", *(f"{row},{row.split(',')[2]}" for row in rows)])
    gain, none = (tuned(tmp_path, text, "--queue", "skip") for text in (declared, undeclared))
    assert (gain["worth_changing"], none["worth_changing"]) == (True, False)
    assert (gain["settings"]["queue"], gain["settings"]["patience_s"]) == ("quick", 14 * DAY)
    assert none["assumptions"][0].startswith("0 of 36 jobs declared a run time")


def short_of_cpus() -> str:
    """Two pods with many CPUs on one node leave its other GPUs without any, and the later pods wait."""
    day = [(0, 10, 1, 100_000)] * 2 + [(1, 1, 1, 16_000)] * 14
    rows = [
        f"d{days}j{number},{days * DAY + hour * HOUR + number},{hours * HOUR},{gpus},{cpus}"
        for days in range(5)
        for number, (hour, hours, gpus, cpus) in enumerate(day)
    ]
    return "\n".join(["name,submit_s,duration_s,gpus,cpu_milli", *rows])


def test_a_policy_with_the_pods_of_a_trace_decides_as_the_simulator_that_knows_them(tmp_path: Path) -> None:
    def replayed(policy: object, target: str) -> Any:
        options = ("--fleet", tmp_path / "fleet.yaml", "--policy", policy, "--target", target, "--json")
        return json.loads(command_line.call("replay", tmp_path / "jobs.csv", *options)[1])["measures"]

    (tmp_path / "jobs.csv").write_text(short_of_cpus())
    (tmp_path / "fleet.yaml").write_text(FLEET)
    code, out, err = command_line.call("policy", "expect", tmp_path / "jobs.csv")
    assert code == 0 and "cluster: true" in out, err
    (tmp_path / "policy.yaml").write_text(out)
    assert replayed(tmp_path / "policy.yaml", "none") == replayed("muster", "trace") != replayed("muster", "none")


def test_a_gain_from_knowing_the_pods_is_written_into_the_policy(tmp_path: Path) -> None:
    made = tuned(tmp_path, short_of_cpus(), "--target", "none", "--out", tmp_path / "tuned")
    assert made["worth_changing"] and "expected pods" in made["changes"], made["answer"]
    assert {pod.cpu_milli for pod in policies.load(str(tmp_path / "tuned/policy.yaml")).spec.expected} == {
        100_000,
        16_000,
    }


def test_nothing_is_changed_where_nobody_waits(tmp_path: Path) -> None:
    made = tuned(tmp_path, jobs(5, [(0, 1, 8), (5, 1, 8)]), "--out", tmp_path / "tuned")
    assert not made["worth_changing"]
    assert made["answer"].startswith("Nothing is worth changing")
    assert not (tmp_path / "tuned").exists()


def test_a_short_trace_is_refused(tmp_path: Path) -> None:
    (tmp_path / "jobs.csv").write_text(jobs(2, [(0, 1, 8)]))
    code, _, err = command_line.call("tune", tmp_path / "jobs.csv", "--fleet", "80x8")
    assert (code, "at least four days" in err) == (2, True)


def test_no_week_is_both_searched_and_held_out() -> None:
    trace = runs.trace(np.arange(50) * 0.7 * DAY, np.full(50, 60.0))
    first, later = tunings.split(trace)
    names = [set(part.trace.names.tolist()) for part in (first, later)]
    assert not names[0] & names[1]
    assert sum(map(len, names)) == 50
    assert first.trace.submit_s[-1] < later.trace.submit_s[0]


@pytest.mark.parametrize(("gaps", "answer"), [([-50.0, -60.0, -55.0], True), ([-50.0, 60.0, -55.0], False)])
def test_a_gain_has_to_be_certain(gaps: list[float], answer: bool) -> None:
    setting = tunings.Setting(None, None)  # type: ignore[arg-type]
    verdict = tunings.Verdict(setting, setting, (1.0, 1.0), (1000.0, 945.0), compare.interval(gaps), 1)
    assert verdict.is_worth_it is answer
    assert not replace(verdict, gpu_hours=(100.0, 103.0)).is_worth_it


def test_the_search_passes_over_a_setting_that_needs_more_gpu_hours() -> None:
    def replayed(setting: tunings.Setting, _: object) -> tunings.Measured:
        value, hours = {"fifo": (1.0, 103.0), "easy": (2.0, 101.0)}.get(setting.queue.mode, (3.0, 100.0))
        return tunings.Measured(value, (), hours)

    case = SimpleNamespace(trace=runs.trace(np.zeros(1), np.ones(1)), learns=True)
    search = tunings.Search(
        SimpleNamespace(case=case, weeks=case, replay=replayed, estimate=None, can_estimate=lambda _: False)
    )
    assert search.run(tunings.Setting(defaults.INSTALLED, policies.load("muster"))).queue.mode == "easy"
