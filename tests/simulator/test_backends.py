"""A replay takes compiled code wherever nobody can tell the difference, and loads little where it is small."""

import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

from simulator import compilation, scenario
from tests.simulator import command_line
from tests.simulator.command_line import without_plots  # noqa: F401  a fixture
from tests.simulator.planning.small_fleet import FLEET

REPLAY = ("replay", "jobs.csv", "--fleet", "fleet.yaml")


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def write(seed: int, count: int, racks: int) -> None:
    random = np.random.default_rng(seed)
    sizes = ["1,1,1000", "1,1,300", "2,1,1000", "4,1,1000", "8,1,1000", "8,2,1000"]
    rows = [
        f"j{number},{at:.3f},{random.uniform(60, 9000):.3f},{random.choice(sizes)},{random.choice(list('ab'))}"
        for number, at in enumerate(np.sort(random.uniform(0, 86_400, count)))
    ]
    Path("jobs.csv").write_text("\n".join(["name,submit_s,duration_s,gpus,pods,gpu_milli,tenant", *rows]))
    Path("fleet.yaml").write_text(FLEET.replace("count: 2", f"count: {racks}"))


@pytest.mark.slow
@pytest.mark.parametrize("output", [(), ("--json",)])
@pytest.mark.parametrize(("seed", "racks", "is_compiled"), [(1, 20, True), (2, 20, True), (3, 20, True), (4, 3, False)])
def test_the_output_is_that_of_the_engine(seed, racks, is_compiled, output, monkeypatch) -> None:
    compilation.ensure(lambda done, count: None)
    write(seed, 120, racks)
    expected = command_line.call(*REPLAY, *output, "--backend", "numpy")
    run, in_engine = scenario.run, []
    monkeypatch.setattr(compilation, "LOADING_S", 0.0)
    monkeypatch.setattr(scenario, "run", lambda *given: in_engine.append(given) or run(*given))
    assert command_line.call(*REPLAY, *output) == expected and expected[0] == 0
    assert bool(in_engine) != is_compiled


@pytest.mark.slow
def test_a_rejected_job_is_explained_by_the_engine(monkeypatch: pytest.MonkeyPatch) -> None:
    compilation.ensure(lambda done, count: None)
    write(1, 1, 2)
    Path("jobs.csv").write_text("name,submit_s,duration_s,gpus,pods\nsmall,0,60,1,1\nwide,100,60,16,1\n")
    expected = command_line.call(*REPLAY, "--backend", "numpy")
    monkeypatch.setattr(compilation, "LOADING_S", 0.0)
    assert command_line.call(*REPLAY) == expected and "wide" in expected[1]


def test_nothing_is_compiled_for_a_replay_of_moderate_length(monkeypatch: pytest.MonkeyPatch) -> None:
    write(1, 10, 20)
    monkeypatch.setattr(compilation, "LOADING_S", 0.0)
    monkeypatch.setattr(compilation, "is_cached", lambda: False)
    monkeypatch.delattr(scenario, "run_compiled")
    assert command_line.call(*REPLAY)[0] == 0


@pytest.mark.slow
def test_a_small_replay_imports_no_library_that_it_does_not_need() -> None:
    write(1, 10, 2)
    program = (
        "import sys; from simulator import cli; code = cli.main(sys.argv[1:]); print(*sys.modules); sys.exit(code)"
    )
    done = subprocess.run([sys.executable, "-c", program, *REPLAY], capture_output=True, text=True, check=True)
    assert not {"numba", "aiohttp", "structlog", "matplotlib", "multiprocessing"} & set(done.stdout.split())
