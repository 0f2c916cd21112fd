"""A replay in which a gang starves in each of two node pools."""

import csv

import pytest

from simulator import kernel
from simulator.commands import backends, slow_paths
from tests.simulator import command_line
from tests.simulator.command_line import without_plots  # noqa: F401  a fixture

FLEET = """
apiVersion: muster.dev/v1alpha1
kind: Fleet
metadata: {name: two-pools}
spec:
  levels: [rack]
  domains:
    - {name: new, level: rack, nodes: [{machine: hgx-h100, count: 2}]}
    - {name: old, level: rack, nodes: [{machine: dgx-a100, count: 2}]}
"""

GANGS = """name,submit_s,duration_s,gpus,pods,expected_s,gpu_models,priority
month,0,2592000,8,1,2592000,H100-SXM5-80GB,1
h100-gang,60,3600,8,2,3600,H100-SXM5-80GB,1
a100-gang,3600,3600,8,2,3600,A100-SXM4-80GB,1
"""


def replayed(folder, priority, *flags):
    """Small jobs of that priority keep one A100 node in use."""
    small = (f"s{number},{number * 21600},36000,1,1,36000,A100-SXM4-80GB,{priority}\n" for number in range(12))
    (folder / "jobs.csv").write_text(GANGS + "".join(small))
    (folder / "fleet.yaml").write_text(FLEET)
    words = "replay", folder / "jobs.csv", "--fleet", folder / "fleet.yaml", "--out", folder / "out", *flags
    return command_line.call(*words, "--no-preempt")


def waited_h(folder):
    rows = csv.DictReader((folder / "out/jobs.csv").read_text().splitlines())
    return next(float(row["wait_s"]) / 3600 for row in rows if row["name"] == "a100-gang")


@pytest.mark.slow
@pytest.mark.regression
@pytest.mark.parametrize(("priority", "hours"), [(1, 33), (0, 9)])
def test_a_gang_does_not_wait_for_the_reservation_of_another_pool(tmp_path, priority, hours):
    assert replayed(tmp_path, priority)[0] == 0 and waited_h(tmp_path) == hours


@pytest.mark.slow
@pytest.mark.timeout(1800)
@pytest.mark.skipif(not kernel.AVAILABLE, reason="numba is not installed")
def test_compiled_code_leaves_the_replay_to_the_engine(tmp_path, monkeypatch):
    monkeypatch.setattr(backends, "AUTO_JOBS", 0)
    monkeypatch.setattr(slow_paths, "compile_once", lambda _: None)  # One queue order is enough here.
    code, _, message = replayed(tmp_path, 1, "--backend", "compiled")
    assert code == 2 and "several node pools" in message and not (tmp_path / "out").exists()
    assert "several node pools" in replayed(tmp_path, 1)[2] and waited_h(tmp_path) == 33
