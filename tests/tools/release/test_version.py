"""One version, that of pyproject.toml; and what a release refuses before it builds anything."""

import importlib
import os
import re
import shutil
import subprocess

import pytest
from click import testing

from tests.programs.installation.project_extras import PROJECT, ROOT

VERSION = PROJECT["version"]
VARIABLES = "TAG", "REGISTRY", "PUSH", "SIGN_KEY"


def test_every_manifest_names_the_images_of_this_version():
    texts = [path.read_text() for path in (ROOT / "deploy").rglob("*.yaml")]
    named = {pair for text in texts for pair in re.findall(r"image: (muster-[\w-]+):(\S+)", text)}
    assert named == {(name, VERSION) for name in ("muster-scheduler", "muster-dra-driver", "muster-gateway")}


@pytest.mark.parametrize(
    "package", ["scheduler.programs.service", "scheduler.kubectl", "dra_driver", "muster_gateway", "simulator"]
)
def test_every_program_reports_this_version(package):
    module = importlib.import_module(f"{package}.cli")
    said = testing.CliRunner().invoke(getattr(module, "group", module.main), ["--version"]).output
    assert said.split()[-1] == VERSION


@pytest.fixture
def copy(tmp_path):
    """The files that a release compares, in a repository of their own."""
    for name in ("pyproject.toml", "CHANGELOG.md", "deploy/release.sh", "deploy/chart/Chart.yaml"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    subprocess.run(["git", "init", "--quiet", tmp_path], check=True)
    return tmp_path


def release(folder, *words, **variables):
    environment = {name: value for name, value in os.environ.items() if name not in VARIABLES} | variables
    argv = [folder / "deploy/release.sh", *words]
    return subprocess.run(argv, env=environment, capture_output=True, text=True, check=False)


def test_the_tag_of_this_version_is_accepted():
    done = release(ROOT, "--check", TAG=f"v{VERSION}")
    assert (done.returncode, done.stdout) == (0, f"{VERSION}\n"), done.stderr


@pytest.mark.parametrize(
    ("variables", "cause"),
    [
        ({"TAG": "v0.0.1"}, f"the tag is v0.0.1, but pyproject.toml has the version {VERSION}"),
        ({"TAG": VERSION}, f"tag the commit v{VERSION}"),
        ({"PUSH": "true"}, "set REGISTRY"),
        ({"PUSH": "no", "REGISTRY": "registry.test"}, "true or false"),
        ({"PUSH": "true", "REGISTRY": "registry.test/gpu"}, "changes that no commit has"),
        ({"REGISTRY": "https://registry.test"}, "without a scheme"),
        ({"REGISTRY": "registry.test/GPU"}, "lower case"),
        ({"SIGN_KEY": "missing.key"}, "cannot be read"),
    ],
)
def test_wrong_settings_are_refused(copy, variables, cause):
    done = release(copy, copy / "out", **variables)
    assert done.returncode == 2 and cause in done.stderr and not (copy / "out").exists(), done.stderr


@pytest.mark.parametrize(
    ("name", "before", "remedy"),
    [
        ("deploy/chart/Chart.yaml", "\nversion: ", "make manifests"),
        ("deploy/chart/Chart.yaml", "appVersion: ", "make manifests"),
        ("CHANGELOG.md", "## ", "add a section"),
    ],
)
def test_a_file_with_another_version_is_refused(copy, name, before, remedy):
    (copy / name).write_text((copy / name).read_text().replace(f"{before}{VERSION}", f"{before}0.0.1"))
    done = release(copy, "--check")
    assert done.returncode == 2 and name in done.stderr and remedy in done.stderr


def test_images_cannot_get_a_version_of_their_own(copy):
    assert "a release sets --tag itself" in release(copy, copy / "out", "--tag", "other").stderr


def test_the_lock_files_of_the_krew_plugin_agree():
    """For `kubectl muster report` it installs both into one environment."""
    text = "".join((ROOT / f"requirements/{lock}.txt").read_text() for lock in ("kubectl", "sim"))
    pins = {((name, marker), version) for name, version, marker in re.findall(r"(?m)^([\w-]+)==(\S+)(.*)$", text)}
    assert pins and len(pins) == len(dict(pins))
