"""`make check` selects the tests that concern a change."""

import subprocess
import sys

import pytest

from tools import check


def test_changed_tests_go_first_and_then_the_closest_scenarios_of_each_file():
    names = [
        "scheduler/controller/lifecycle/detectors/a.py",
        "scheduler/controller/lifecycle/services/b.py",
        "tests/tools/release/test_check.py",
    ]
    scenarios = [f"tests/scenarios/{name}" for name in ("node_failures", "services", "preemption")]
    assert check.paths_for(names) == [names[2], "tests/controller/lifecycle", *scenarios]


def test_every_row_is_in_use_and_every_folder_of_scenarios_has_one():
    top = check.ROOT / "scheduler"
    names = [path.relative_to(top).as_posix() for path in top.rglob("*.py")]
    assert {next(filter(name.startswith, check.SCENARIOS_OF), None) for name in names} >= check.SCENARIOS_OF.keys()
    folders = {path.parent.name for path in (check.ROOT / check.SCENARIOS).glob("*/test_*.py")}
    assert {name for row in check.SCENARIOS_OF.values() for name in row.split()} == folders


@pytest.mark.slow
def test_slow_scenarios_are_selected_but_no_other_slow_tests():
    paths = ["tests/tools/release", "tests/scenarios/services"]
    program = f"import pytest, tools.check as c; pytest.main(['--co', '-q', *{paths}], [c.Selection({paths})])"
    listed = subprocess.check_output([sys.executable, "-c", program], cwd=check.ROOT, text=True)
    assert listed.index("test_every_row_is_in_use") < listed.index("services/test_replacements.py")
    assert "test_slow_scenarios" not in listed and "test_actionlint" not in listed
