"""The generated pages are up to date, and the generator refuses what has no text."""

import click
import pytest

from tools.manual import annotations, chart_values, crds, events, flags, pages, sources


@pytest.mark.parametrize("name", pages.TITLES)
def test_the_page_is_up_to_date(name):
    is_current = pages.path(name).read_text(encoding="utf-8") == pages.text(name)
    assert is_current, f"docs/reference/{name}.md is stale: run `make reference`"


@pytest.fixture
def module(tmp_path, monkeypatch):
    """Return a function that writes a module into an otherwise empty tree, and returns its path."""
    monkeypatch.setattr(sources, "ROOT", tmp_path)

    def write(text):
        (tmp_path / "new.py").write_text(text)
        return "new.py"

    return write


def test_a_docstring_has_a_meaning_and_fields(module):
    text = 'class R:\n    A = "Late"\n    """It is\n    late.\n\n    Remedy: Wait.\n        Then: go.\n    """\n'
    [entry] = sources.codes(module(text), "R")
    assert (entry.name, entry.meaning, entry.field("Remedy").split()) == (
        "Late",
        "It is\nlate.",
        ["Wait.", "Then:", "go."],
    )
    with pytest.raises(sources.Undocumented, match="A needs a line `Type: "):
        entry.field("Type")


def test_a_reason_needs_a_docstring(module):
    with pytest.raises(sources.Undocumented, match="B needs a docstring"):
        sources.codes(module('A = "Late"\n"""Late."""\nB = "TooFewGPUs"\n'))


@pytest.mark.parametrize("call", ['events.warn("DiskFull", text)', 'self.troubles.begin("disk", reason="DiskFull")'])
def test_a_reason_in_a_call_must_be_defined(module, call):
    with pytest.raises(sources.Undocumented, match="uses the reason DiskFull"):
        sources.check_calls([module(call)], events.RECORDING, [], events.DRIVER)


@pytest.mark.parametrize("use", ['"muster.dev/new-key"', 'f"{names.PREFIX}new-key"', 'names.PREFIX + "new-key"'])
def test_a_key_in_the_code_must_be_defined(use):
    with pytest.raises(sources.Undocumented, match=r"uses muster\.dev/new-key;"):
        annotations.entries({"new.py": f"KEY = {use}"})


def test_a_value_needs_a_comment_of_its_own():
    with pytest.raises(sources.Undocumented, match=r"driver\.new needs a comment"):
        list(chart_values.tables("driver:\n  # Old.\n  old: 1\n  new: 2\n"))


def test_a_field_needs_a_description():
    schema = {"properties": {"pods": {"description": "Pods.", "items": {"properties": {"new": {"type": "string"}}}}}}
    with pytest.raises(sources.Undocumented, match=r"pods\[\]\.new needs a description"):
        list(crds.rows("Gang", schema))


def test_an_option_needs_a_help_text():
    with pytest.raises(sources.Undocumented, match="run --new needs a help text"):
        flags.row(click.Option(["--new"]), "run")
