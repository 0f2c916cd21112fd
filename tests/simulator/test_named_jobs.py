"""Small traces on which names, or the lack of them, once decided more than they should."""

from pathlib import Path

import polars as pl
import pytest
import yaml

from simulator import cli

GUIDE = Path(__file__).parents[2] / "deploy/scheduler/small-cluster/teams.yaml"
BACKENDS = ["--backend=numpy", pytest.param("--backend=auto", marks=pytest.mark.slow)]

pytestmark = pytest.mark.regression


def replayed(folder, rows, machine, racks, nodes, *options):
    """Return the results of some jobs by name."""
    domains = [{"name": "rack", "level": "rack", "count": racks, "nodes": [{"machine": machine, "count": nodes}]}]
    fleet = {"apiVersion": "muster.dev/v1alpha1", "kind": "Fleet", "metadata": {"name": "test"}}
    (folder / "fleet.yaml").write_text(yaml.safe_dump(fleet | {"spec": {"levels": ["rack"], "domains": domains}}))
    (folder / "jobs.csv").write_text("\n".join(rows.split()))
    arguments = [str(folder / "jobs.csv"), f"--fleet={folder / 'fleet.yaml'}", f"--out={folder / 'out'}", *options]
    assert cli.main(["replay", *arguments]) == 0
    return {row["name"]: row for row in pl.read_csv(folder / "out/jobs.csv").iter_rows(named=True)}


@pytest.mark.parametrize("backend", BACKENDS)
def test_a_smoke_test_does_not_split_the_real_run(tmp_path, backend):
    rows = """name,submit_s,duration_s,gpus,pods,expected_s
        train-1,0,300,4,12,0
        left,3600,3600,4,10,3600
        right,3600,86400,4,10,86400
        train-2,5400,172800,4,12,0"""
    assert replayed(tmp_path, rows, "gb200-nvl72", 2, 18, backend)["train-2"]["wait_s"] == 1800


@pytest.mark.parametrize("backend", BACKENDS)
def test_a_team_with_short_jobs_goes_first_under_new_names(tmp_path, backend):
    rows = """name,submit_s,duration_s,gpus,pods,tenant
        calm-river,0,600,8,1,evaluation
        brave-otter,1000,36000,8,1,training
        quiet-hill,40000,36000,8,1,training
        amber-field,40001,36000,8,1,training
        misty-lake,40002,36000,8,1,training
        young-pine,72400,600,8,1,evaluation"""
    assert replayed(tmp_path, rows, "hgx-h100", 1, 1, backend)["young-pine"]["wait_s"] == 3600


def test_a_covered_job_moves_for_a_borrower(tmp_path):
    rows = """name,submit_s,duration_s,gpus,pods,tenant,resumable
        pretrain,0,172800,8,6,vision,0
        finetune,10,172800,8,5,speech,0
        chat,20,172800,8,2,serving,0
        notebook,30,40000,8,1,notebooks,0
        brief,40,600,4,1,serving,0
        left,50,172800,4,1,speech,1
        short,60,600,4,1,serving,0
        right,70,172800,4,1,speech,1
        next,3600,3600,8,1,vision,0"""
    jobs = replayed(tmp_path, rows, "hgx-h100", 1, 16, f"--quotas={GUIDE}", "--preempt")
    assert jobs["next"]["wait_s"] < 600 and sum(each["starts"] for each in jobs.values()) == len(jobs) + 1
