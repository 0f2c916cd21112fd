"""The chart's values, from values.yaml and the comment above each key."""

import itertools
import json
from collections.abc import Iterator
from typing import Any

import yaml

from tools.manual import markdown, sources

SOURCE = "deploy/chart/values.yaml"
INTRODUCTION = """
These are the values of the Helm chart in `deploy/chart`. Most clusters need only `image.registry`; see the
[installation guide](../guides/install.md). The chart refuses values that it does not know.
"""
HEAD = ("Value", "Default", "Description")


def _comment(lines: list[str], key: yaml.Node) -> str:
    """Return the comment above a key. Its indented lines are examples."""
    above = itertools.takewhile(
        lambda line: line.startswith("#"), map(str.strip, reversed(lines[: key.start_mark.line]))
    )
    own = [line.removeprefix("# ") for line in above][::-1]
    return markdown.inline(" ".join(f"Example: `{line.strip()}`." if line.startswith(" ") else line for line in own))


def _is_group(key: yaml.Node, value: yaml.Node) -> bool:
    """Return whether a value consists of further values, and does not go into a Kubernetes object as a whole."""
    return isinstance(value, yaml.MappingNode) and not value.flow_style and key.value != "resources"


def _rows(lines: list[str], key: yaml.Node, value: yaml.Node, parent: str = "") -> Iterator[tuple[str, str, str]]:
    name = parent + key.value
    if _is_group(key, value):
        for inner in value.value:
            yield from _rows(lines, inner[0], inner[1], f"{name}.")
        return
    text = sources.required(_comment(lines, key), f"{SOURCE}: {name}", "a comment on the line above it")
    yield markdown.code(name), markdown.code(_shown(yaml.safe_load(yaml.serialize(value)))), text


def _shown(default: Any) -> str:
    if isinstance(default, dict | list):
        return yaml.safe_dump(default, default_flow_style=True, sort_keys=False, width=1000).strip()
    return default if default and isinstance(default, str) else json.dumps(default)


def tables(text: str) -> Iterator[str]:
    """Yield a section for the values at the top level of a file, and one for each group."""
    root = yaml.compose(text)
    assert root is not None
    lines, top = text.splitlines(), root.value
    yield "## General"
    yield markdown.table(HEAD, (row for pair in top if not _is_group(*pair) for row in _rows(lines, *pair)))
    for key, value in top:
        if _is_group(key, value):
            yield f"## {key.value}"
            yield markdown.paragraph(_comment(lines, key))
            yield markdown.table(HEAD, _rows(lines, key, value))


def blocks() -> Iterator[str]:
    yield markdown.paragraph(INTRODUCTION)
    yield from tables((sources.ROOT / SOURCE).read_text(encoding="utf-8"))
