"""Which stage runs a test, which tests count as slow, and which `make check` picks."""

import subprocess
import types
from pathlib import Path

import pytest

from tests import check, durations, stages
from tests.testbed import build


@pytest.mark.parametrize(
    ("marks", "stage"),
    [
        ("", "quick-waiting"),
        ("computing", "quick-computing"),
        ("slow", "waiting"),
        ("external", "waiting"),
        ("computing external", "computing"),
        ("slow testbed", "testbed"),
        ("testbed installation", "installation"),
    ],
)
def test_marks_decide_the_stage(marks: str, stage: str) -> None:
    assert stages.stage_of(item("test_any.py::test", marks)) == stage


@pytest.mark.parametrize(
    ("name", "marks", "stage"),
    [
        ("driver/on_nodes/test_limits.py::test[1.34 with gates]", "testbed", "nightly"),
        ("driver/on_nodes/test_limits.py::test[1.37]", "testbed", "testbed"),
        ("testbed/lifecycle/test_networks.py::test", "testbed", "nightly"),
        ("testbed/lifecycle/test_ports.py::test", "", "quick-waiting"),
        ("installation_on_nodes/test_upgrade.py::test_fifty_gangs_outlive", "testbed installation", "nightly"),
        ("test_any.py::test[1]", "slow unsampled", "nightly"),
        ("test_any.py::test[1]", "unsampled", "quick-waiting"),
    ],
)
def test_only_listed_tests_that_are_not_quick_are_left_to_the_night(name: str, marks: str, stage: str) -> None:
    assert stages.stage_of(item(name, marks)) == stage


def test_ci_keeps_the_first_and_every_third_case_of_each_sampled_function() -> None:
    functions = {"writer/test_killed.py::test": "slow", "test_any.py::test": "slow computing"}
    items = [item(f"{name}[{case}]", marks) for case in range(4) for name, marks in functions.items()]
    items += [item(f"test_other.py::test[{case}]", "slow") for case in range(2)]
    assert list(stages.unsampled(items)) == items[2:6]


def item(name: str, marks: str) -> types.SimpleNamespace:
    marked = [getattr(pytest.mark, mark) for mark in marks.split()]
    return types.SimpleNamespace(nodeid=f"tests/{name}", iter_markers=lambda: marked)


def test_the_two_targets_run_every_stage_once() -> None:
    command = ["make", "-s", "--eval", "names: ; @echo $(STAGES.test) / $(STAGES.test-cluster)", "names"]
    quick, rest = (part.split() for part in subprocess.check_output(command, cwd=check.ROOT, text=True).split("/"))
    assert sorted(name for name in quick + rest if name in stages.STAGES) == sorted(stages.STAGES)
    assert not [name for name in rest if name.startswith("quick")]


def test_a_quick_test_gets_no_part_of_the_testbed() -> None:
    with pytest.raises(pytest.fail.Exception, match="mark this test"):
        build.binary("helm")


def test_the_listed_paths_exist() -> None:
    patterns = (*stages.NIGHTLY, *stages.SAMPLED)
    names = (*stages.COMPUTING, *stages.REAL_TIME, *(pattern.partition("::")[0] for pattern in patterns))
    assert [name for name in names if not (stages.TESTS / name).exists()] == []


def test_slow_functions_are_found_in_a_report(tmp_path: Path) -> None:
    def case(function: str, cpu_s: float, outcome: str = "") -> str:
        values = f'<property name="function" value="{function}"/><property name="cpu_s" value="{cpu_s}"/>'
        return f"<testcase><properties>{values}</properties>{outcome}</testcase>"

    faster, skipped, gone = "tests/check.py::faster", "tests/check.py::skipped", "tests/gone.py::test"
    cases = [case("slow", 0.1), case("slow", 2), case("many", 0.9), case("many", 0.9), case(faster, 0.2)]
    report = tmp_path / "report.xml"
    report.write_text(f"<testsuite>{''.join(cases)}{case(skipped, 0, '<skipped/>')}</testsuite>")
    assert durations.updated([faster, skipped, gone], durations.read(report), 1.0) == ["slow", skipped]


@pytest.mark.parametrize(
    ("changed", "tests"),
    [
        ("scheduler/gang/constraints/new.py", "tests/gang/constraints"),
        ("scheduler/gang/new_folder/new.py", "tests/gang"),
        ("scheduler/compat/former_names.txt", "tests/released"),
        ("dra_driver/app.py", "tests/driver"),
        ("tests/support/towns.py", "tests/scenarios"),
        ("tests/test_stages.py", "tests/test_stages.py"),
        ("tests/gang/test_deleted.py", "tests/gang"),
        ("docs/testing.md", "tests/architecture/test_documents.py"),
        ("scheduler/__init__.py", ""),
        ("Makefile", ""),
    ],
)
def test_a_changed_file_leads_to_its_tests(changed: str, tests: str) -> None:
    assert check.tests_for(changed) == tests
