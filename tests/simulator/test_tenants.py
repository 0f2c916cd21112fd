"""Tenant objects as the file of ``--quota``."""

import csv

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


def test_two_tenants_of_one_name_are_refused(tmp_path):
    path = tmp_path / "tenants.yaml"
    path.write_text("---\n".join([TENANT.format("a", "{}")] * 2))
    with pytest.raises(settings.SettingsError, match=r"line 8.*two tenants have this name"):
        settings.tenants(path)
