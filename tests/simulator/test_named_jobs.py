"""Small traces on which names, or the lack of them, once decided more than they should."""

import random
from pathlib import Path

import polars as pl
import pytest
import yaml

from simulator import cli
from tests.simulator.command_line import without_plots  # noqa: F401  a fixture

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


@pytest.mark.parametrize("backend", BACKENDS)
def test_a_single_team_s_new_names_are_ordered_by_size_and_not_by_unrelated_runs(tmp_path, backend):
    rows = """name,submit_s,duration_s,gpus,pods
        calm-river,0,60,8,3
        brave-otter,100,36000,8,1
        quiet-hill,40000,3600,8,8
        amber-field,40001,36000,8,3
        misty-lake,40002,600,8,1
        young-pine,40003,36000,8,2
        early-dawn,40003,36000,8,2
        silent-bay,40003,36000,8,2"""
    assert replayed(tmp_path, rows, "hgx-h100", 1, 8, backend)["misty-lake"]["wait_s"] == 3598


def behind_a_sweep(folder, colleagues, *options, declared_s=0):
    """Replay 200 jobs of three to five hours on 48 GPUs, and the rows of some colleagues."""
    dice = random.Random(1)
    sweep = [f"sweep-{number},0,{dice.uniform(3, 5) * 3600:.0f},1,1,{declared_s},vision" for number in range(200)]
    rows = " ".join(["name,submit_s,duration_s,gpus,pods,expected_s,tenant", *sweep, *colleagues])
    return replayed(folder, rows, "hgx-h100", 1, 6, *options)


@pytest.mark.parametrize("backend", BACKENDS)
@pytest.mark.parametrize(
    ("colleague", "declared_s", "most_h"),
    [
        ("1,1,0,vision", 0, 3),
        ("8,1,0,vision", 0, 5),
        ("8,1,0,speech", 0, 5),
        ("1,1,604800,vision", 14_400, 3),
        ("1,1,86400,vision", 86_400, 3),
    ],
)
def test_a_sweep_does_not_block_a_colleague(tmp_path, backend, colleague, declared_s, most_h):
    jobs = behind_a_sweep(tmp_path, [f"finetune,60,7200,{colleague}"], backend, declared_s=declared_s)
    assert 2.9 * 3600 < jobs["finetune"]["wait_s"] <= most_h * 3600


def test_a_sweep_does_not_block_a_colleague_in_a_team_with_a_quota(tmp_path):
    tenant = {"apiVersion": "muster.dev/v1alpha1", "kind": "Tenant", "metadata": {"name": "vision"}}
    (tmp_path / "team.yaml").write_text(yaml.safe_dump(tenant | {"spec": {"quotas": [{"nominal": 48}]}}))
    jobs = behind_a_sweep(
        tmp_path, ["finetune,60,7200,8,1,0,vision"], f"--quotas={tmp_path / 'team.yaml'}", "--preempt"
    )
    assert jobs["finetune"]["wait_s"] <= 5 * 3600


@pytest.mark.parametrize("backend", BACKENDS)
def test_two_sweeps_take_turns(tmp_path, backend):
    jobs = behind_a_sweep(tmp_path, [f"search-{number},60,14400,1,1,0,vision" for number in range(200)], backend)
    starts = {name: each["wait_s"] for name, each in jobs.items()}
    assert starts["search-0"] < starts["sweep-60"] < starts["search-100"] < starts["sweep-199"] < starts["search-199"]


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
