"""The simulator's command over a live log."""

import shutil
from pathlib import Path

import pytest

from scheduler.record import journals
from simulator import cli
from tests.record import random_runs
from tests.released import stored


def test_the_same_decisions(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    random_runs.run(tmp_path, 1)
    assert cli.main(["replay", "--audit", str(tmp_path)]) == 0
    out = capsys.readouterr().out
    assert "log t1: 120 events" in out and "byte for byte" in out


def test_another_decision(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    random_runs.run(tmp_path, 1)
    path = journals.parts(tmp_path, "t1")[0]
    path.write_bytes(path.read_bytes().replace(b'"because":"', b'"because":"not ', 1))
    assert cli.main(["replay", "--audit", str(tmp_path)]) == 1
    assert "differs" in capsys.readouterr().out


def test_no_log(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["replay", "--audit", str(tmp_path)]) == 2
    assert "no decision log" in capsys.readouterr().err


def test_a_log_of_an_earlier_release_is_checked_and_compared(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["replay", "--audit", str(stored.RELEASES[0] / "decisions")]) == 0
    out = capsys.readouterr().out
    assert "220 events" in out and "is whole and keeps the invariants" in out
    assert "release 0.1.0 (commit 119687d) wrote this log" in out
    assert "differs:\n  written " in out and "byte for byte" not in out


def test_an_earlier_log_that_breaks_an_invariant_fails(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    shutil.copytree(stored.RELEASES[0] / "decisions", tmp_path, dirs_exist_ok=True)
    path = journals.parts(tmp_path, "t1")[0]
    path.write_bytes(path.read_bytes().replace(b'"milli":1000', b'"milli":1001'))
    assert cli.main(["replay", "--audit", str(tmp_path)]) == 1
    out = capsys.readouterr().out
    assert "breaks S1" in out and "keeps the invariants" not in out
