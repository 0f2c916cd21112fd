"""Tenant objects as the file of ``--quota``."""

import csv
import json
from pathlib import Path

import pytest

from simulator import cli, settings

TENANT = "apiVersion: muster.dev/v1alpha1\nkind: Tenant\nmetadata: {{name: {}}}\nspec: {}\n"


def test_a_replay_shares_by_weight_and_names_a_mistake(tmp_path, capsys):
    trace, tenants = tmp_path / "jobs.csv", tmp_path / "tenants.yaml"
    rows = (f"{tenant}{n},{tenant},{n + 20 * (tenant == 'b')},8,3600\n" for tenant in "ab" for n in range(12))
    trace.write_text("name,tenant,submit_s,gpus,duration_s\n" + "".join(rows))
    specs = {"top": "{halfLife: 0s, quotas: [{borrowingLimit: 5%}]}", "a": "{parent: top}", "c": "{parent: gone}"}
    specs["b"] = "{parent: top, weight: 3}"
    tenants.write_text("---\n".join(TENANT.format(*each) for each in specs.items()))
    options = [
        "--fleet",
        "80x8",
        "--quota",
        str(tenants),
        "--runtime",
        "none",
        "--out",
        str(tmp_path / "out"),
    ]
    assert cli.main(["replay", str(trace), *options]) == 0
    assert "Tenant c: the parent gone" in "".join(capsys.readouterr())
    with (tmp_path / "out/jobs.csv").open() as stream:
        second = [job["tenant"] for job in csv.DictReader(stream) if 3600 <= float(job["start_s"]) < 7200]
    assert sorted(second) == ["a", "b", "b", "b"]


def test_the_file_that_a_cluster_gets_is_read_without_its_other_objects():
    _, tenants = settings.tenants(Path(__file__).parents[2] / "deploy/scheduler/small-cluster/teams.yaml")
    assert [each.name for each in tenants] == ["notebooks", "serving", "speech", "vision"]


@pytest.mark.parametrize(("right", "wrong"), [("Tenant", "Tennant"), ("muster.dev", "master.dev"), ("kind", "knd")])
def test_a_misspelled_tenant_is_not_skipped(tmp_path, right, wrong):
    path = tmp_path / "tenants.yaml"
    path.write_text(TENANT.format("a", "{}") + "---\n" + TENANT.format("b", "{}").replace(right, wrong))
    with pytest.raises(settings.SettingsError):
        settings.tenants(path)


def test_two_tenants_of_one_name_are_refused(tmp_path):
    path = tmp_path / "tenants.yaml"
    path.write_text("---\n".join([TENANT.format("a", "{}")] * 2))
    with pytest.raises(settings.SettingsError, match=r"line 8.*two tenants have this name"):
        settings.tenants(path)


@pytest.mark.slow
@pytest.mark.parametrize(("charge", "wait_s"), [("requested", 0), ("blocked", 300)])
def test_a_quota_can_count_the_gpus_that_memory_blocks(tmp_path, capsys, charge, wait_s):
    trace, tenants = tmp_path / "jobs.csv", tmp_path / "tenants.yaml"
    rows = "".join(f"a{n},a,0,1,600,{1500 * 1024}\n" for n in range(2))
    trace.write_text(f"name,tenant,submit_s,gpus,duration_s,memory_mib\n{rows}")
    tenants.write_text(TENANT.format("a", "{quotas: [{nominal: 8, borrowingLimit: 0}]}"))
    options = [str(trace), "--fleet=80x8", f"--quotas={tenants}", "--runtime=none", f"--charge={charge}", "--json"]
    assert cli.main(["replay", *options]) == 0
    assert json.loads(capsys.readouterr().out)["measures"]["wait, mean (s)"] == wait_s
    assert cli.main(["plan", "--workers=1", "--draws=1", *options]) == 0
    assert json.loads(capsys.readouterr().out)["cases"]["today"]["recorded"]["wait mean, a"] == wait_s


@pytest.mark.slow
def test_fair_share_preempts_after_the_given_time(tmp_path, capsys):
    trace, tenants = tmp_path / "jobs.csv", tmp_path / "tenants.yaml"
    rows = "".join(f"a{n},a,0,8,36000\n" for n in range(4))
    trace.write_text(f"name,tenant,submit_s,gpus,duration_s\n{rows}late,b,100,8,60\n")
    specs = {"top": "{halfLife: 0s, quotas: [{borrowingLimit: 32}]}", "a": "{parent: top}", "b": "{parent: top}"}
    tenants.write_text("---\n".join(TENANT.format(*each) for each in specs.items()))
    options = [str(trace), "--fleet=80x8", f"--quotas={tenants}", "--runtime=none", "--preempt", "--json"]
    options.append("--fair-share-after-s=10m")
    assert cli.main(["replay", *options]) == 0
    assert json.loads(capsys.readouterr().out)["measures"]["GPU-hours lost"] == pytest.approx(8 * (100 + 600) / 3600)
    assert cli.main(["plan", "--workers=1", "--draws=1", *options]) == 0
    assert json.loads(capsys.readouterr().out)["cases"]["today"]["recorded"]["wait mean, b"] == 600
