"""A sweep on a real Dask cluster, on the loopback interface, gives the same result as on one core.

Its workers are in this process, which saves their start; work and results still travel over TCP.
"""

import json
from pathlib import Path

import distributed
import pytest

from simulator import compilation
from tests.simulator import command_line
from tests.simulator.planning.small_fleet import FLEET

pytestmark = pytest.mark.slow

TENANT = "apiVersion: muster.dev/v1alpha1\nkind: Tenant\nmetadata: {{name: {}}}\nspec: {{quotas: [{{nominal: 8}}]}}\n"


@pytest.mark.parametrize("is_shortened", [False, True])
def test_a_sweep_on_a_local_cluster_is_the_sweep_on_one_core(tmp_path: Path, is_shortened: bool, monkeypatch) -> None:
    rows = [
        f"j{day}-{n},{day * 86_400 + n},{3600 * (1 + day)},8,{'ab'[n % 2]}" for day in range(4) for n in range(1 + day)
    ]
    (tmp_path / "jobs.csv").write_text("\n".join(["name,submit_s,duration_s,gpus,tenant", *rows]))
    (tmp_path / "fleet.yaml").write_text(FLEET)
    sweep = ("--load", 1, "--load", 2, "--goal", "wait max < 1min", "--grow", "hgx-h100", "--draws", 3)
    if is_shortened:
        monkeypatch.setattr(compilation, "COMPILING_S", 0.0)
        (tmp_path / "quotas.yaml").write_text("---\n".join(map(TENANT.format, "ab")))
        sweep += ("--quotas", tmp_path / "quotas.yaml")
    command = ("plan", tmp_path / "jobs.csv", "--fleet", tmp_path / "fleet.yaml", *sweep, "--json", "--workers")
    local = {"host": "127.0.0.1", "dashboard_address": "127.0.0.1:0", "local_directory": str(tmp_path)}
    quiet = {"scheduler_kwargs": {"dashboard": False}, "worker_dashboard_address": None}
    with distributed.LocalCluster(
        n_workers=2, threads_per_worker=2, processes=False, protocol="tcp", **local, **quiet
    ) as cluster:
        code, spread, err = command_line.call(*command, cluster.scheduler_address)
        tasks = cluster.scheduler.n_tasks
    assert code == 0, err
    assert tasks >= 3 * 4
    assert spread == command_line.call(*command, 1)[1]
    assert len({json.dumps(draw) for draw in json.loads(spread)["cases"]["hgx-h100=2"]["draws"]}) > 1
    assert ("estimated by compiled code" in spread) == is_shortened
