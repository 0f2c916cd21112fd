"""CI leaves out a check of the testbed only if it has passed with the same inputs."""

import itertools

import pytest

from tests import stages, testbed_checks
from tests.testbed_checks import INPUTS

EMBEDDED = "tests/testbed/contract/test_embedded.py"


@pytest.fixture
def source(tmp_path, monkeypatch):
    """An input of one check, in a checkout in which all have passed."""
    path = tmp_path / "tests/testbed/embedded/requests/paths.py"
    path.parent.mkdir(parents=True)
    path.write_text("old")
    monkeypatch.setattr(testbed_checks, "_passes", lambda *_: True)
    assert not testbed_checks.unchanged(tmp_path)
    assert testbed_checks.update(tmp_path)
    return path


@pytest.mark.parametrize(
    "change",
    [
        lambda path: path.write_text("new"),
        lambda path: path.unlink(),
        lambda path: path.rename(path.with_stem("moved")),
        lambda path: path.with_stem("added").touch(),
    ],
)
def test_a_changed_input_brings_its_check_back_until_it_passes(source, change, tmp_path, monkeypatch):
    change(source)
    with monkeypatch.context() as failing:
        failing.setattr(testbed_checks, "_passes", lambda *_: False)
        assert not testbed_checks.update(tmp_path)
    assert INPUTS.keys() - testbed_checks.unchanged(tmp_path) == {EMBEDDED}
    assert testbed_checks.update(tmp_path) and EMBEDDED in testbed_checks.unchanged(tmp_path)


def test_byte_code_is_no_input(source, tmp_path):
    (source.parent / "__pycache__").mkdir()
    (source.parent / "__pycache__/paths.pyc").touch()
    assert EMBEDDED in testbed_checks.unchanged(tmp_path)


@pytest.mark.parametrize("text", [b"", b"<<<<<<< HEAD", b"[1]", b"null", b"\xff"])
def test_an_unreadable_record_brings_all_checks_back(source, text, tmp_path):
    (tmp_path / testbed_checks.RECORD).write_bytes(text)
    assert not testbed_checks.unchanged(tmp_path)


def test_every_pattern_still_matches_a_file():
    patterns = itertools.chain(testbed_checks.COMMON, *INPUTS.values())
    assert [each for each in patterns if not any(testbed_checks.ROOT.glob(each))] == []


def test_a_check_that_has_passed_is_in_the_long_tier(request, monkeypatch):
    assert stages.tier_of(request.node) == "quick"
    monkeypatch.setattr(testbed_checks, "passed", lambda: ("tests/tools/release/",))
    assert stages.tier_of(request.node) == "long"
