"""`make check` and CI select the tests that concern a change."""

import subprocess
import sys

import pytest

from tools import changes, check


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
    assert {next(filter(name.startswith, changes.SCENARIOS_OF), None) for name in names} >= changes.SCENARIOS_OF.keys()
    folders = {path.parent.name for path in (check.ROOT / changes.SCENARIOS).glob("*/test_*.py")}
    assert {name for row in changes.SCENARIOS_OF.values() for name in row.split()} == folders


@pytest.mark.slow
def test_slow_scenarios_are_selected_but_no_other_slow_tests():
    paths = ["tests/tools/release", "tests/scenarios/services"]
    program = f"import pytest, tools.check as c; pytest.main(['--co', '-q', *{paths}], [c.Selection({paths})])"
    listed = subprocess.check_output([sys.executable, "-c", program], cwd=check.ROOT, text=True)
    assert listed.index("test_every_row_is_in_use") < listed.index("services/test_replacements.py")
    assert "test_slow_scenarios" not in listed and "test_actionlint" not in listed


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        (["docs/concepts.md", "muster_gateway/app.py"], ""),
        (["scheduler/controller/messages/a.py"], "waiting"),
        (["scheduler/core/gang/preemption/a.py"], "operators preemption starting"),
        (["scheduler/controller/lifecycle/views/eviction/a.py"], "operators preemption starting"),
        (["tests/scenarios/scaling/test_a.py", "tests/scenarios/services/helper.py"], "scaling/test_a.py services"),
        ([], "episodes operators preemption starting waiting"),
    ],
)
def test_ci_adds_the_scenarios_of_a_change(names, expected):
    assert changes.scenarios_in_ci(names) == [f"tests/scenarios/{name}" for name in expected.split()]


@pytest.mark.slow
def test_the_tier_ci_gains_the_slow_tests_of_the_named_scenarios():
    def listed(*options):
        command = [sys.executable, "-m", "pytest", "--co", "-q", "--tier=ci", "tests/scenarios/scaling", *options]
        return set(subprocess.run(command, cwd=check.ROOT, text=True, capture_output=True).stdout.splitlines())

    gained = listed("--in-ci=tests/scenarios/scaling/test_last_pods.py") - listed()
    assert {line.partition("::")[0] for line in gained if "::" in line} == {"tests/scenarios/scaling/test_last_pods.py"}
