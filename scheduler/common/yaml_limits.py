"""Measures YAML before it is loaded. The C loader recurses until the process crashes, and aliases multiply a small text."""

from typing import Any

from scheduler.common import bad_input, lazy_imports

with lazy_imports.deferred():
    import yaml

MAX_DEPTH = 64

MAX_VALUES = 200_000
"""The maximum number of keys and values in a settings file or in the body of a request, with aliases expanded."""


def _loader() -> Any:
    return getattr(yaml, "CSafeLoader", yaml.SafeLoader)


def load(text: str, file: str) -> Any:
    """Load one YAML document of limited size. Raises `BadInput` or `YAMLError`."""
    check(text, file)
    return yaml.load(text, _loader())


def check(text: str, file: str, error: type[bad_input.BadInput] = bad_input.BadInput) -> None:
    """Raise `error` at the first line at which the documents of a text are too deep or too large, with aliases expanded.

    Raises `YAMLError` if the text is malformed before that line.
    """
    count = 0
    anchors: dict[str, tuple[int, int]] = {}  # the values and the levels behind each
    unclosed: list[tuple[str | None, int]] = []  # the anchor of each collection, and the count before it
    deepest = [0]  # the lowest level so far in the text and in each of those collections
    for event in yaml.parse(text, _loader()):
        if isinstance(event, yaml.ScalarEvent):
            count += 1
        elif isinstance(event, yaml.CollectionStartEvent):
            if event.anchor:
                anchors[event.anchor] = 1, MAX_DEPTH  # an alias inside its own anchor nests without end
            unclosed.append((event.anchor, count))
            deepest.append(len(unclosed))
            count += 1
        elif isinstance(event, yaml.CollectionEndEvent):
            (anchor, before), level = unclosed.pop(), deepest.pop()
            deepest[-1] = max(deepest[-1], level)
            if anchor:
                anchors[anchor] = count - before, level - len(unclosed)
        elif isinstance(event, yaml.AliasEvent):
            values, levels = anchors.get(event.anchor or "", (1, 0))
            count += values
            deepest[-1] = max(deepest[-1], len(unclosed) + levels)
        if deepest[-1] > MAX_DEPTH or count > MAX_VALUES:
            line = event.start_mark.line + 1 if event.start_mark else 0
            if count > MAX_VALUES:
                raise error(f"has more than {MAX_VALUES} values", file=file, line=line, remedy="use fewer objects")
            raise error(
                f"is nested more than {MAX_DEPTH} levels deep", file=file, line=line, remedy="reduce the nesting"
            )
