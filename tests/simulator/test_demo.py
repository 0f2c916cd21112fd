"""The demonstration needs nothing and leaves a report."""

import html
import json
import re
import time
from pathlib import Path

import pytest

from scheduler.model.machine_models import catalog
from simulator import cli, demo


def test_demo_fleet_has_several_machines_and_an_nvl72_rack() -> None:
    kinds = [machine.machine for machine in demo.build().fleet.nodes()]
    assert len(set(kinds)) >= 2
    assert kinds.count("gb200-nvl72") == catalog.TRAYS_PER_RACK


def test_demo_workload_mixes_gangs_shares_partitions_and_pools() -> None:
    trace = demo.build().trace(0)
    kinds = {role.request.kind.value for shape in trace.shapes for role in shape.gang.roles}
    assert {"share", "mig", "whole"} <= kinds
    assert max(shape.gang.size for shape in trace.shapes) >= 8
    assert {"chat", "agents"} <= set(trace.tenants)


def test_demo_writes_the_report_in_under_a_minute_of_one_core(tmp_path: Path, capsys) -> None:
    begin = time.process_time()
    assert cli.main(["demo", "--out", str(tmp_path / "demo"), "--seeds", "1", "--jobs", "300"]) == 0
    assert time.process_time() - begin < 60
    result = json.loads((tmp_path / "demo" / "result.json").read_text())
    assert result["policies"] == list(demo.POLICIES)
    report = (tmp_path / "demo" / "report.html").read_text()
    assert all(name in report for name in demo.POLICIES)
    assert result["provenance"]["config"]["queue"] == "muster: quick, kueue: skip, dra-first-fit: skip"
    printed = capsys.readouterr().out
    assert "wait, mean" in printed and len(printed.splitlines()) < 20
    for table in ("Jobs that changed", "First divergent decision", "<h2>Fleet</h2>", "makespan"):
        assert table in report and table not in printed


@pytest.mark.slow
def test_the_terminal_and_the_report_have_one_verdict_one_basis_and_fixed_colours(tmp_path: Path, capsys) -> None:
    assert cli.main(["demo", "--out", str(tmp_path / "demo"), "--seeds", "2", "--jobs", "40", "--workers", "1"]) == 0
    printed, report = capsys.readouterr().out, (tmp_path / "demo/report.html").read_text()
    answers, tiles = re.findall('<p class="answer">(.*?)</p>', report), re.findall("<dd>(.*?)</dd>", report)
    assert (len(answers), len(tiles)) == (2, 3) and all(html.unescape(each) in printed for each in answers + tiles)
    colours = set(re.findall(r'<i class="(h-\d)"></i>(\w+)', report))
    assert len(colours) == len(dict(colours)) == 5
