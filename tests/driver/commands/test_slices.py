"""The command slices prints what is published."""

import json
from pathlib import Path

import pytest
from click import testing

from dra_driver import cli
from scheduler.core.model.machine_models import catalog
from tests.driver.hardware import library, machine, sysfs


@pytest.mark.parametrize("kind", ["dgx-1v", "hgx-h100"])
def test_it_prints_every_gpu(kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    built = catalog.build_node_of_model(kind, "node-a")
    sysfs.render(built, tmp_path / "root")
    monkeypatch.setenv("MUSTER_NVML_STATE", str(machine.render(built, tmp_path)))
    given = [
        "--root",
        str(tmp_path / "root"),
        "--library",
        str(library.folder() / library.NAME),
        "--node-name",
        "node-a",
    ]
    run = testing.CliRunner().invoke
    done = run(cli.main, ["slices", "--dry-run", "--json", *given])
    assert done.exit_code == 0, done.output
    names = {device["name"] for item in json.loads(done.stdout) for device in item["spec"]["devices"]}
    assert {gpu.name for gpu in built.gpus} <= names
    text = run(cli.main, ["slices", "--dry-run", *given]).stdout
    assert all(f"  {name}: " in text for name in names)
    assert run(cli.main, ["slices", *given]).exit_code == 2
