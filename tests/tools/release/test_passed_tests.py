"""A run resumes only on the same sources, and leaves out only what has passed."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tools import passed_tests

ROOT = Path(__file__).parents[3]
COMMIT = "git -c user.name=t -c user.email=t@example.com -c commit.gpgsign=false commit -q --allow-empty -m t"
TESTS = """
import os, pytest
BROKEN = os.environ["BROKEN"]

@pytest.fixture(autouse=True)
def teardown(request):
    yield
    assert not (BROKEN and request.node.name == "test_teardown")

def test_passes(): pass
def test_fails(): assert not BROKEN
def test_teardown(): pass
def test_skipped(): BROKEN and pytest.skip()
@pytest.mark.testbed
def test_installs(): pass
@pytest.mark.testbed
def test_interrupted():
    if BROKEN: raise KeyboardInterrupt
"""


@pytest.fixture(autouse=True)
def checkout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path(".gitignore").write_text("build\n__pycache__\n")
    Path("test_it.py").write_text(TESTS)
    subprocess.run(f"git init -q && git add . && {COMMIT}", shell=True, check=True)


def test_any_change_begins_a_new_record(monkeypatch):
    records = [passed_tests.open_record(["a"]), passed_tests.open_record(["b"])]
    assert passed_tests.open_record(["a"]) == records[0]
    for change in (COMMIT, "echo >>test_it.py", "echo >new.py", "echo >>new.py"):
        subprocess.run(change, shell=True, check=True)
        records.append(passed_tests.open_record(["a"]))
    monkeypatch.setenv("MUSTER_SEEDS", "other")
    assert len({*records, passed_tests.open_record(["a"])}) == 7


@pytest.mark.slow
def test_only_passes_are_left_out_and_tests_on_a_cluster_are_repeated_together():
    def passing(broken):
        options = "-rp", "-p", passed_tests.__name__, f"--passed={passed_tests.open_record([])}"
        variables = os.environ | {"BROKEN": broken, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        done = subprocess.run([sys.executable, "-m", "pytest", *options], env=variables, capture_output=True, text=True)
        return [line.partition("::test_")[2] for line in done.stdout.splitlines() if line.startswith("PASSED")]

    assert passing("yes") == ["passes", "teardown", "installs"]
    assert passing("") == ["fails", "teardown", "skipped", "installs", "interrupted"]
    assert passing("") == []
