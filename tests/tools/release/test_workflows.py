"""The workflows for GitHub. They can't run here, so a real linter reads them."""

import re
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.testbed import build

ROOT = Path(__file__).parents[3]
WORKFLOWS = sorted((ROOT / ".github/workflows").iterdir())


def lint(*files):
    return subprocess.run([build.binary("actionlint"), *files], cwd=ROOT, capture_output=True, text=True, check=False)


@pytest.mark.testbed
def test_actionlint_accepts_the_workflows(tmp_path):
    done = lint(*WORKFLOWS)
    assert done.returncode == 0, done.stdout + done.stderr
    misspelt = tmp_path / "release.yaml"
    misspelt.write_text((ROOT / ".github/workflows/release.yaml").read_text().replace("ref_name", "tag_name"))
    assert 'property "tag_name" is not defined' in lint(misspelt).stdout


@pytest.mark.parametrize("path", WORKFLOWS, ids=lambda path: path.name)
def test_no_job_that_can_write_runs_the_code_of_the_repository(path):
    workflow = yaml.safe_load(path.read_text())
    for name, job in workflow["jobs"].items():
        if "write" in job.get("permissions", workflow["permissions"]).values():
            assert not [step for step in job["steps"] if "checkout" in step.get("uses", "")], name


@pytest.mark.parametrize("path", WORKFLOWS, ids=lambda path: path.name)
def test_the_workflows_call_targets_that_exist(path):
    targets = set(re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.M))
    called = {word for words in re.findall(r"\bmake ([a-z -]+)$", path.read_text(), re.M) for word in words.split()}
    assert called and called <= targets


def test_nothing_is_published_before_the_tag_is_checked_and_the_tests_pass():
    jobs = yaml.safe_load((ROOT / ".github/workflows/release.yaml").read_text())["jobs"]
    assert [job.get("needs") for job in jobs.values()] == [None, *list(jobs)[:-1]]
    check, test, *_ = jobs.values()
    assert check["steps"][-1]["run"] == "deploy/release.sh --check" and "TAG" in check["steps"][-1]["env"]
    assert test["uses"].endswith("/test.yaml")
