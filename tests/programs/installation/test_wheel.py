"""The package as it is built: what it brings, and what its commands say where an extra is missing."""

import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest

from scheduler.programs.installation import manifests
from tests.programs.installation.wheels import ROOT, uv

pytestmark = pytest.mark.external


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder of wheel and source archive."""
    folder = tmp_path_factory.mktemp("dist")
    uv(
        "build",
        "--quiet",
        "--no-build-isolation",
        "--python",
        sys.executable,
        "--out-dir",
        folder,
        "--wheel",
        "--sdist",
    )
    return folder


def test_no_package_has_a_name_that_others_use(built: Path) -> None:
    """`proto` once was a package of Muster's, and is one of Google's clients."""
    [wheel] = built.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        tops = {name.partition("/")[0] for name in archive.namelist()}
    assert {top for top in tops if not top.endswith(".dist-info")} == {
        "scheduler",
        "dra_driver",
        "simulator",
        "muster_gateway",
    }


def test_the_wheel_has_the_pages_of_the_console(built: Path) -> None:
    [wheel] = built.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        pages = {
            Path(name).name for name in archive.namelist() if name.startswith("scheduler/endpoints/console/static/")
        }
    assert pages == {path.name for path in (ROOT / "scheduler/endpoints/console/static").iterdir()}


def test_the_wheel_has_what_the_command_manifests_writes(built: Path) -> None:
    [wheel] = built.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        folders = {
            Path(name).parts[4]
            for name in archive.namelist()
            if name.startswith("scheduler/programs/installation/deploy/")
        }
    in_checkout = {path.name for path in (ROOT / "deploy").iterdir() if path.is_dir()}
    assert folders == set(manifests.PARTS) == in_checkout - {"cdi-hook"}  # which only builds the driver's image


def test_the_source_archive_has_what_installs_muster(built: Path) -> None:
    [source] = built.glob("*.tar.gz")
    with tarfile.open(source) as archive:
        names = {name.partition("/")[2] for name in archive.getnames()}
    assert {
        "deploy/chart/Chart.yaml",
        "deploy/scheduler/crd.yaml",
        "deploy/Containerfile",
        "docs/guides/install.md",
    } <= names
    assert not [name for name in names if name.startswith("tests")]


def test_each_command_of_a_plain_install_names_its_extra(built: Path, tmp_path: Path) -> None:
    [wheel] = built.glob("*.whl")
    home = tmp_path / "venv"
    uv("venv", "--quiet", "--python", sys.executable, home)
    uv("pip", "install", "--quiet", "--no-deps", "--offline", "--python", home / "bin/python", wheel)
    programs = {"muster-sim": "sim", "muster-dra-driver": "driver", "muster-scheduler": "scheduler"}
    for program, extra in (programs | {"kubectl-muster": "kubectl"}).items():
        done = subprocess.run([home / "bin" / program, "--help"], capture_output=True, text=True, check=False)
        assert done.returncode == 3 and done.stderr.startswith(f"{program}: the package "), done.stderr
        assert done.stderr.endswith(
            f"in a clone of Muster, run: pip install '.[{extra}]', or pipx install --python 3.14 --force '.[{extra}]'\n"
        )
