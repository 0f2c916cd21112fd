"""The runner on which CI's verdict rests: no failure is lost, and none hides another stage."""

import json
import re

import pytest

from tools import stage_runner
from tools.stage_runner import LOGS, REPORTS, Stage

QUICK = ["collection", "computing", "waiting"]


@pytest.fixture(autouse=True)
def elsewhere(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


def shell(script, *after, **options):
    return Stage(["sh", "-c", script], after, **options)


@pytest.mark.parametrize(
    ("goals", "tiers", "only", "expected"),
    [
        (["test", "test-ci"], ["ci", "quick"], [], ["lint", "arch", "types", *QUICK, "testbed", "installation"]),
        (["test", "docs"], ["quick"], ["tests/core/gang"], QUICK),
        (["test-fast"], ["quick"], [], QUICK),
        (["test-long"], ["long"], [], QUICK),
        (["test-long", "test-cluster"], ["ci", "long"], [], [*QUICK, "testbed", "installation"]),
        (["stage-quick-waiting"], ["quick"], [], ["waiting"]),
    ],
)
def test_targets_choose_their_stages(goals, tiers, only, expected):
    assert stage_runner.wanted(goals, tiers, only) == expected


async def test_a_failure_fails_the_run_and_stops_no_later_stage(capfd):
    stages = {"first": shell("echo broken >&2; exit 1"), "second": shell(f"cat {LOGS}/first.log", "first")}
    assert not await stage_runner.Run(stages).passes(["second"])
    assert (LOGS / "second.log").read_text() == "broken\n"
    results = [line.split()[1:3] for line in capfd.readouterr().out.splitlines()[-2:]]
    assert results == [["second", "passed"], ["first", "FAILED"]]


async def test_independent_stages_run_side_by_side():
    stages = {"pipe": shell("mkfifo pipe"), "reader": shell("cat pipe", "pipe"), "writer": shell("echo >pipe", "pipe")}
    assert await stage_runner.Run(stages).passes(["reader", "writer"])


@pytest.mark.parametrize(
    ("files", "options", "passes"),
    [("", {"listed": True}, True), ("a.py", {"listed": True}, False), ("", {"may_be_empty": True}, True)],
)
async def test_finding_no_tests_is_a_failure_if_some_were_listed(files, options, passes):
    stages = {"list": shell(f"printf '{files}' >{LOGS}/tests.files"), "tests": shell("exit 5", "list", **options)}
    assert await stage_runner.Run(stages).passes(["tests"]) is passes


async def test_the_durations_of_a_failed_run_are_kept_by_stage_and_file(tmp_path, capfd):
    case = (
        '<testcase time="{}"><property name="function" value="{}::test"/><property name="cpu_s" value="1"/></testcase>'
    )
    cases = "".join(case.format(*each) for each in ((2, "a.py"), (9, "b.py"), (3, "a.py")))
    stages = {
        "tests": shell(f"echo '<suite>{cases}<testcase/></suite>' >{REPORTS}/tests.xml"),
        "killed": shell(f"echo '<suite' >{REPORTS}/killed.xml; exit 1"),
    }
    assert not await stage_runner.Run(stages).passes(list(stages))
    [path] = (tmp_path / "cache/muster/durations").iterdir()
    kept = json.loads(path.read_text())["stages"]
    assert kept["tests"]["files"]["a.py"] == {"tests": 2, "wall_s": 5, "cpu_s": 2}
    assert (kept["killed"]["passed"], kept["killed"]["files"]) == (False, {})
    assert re.findall(r"(\d+) s +tests +(\S+)", capfd.readouterr().out) == [("9", "b.py"), ("5", "a.py")]


async def test_an_unwritable_cache_fails_no_run(tmp_path, capfd):
    (tmp_path / "cache").touch()
    assert await stage_runner.Run({"tests": shell("true")}).passes(["tests"])
    assert "not kept" in capfd.readouterr().out
