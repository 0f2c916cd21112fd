"""The demonstration needs nothing and leaves a report."""

import html
import json
import re
from pathlib import Path

import numpy as np
import pytest

from benchmarks.queues import placement, waits
from scheduler.core.model.machine_models import catalog
from scheduler.inputs import policies
from simulator import cli, demo, demo_cases
from simulator.fleet import fleets
from simulator.report import demo_answers, figures
from simulator.trace import samples, synthetic


def test_demo_fleet_has_several_machines_and_an_nvl72_rack() -> None:
    kinds = [machine.machine for machine in fleets.preset(demo.FLEET).nodes()]
    assert len(set(kinds)) >= 2
    assert kinds.count("gb200-nvl72") == catalog.TRAYS_PER_RACK


def test_demo_workload_mixes_gangs_shares_partitions_and_pools() -> None:
    trace = synthetic.generate(samples.demo(150), np.random.default_rng(0))
    kinds = {role.request.kind.value for shape in trace.shapes for role in shape.gang.roles}
    assert {"share", "mig", "whole"} <= kinds
    assert max(shape.gang.size for shape in trace.shapes) >= 8
    assert {"chat", "agents"} <= set(trace.tenants)


@pytest.mark.parametrize(
    ("muster", "kueue", "words"),
    [
        ([10, 20], [20, 40], "is 50 % shorter (15.0 s against 30.0 s)."),
        ([10, 50], [20, 20], "is 50 % longer (30.0 s against 20.0 s), but only on 1 of 2 seeds."),
        ([49], [50], "is about the same"),
        ([0], [0], "is about the same"),
        ([9], [0], "is longer"),
    ],
)
def test_the_words_follow_the_figures(muster, kueue, words) -> None:
    assert words in demo_answers.Answer("", "", demo_cases.WAIT, muster, kueue, 1, [1, 1]).result
    assert words in demo_answers.Answer("", "", demo_cases.WAIT, muster, [1, 1], 1, kueue).beside_configured


@pytest.mark.parametrize(("hours", "words"), [(80, "20 % fewer"), (98, "about as many"), (110, "10 % more")])
def test_gpu_hours_are_compared_with_those_of_kueue(hours, words) -> None:
    sides = ([{demo_cases.WAIT: 0, figures.GPU_HOURS: each}] for each in (hours, 100, 1))
    assert words in demo_answers.of("", "", demo_cases.WAIT, *sides).work


def test_the_cases_have_the_settings_of_the_benchmarks() -> None:
    assert demo_cases.RACKS.real == placement.run_time_of(placement.COSTLY, "true")
    plain, declared = (
        each.scenario(20, policies.load("muster"), 1).trace for each in (demo_cases.PLAIN, demo_cases.DECLARED)
    )
    assert not plain.expected_s.any() and (declared.expected_s == waits.declared(declared, 1).expected_s).all()


@pytest.mark.slow
def test_the_terminal_the_report_and_the_json_have_the_same_answers(tmp_path: Path, capsys) -> None:
    assert cli.main(["demo", "--out", str(tmp_path / "demo"), "--jobs", "30", "--workers", "1"]) == 0
    printed, report = capsys.readouterr().out, (tmp_path / "demo/report.html").read_text()
    result = json.loads((tmp_path / "demo/result.json").read_text())
    answers = re.findall('<p class="answer">(.*?)</p>', report[: report.index("<svg")].replace("\xa0", " "))
    assert len(answers) == 3 and report.index("<svg") < report.index("<h2") and len(printed.splitlines()) < 20
    for answer, case in zip(map(html.unescape, answers), result["cases"], strict=True):
        assert answer in " ".join(printed.split()) and demo_answers.Answer(**case).result in answer
    again = demo_cases.measured(30, (demo_cases.RACKS, "kueue", 1), lambda: False)
    assert result["cases"][2]["kueue"][1] == again[figures.COMPLETION]
    assert result["provenance"]["config"]["queue"] == "muster: quick, kueue: skip, kueue-configured: skip"
    assert all((tmp_path / f"demo/{name}-jobs.csv").exists() for name in demo.POLICIES)
    assert "<details><summary><h2>Fleet</h2>" in report and "<details open" not in report
    for table in ("Jobs that changed", "First divergent decision", "<h2>Fleet</h2>", "makespan"):
        assert table in report and table not in printed


@pytest.mark.slow
def test_an_interrupted_case_has_no_answer(tmp_path: Path, capsys, monkeypatch) -> None:
    monkeypatch.setattr(demo_cases, "measured", lambda *_: None)
    assert cli.main(["demo", "--out", str(tmp_path), "--jobs=10", "--seeds=1", "--workers=1", "--json"]) == 130
    assert json.loads(capsys.readouterr().out)["partial"] == "interrupted after 1 of 3 cases"


@pytest.mark.slow
def test_a_tenant_has_one_colour_under_all_policies(tmp_path: Path) -> None:
    options = "--fleet=demo", "--head=60", "--policy=muster", "--policy=kueue", "--workers=1"
    assert cli.main(["compare", "demo", *options, "--out", str(tmp_path)]) == 0
    colours = set(re.findall(r'<i class="(h-\d)"></i>(\w+)', (tmp_path / "report.html").read_text()))
    assert len(colours) == len(dict(colours)) == 5
