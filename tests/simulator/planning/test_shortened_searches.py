"""Estimates shorten a search without changing its answer, and whatever is estimated says so."""

import json
import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from scheduler.inputs import policies
from simulator import compilation, defaults, replay
from simulator.fleet import fleets
from simulator.planning import cases, confirmations, goals, tables
from simulator.trace import traces
from tests.simulator import command_line
from tests.simulator.planning.small_fleet import FLEET

TENANT = "apiVersion: muster.dev/v1alpha1\nkind: Tenant\nmetadata: {{name: {}}}\nspec: {{quotas: [{{{}}}]}}\n"
QUOTAS = {
    "lending": "nominal: 8",
    "growing limits": "nominal: 25%, borrowingLimit: 0",
    "fixed limits": "nominal: 8, borrowingLimit: 0",
}
GROW = ("--grow", "hgx-h100")


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Every command counts as long here."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(compilation, "COMPILING_S", 0.0)
    Path("fleet.yaml").write_text(FLEET)


@pytest.fixture
def in_engine(monkeypatch: pytest.MonkeyPatch) -> list[replay.Replay]:
    """Return the replays of the engine so far."""
    run, seen = replay.Replay.run, []
    monkeypatch.setattr(replay.Replay, "run", lambda own, **given: seen.append(own) or run(own, **given))
    return seen


def write_jobs(seed: int, quota: str | None, count: int = 40, days: int = 4) -> tuple[str, ...]:
    """Write jobs that come in the mornings, and return the options for their quotas."""
    random = np.random.default_rng(seed)
    submit = np.sort(random.integers(days, size=count) * 86_400 + random.integers(4 * 3600, size=count))
    rows = [
        f"j{number},{at},{random.integers(1, 9) * 3600},{random.choice([1, 4, 8, 8])},{random.choice(list('aabc'))},"
        f"{100 * (quota is not None and random.random() < 0.25)}"
        for number, at in enumerate(submit)
    ]
    Path("jobs.csv").write_text("\n".join(["name,submit_s,duration_s,gpus,tenant,priority", *rows]))
    if quota is None:
        return ()
    Path("tenants.yaml").write_text("---\n".join(TENANT.format(name, QUOTAS[quota]) for name in "abc"))
    return "--quotas", "tenants.yaml"


def answer(command: str, *options: object) -> dict[str, Any]:
    code, out, err = command_line.call(command, "jobs.csv", "--fleet", "fleet.yaml", "--json", "--workers", 1, *options)
    assert code == 0, err
    result: dict[str, Any] = json.loads(out)
    return result


@given(st.integers(0, 60), st.none() | st.integers(0, 50), st.integers(1, 8), st.sets(st.integers(0, 3)))
def test_a_wrong_guess_does_not_change_the_answer(least: int, guess: int | None, width: int, lucky: set[int]) -> None:
    """Small numbers can be enough by luck. 0 is always found, and the others wherever the answer is small."""
    lucky = lucky if least <= goals.CHECKED else lucky & {0}
    tried: list[int] = []

    def replayed(numbers: Sequence[int]) -> list[bool]:
        assert 0 < len(numbers) <= width
        tried.extend(numbers)
        return [number >= least or number in lucky for number in numbers]

    found = confirmations.confirmed(confirmations.near(guess, 50), guess, replayed, width)
    assert found == (min({least, *lucky}) if least <= 50 or lucky else None)
    assert len(tried) == len(set(tried))
    if guess == least > goals.CHECKED and width <= 2:
        assert tried == [least, least - 1, 0]


@pytest.mark.parametrize("words", ["wait p90 < 1h", "wait mean by GPU-hours <= 2h", "completion p50 of tenant a < 6h"])
def test_a_replay_stops_early_only_if_it_would_miss_the_goal(words: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replay, "EVENTS_PER_CHUNK", 8)
    write_jobs(1, "lending")
    goal, trace, outcomes = goals.parse(words), traces.read(Path("jobs.csv")), set()
    for racks in (1, 3, 12):
        Path("fleet.yaml").write_text(FLEET.replace("count: 2", f"count: {racks}"))
        case = cases.Case("today", trace, fleets.read("fleet.yaml"), policies.load("muster"), defaults.INSTALLED)
        is_met = cases.Ready(case).meets(goal, 0, lambda: False)
        assert is_met == cases.Ready(replace(case)).run(0).meets(goal)
        outcomes.add((is_met, bool(case.replayed)))
    assert {(False, False), (True, True)} <= outcomes


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seed", "quota", "options"),
    [
        (1, "lending", ("--goal", "wait p90 < 10min", *GROW, "--load", 1, "--load", 1.5)),
        (2, "lending", ("--goal", "wait mean of tenant a < 30min", *GROW)),
        (3, "growing limits", ("--goal", "wait p90 < 1h", *GROW)),
        (4, "fixed limits", ("--goal", "wait p90 < 1h", *GROW)),
        (5, "lending", ("--goal", "wait p90 < 1h", *GROW, "--grow", "hgx-h100-4", "--price", 2, "--price", "hgx-h100-4=2.2")),
        (6, "lending", ("--goal", "wait p90 < 1d", "--growth", 20)),
        (7, None, ("--goal", "wait p90 < 2h", *GROW)),
    ],
)  # fmt: skip
def test_a_shortened_plan_is_that_of_the_engine_alone(seed, quota, options, monkeypatch) -> None:
    options = (*write_jobs(seed, quota), *options, "--draws", 0)
    short = answer("plan", *options)
    monkeypatch.setattr(cases.Ready, "_compiled", lambda *_: None)
    whole = answer("plan", *options, "--exact")
    assert any("estimated where to search" in each for each in short["assumptions"])
    assert (short["answers"][0], short.get("demands"), short["cases"]) == (
        whole["answers"][0],
        whole.get("demands"),
        whole["cases"],
    )
    if quota == "fixed limits":
        assert short["purchase"] is None and "The quotas were held fixed" in short["answers"][1]


@pytest.mark.slow
def test_resampled_demands_are_replayed_only_for_the_purchase(in_engine: list[replay.Replay]) -> None:
    options = (*write_jobs(8, "lending", 50), "--goal", "wait p90 < 10min", *GROW, "--draws", 4)
    short, few = answer("plan", *options), len(in_engine)
    whole = answer("plan", *options, "--exact")
    [level] = short["demands"]
    assert short["demands"] == whole["demands"] and few < len(in_engine) - few
    assert short["cases"][level["case_after"]] == whole["cases"][level["case_after"]]
    assert short["cases"]["today"] == whole["cases"]["today"] | {"draws": []}
    assert re.search(rf"enough for {level['enough_for']} of 4 .*\(estimated by compiled code\)$", short["answers"][0])
    assert "estimated by" not in json.dumps(whole)


@pytest.mark.slow
def test_every_figure_is_the_engines_or_is_marked() -> None:
    """Jobs starve on two nodes, and compiled code does not lend their nodes to others."""
    write_jobs(9, None, 90)
    short, whole = (answer("plan", "--draws", 3, *more)["cases"]["today"] for more in ((), ("--exact",)))
    assert short["recorded"].items() <= whole["recorded"].items()
    assert any(tables.ESTIMATE in draw for draw in short["draws"])
    assert all(
        tables.ESTIMATE in own or own.items() <= exact.items()
        for own, exact in zip(short["draws"], whole["draws"], strict=True)
    )
    options = ("--fleet", "fleet.yaml", "--draws", 4, "--workers", 1, "--out", "out")
    assert " ~[" in command_line.call("plan", "jobs.csv", *options)[1]
    assert "The band is estimated by compiled code" in Path("out/report.html").read_text()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seed", "quota", "queue"), [(1, "lending", "fifo"), (2, "lending", "quick"), (3, "fixed limits", "skip")]
)
def test_a_shortened_tuning_is_that_of_the_engine_alone(seed, quota, queue, in_engine) -> None:
    options = (*write_jobs(seed, quota, 50, 6), "--queue", queue, "--runtime", "none")
    short, few = answer("tune", *options), len(in_engine)
    whole = answer("tune", *options, "--exact")
    for field in ("settings", "worth_changing", "searched", "held_out", "gpu_hours"):
        assert short[field] == whole[field]
    assert few < len(in_engine) - few and short["settings_estimated"] > whole["settings_estimated"] == 0
