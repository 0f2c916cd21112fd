"""Tenant objects as the file of ``--quota``."""

import csv
import json
from pathlib import Path

import pytest
import yaml

from simulator import cli, settings, tenant_names
from tests.simulator.command_line import (
    call,
    without_plots,  # noqa: F401  a fixture
)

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


LIMITED = "{quotas: [{nominal: 8, borrowingLimit: 0}]}"


def tenants_of(**specs):
    return "---\n".join(TENANT.format(name.replace("_", "-"), spec) for name, spec in specs.items())


def run(folder, accounts, quotas, command="replay", *more):
    """Run a command on two jobs of eight GPUs for each account, which arrive at once and run for an hour."""
    rows = (f"j{row}-{n},{account},0,8,3600\n" for row, account in enumerate(accounts) for n in range(2))
    (folder / "jobs.csv").write_text("name,tenant,submit_s,gpus,duration_s\n" + "".join(rows))
    (folder / "quotas.yaml").write_text(quotas)
    options = ("--fleet", "80x8", "--runtime", "none", "--quotas", folder / "quotas.yaml", *more)
    return call(command, folder / "jobs.csv", *options)


def waits(folder):
    with (folder / "out/jobs.csv").open() as stream:
        return sorted((job["tenant"], float(job["start_s"])) for job in csv.DictReader(stream))


QUOTAS = "apiVersion: muster.dev/v1alpha1\nkind: Quotas\nspec: {tenants: [{name: ml-ops, nominal: 8}]}\n"
QUEUE = """apiVersion: kueue.x-k8s.io/v1beta2
kind: ClusterQueue
metadata: {name: ml-ops}
spec: {resourceGroups: [{flavors: [{resources: [{name: nvidia.com/gpu, nominalQuota: 8}]}]}]}
"""


@pytest.mark.regression
@pytest.mark.slow
@pytest.mark.parametrize(
    ("account", "quotas"),
    [
        ("ML_Ops", tenants_of(ml_ops=LIMITED)),
        ("mlops", tenants_of(lab=LIMITED, ml_ops="{parent: lab}")),
        ("ml_ops", QUOTAS),
        ("ML-OPS", QUEUE),
    ],
)
def test_a_quota_applies_to_another_spelling_of_its_name(tmp_path, account, quotas):
    code, _, err = run(tmp_path, [account], quotas, "replay", "--out", tmp_path / "out")
    assert code == 0 and f"(ml-ops as {account})" in err and "without jobs" not in err
    assert waits(tmp_path) == [(account, 0), (account, 3600)]


@pytest.mark.regression
@pytest.mark.slow
def test_a_plan_applies_the_quota_and_names_what_has_no_counterpart(tmp_path):
    quotas = tenants_of(product=LIMITED, unused="{}")
    options = ("--draws", 0, "--workers", 1, "--goal", "wait max of tenant Product < 1min")
    code, out, err = run(tmp_path, ["Product", "guests"], quotas, "plan", *options)
    assert code == 0 and "missed by today" in out and "wait 42.0 min" in out
    assert "can only borrow (guests)" in err and "without jobs in the trace (unused)" in err


def test_a_renamed_parent_keeps_its_children_and_an_exact_name_comes_first(tmp_path):
    path = tmp_path / "tenants.yaml"
    path.write_text(tenants_of(lab="{}", team="{parent: lab}"))
    _, tenants, notes = tenant_names.match_quotas(*settings.tenants(path), ["LAB", "team", "Team"], path)
    assert [(each.name, each.parent) for each in tenants] == [("LAB", ""), ("team", "LAB")]
    assert notes[1:] == (
        "1 tenant of the trace not in tenants.yaml, whose jobs have no guarantee and no limit, and can only borrow (Team)",
    )


@pytest.mark.parametrize(
    ("accounts", "quotas"),
    [(["ML_Ops", "ml_ops"], tenants_of(ml_ops="{}")), (["ML_Ops"], tenants_of(ml_ops="{}", mlops="{}"))],
)
def test_an_ambiguous_name_is_refused(tmp_path, accounts, quotas):
    code, _, err = run(tmp_path, accounts, quotas)
    assert code == 2 and "it is unclear which of ml-ops" in err and "ML_Ops" in err


@pytest.mark.slow
def test_a_reservation_applies_to_another_spelling_of_its_tenant(tmp_path):
    spec = {"tenant": "ml-ops", "gpus": 640, "start": "2027-01-04T00:00:00Z", "duration": "1d"}
    document = {"apiVersion": "muster.dev/v1alpha1", "kind": "Reservation", "metadata": {"name": "r"}, "spec": spec}
    (tmp_path / "r.yaml").write_text(json.dumps(document))
    options = ("--reservations", tmp_path / "r.yaml", "--trace-start", spec["start"], "--out", tmp_path / "out")
    assert run(tmp_path, ["ML_Ops"], tenants_of(ml_ops="{}"), "replay", *options)[0] == 0
    assert waits(tmp_path) == [("ML_Ops", 0)] * 2


def listed(*texts, kind="List"):
    return json.dumps({"apiVersion": "v1", "kind": kind, "items": [yaml.safe_load(text) for text in texts]})


A, B = (TENANT.format(name, "{}") for name in "ab")


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (listed(A, B.replace("Tenant", "Tennant")), "write Tenant"),
        (listed(A, B.replace("Tenant", "tenant").replace("muster.dev/v1alpha1", "v1")), "write Tenant"),
        (listed(A, QUOTAS.replace("Quotas", "Quota").replace("muster.dev/", "")), "write Quotas"),
        (listed(A, B, kind="list"), "write kind: List"),
        (listed(A, listed(B)), "no list inside another"),
        (listed(QUEUE, QUEUE.replace("ClusterQueue", "ClusterQeue")), "write ClusterQueue"),
        (listed(QUEUE, QUEUE.replace("kind: ClusterQueue\n", "")), "has no kind"),
        (listed(QUEUE, QUEUE), "two ClusterQueues"),
        (listed(QUEUE, QUOTAS), "can't be combined"),
        (listed(QUOTAS, QUOTAS), "a second Quotas"),
        (listed("kind: Namespace"), "has no Tenant"),
    ],
)
def test_no_quota_in_a_list_is_dropped(tmp_path, text, problem):
    (path := tmp_path / "quotas.yaml").write_text(text)
    with pytest.raises(settings.SettingsError, match=problem):
        settings.tenants(path)


def test_other_objects_beside_tenants_are_named(tmp_path):
    (path := tmp_path / "quotas.yaml").write_text(listed(A, "kind: ResourceQuota"))
    assert settings.quota_notes(path) == ["1 kind of object left out of the quotas (ResourceQuota)"]
