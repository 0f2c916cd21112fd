"""Compiled code is used where it pays, is compiled once, and changes no result."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from simulator import compilation, compiled, kernel
from simulator.planning import cases
from tests.simulator import command_line

pytest.importorskip("numba")

ROOT = Path(__file__).parents[2]
GOAL = ("--goal", "wait p90 < 1h", "--grow", "hgx-h100", "--price", "2.5", "--draws", "0", "--json")
EXAMPLE = (ROOT / "deploy/simulator/examples/workload.yaml", "--fleet", ROOT / "deploy/simulator/examples/fleet.yaml")
RECORDED = (ROOT / "tests/data/purchases/backlog.txt", "--fleet", ROOT / "tests/data/purchases/nodes.txt")


@pytest.mark.parametrize(("cached", "expected"), [(False, [False, False, True]), (True, [False, True, True])])
def test_the_choice_follows_the_work_and_the_cache(monkeypatch, cached, expected):
    monkeypatch.setattr(compilation, "is_cached", lambda: cached)
    assert [compilation.pays(count) for count in (100, 10_000, 500_000)] == expected


@pytest.mark.slow
def test_a_small_plan_leaves_an_empty_cache_empty(tmp_path):
    command = [sys.executable, "-m", "simulator.cli", "plan", *EXAMPLE, *GOAL, "--load", "1.2"]
    done = subprocess.run(command, env=os.environ | {"NUMBA_CACHE_DIR": str(tmp_path)}, capture_output=True, check=True)
    assert b"compiling" not in done.stderr and not list(tmp_path.rglob("*.nbc"))


@pytest.mark.slow
@pytest.mark.parametrize("inputs", [EXAMPLE, RECORDED])
def test_one_compilation_serves_every_plan_with_the_results_of_the_engine(monkeypatch, inputs):
    compilation.ensure(lambda done, count: None)
    monkeypatch.setattr(cases, "FAST_JOBS", 0)
    results = []
    for pays in (False, True):
        monkeypatch.setattr(compilation, "pays", lambda _, pays=pays: pays)
        results.append(command_line.call("plan", *inputs, *GOAL, "--workers", 1)[:2])
    assert results[0] == results[1] and results[0][0] == 0
    loops = compiled.begin, compiled.advance, compiled.backfill.advance, compiled.replays.advance
    assert [len(loop.signatures) for loop in loops] == [1] * 4


def test_the_locked_numba_is_supported():
    assert kernel.PROBLEM == ""


def test_a_private_name_that_is_gone_is_noticed_without_compiling(monkeypatch):
    monkeypatch.delattr("numba.core.codegen.CPUCodegen._module_pass_manager")
    with pytest.warns(RuntimeWarning, match="same results"):
        assert "_module_pass_manager" in kernel._problem()


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", ["registry.cpu_target.target_context.codegen()._tm", "codegen.JITCodeLibrary", "cgutils.gep_inbounds"]
)
def test_a_plan_that_would_compile_has_the_same_result_without_a_private_name(monkeypatch, name):
    program = f"""
import sys, numba
del numba.core.{name}
from simulator import cli, compilation
from simulator.planning import cases
compilation.COMPILING_S = cases.FAST_JOBS = 0
sys.exit(cli.main(sys.argv[1:]))
"""
    words = "plan", *RECORDED, *GOAL, "--workers", "1"
    done = subprocess.run([sys.executable, "-c", program, *words], capture_output=True, text=True, check=False)
    monkeypatch.setattr(cases, "FAST_JOBS", 0)
    monkeypatch.setattr(compilation, "pays", lambda _: False)
    assert (done.returncode, done.stdout) == (0, command_line.call(*words)[1]), done.stderr
    assert "numba is not supported" in done.stderr and name.rpartition(".")[2] in done.stderr
