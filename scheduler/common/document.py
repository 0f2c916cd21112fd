"""Versioned YAML documents whose every error names file, line and field.

A document is composed to nodes first, because only nodes know their lines, then checked by a pydantic model.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pydantic
import yaml
from pydantic import alias_generators

from scheduler.common import bad_input, saved_files

MAX_BYTES = 64 << 20
MAX_VALUES = 1_000_000
"""The maximum number of values in a document after alias expansion, which guards against YAML bombs."""

MAX_DEPTH = 64

type Place = tuple[str | int, ...]

STRICT = pydantic.ConfigDict(
    frozen=True, extra="forbid", alias_generator=alias_generators.to_camel, populate_by_name=True
)
"""For the models of documents: immutable, with fields in camel case, and no unknown ones."""

MESSAGES = {
    "extra_forbidden": "unknown field",
    "missing": "this field is missing",
}
"""Replacement messages by pydantic error type."""

SERVER_METADATA = frozenset(
    ("labels", "annotations", "finalizers", "ownerReferences", "managedFields", "namespace", "generateName")
) | {"uid", "resourceVersion", "generation", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds"}
"""Fields of `metadata` that only matter to the API server, and are dropped before validation."""


@dataclass(frozen=True, slots=True)
class Document:
    """A parsed YAML document. `lines` maps each value's path of keys and indices (a `Place`) to its line number."""

    file: str
    value: Any
    lines: Mapping[Place, int]
    error: type[bad_input.BadInput]

    def line(self, place: Place) -> int:
        """Return the line number of the value at the path `place`, or of its nearest existing ancestor."""
        while place and place not in self.lines:
            place = place[:-1]
        return self.lines.get(place, 1)

    def fault(self, place: Place, problem: str, value: object = "", remedy: str = "") -> bad_input.BadInput:
        """Build the error for the value at the path `place`, with its file, line and field name."""
        return self.error(
            problem, file=self.file, line=self.line(place), field=spell(place), value=str(value), remedy=remedy
        )

    def check[Model: pydantic.BaseModel](self, model: type[Model]) -> Model:
        """Validate the document against `model` and return the instance. Raises `BadInput` for the first error."""
        try:
            return model.model_validate(self.value)
        except pydantic.ValidationError as error:
            # A misspelt field is both unknown and missing. Reporting the unknown name helps more.
            first = min(error.errors(), key=lambda fault: fault["type"] != "extra_forbidden")
            place = self._known(tuple(first["loc"]), first["type"] == "missing")
            words = MESSAGES.get(first["type"], first["msg"].removeprefix("Value error, ").replace("Input", "it"))
            value = "" if isinstance(first["input"], (dict, list)) or first["type"] == "missing" else first["input"]
            raise self.fault(place, words, value) from error

    def _known(self, place: Place, missing: bool) -> Place:
        """Strip from a pydantic error path the union member names, which are not keys of the document."""
        kept: Place = ()
        for number, part in enumerate(place):
            if (*kept, part) in self.lines or (missing and number == len(place) - 1):
                kept = (*kept, part)
        return kept


def read(path: Path, error: type[bad_input.BadInput]) -> Document:
    """Read a document from a file.

    Raises
    ------
    BadInput
        Of the class `error`.
    """
    return parse(str(path), read_text(path, error), error)


def read_text(path: Path, error: type[bad_input.BadInput]) -> str:
    """Return the text of a document's file.

    Raises
    ------
    BadInput
        Of the class `error`.
    """
    file = str(path)
    try:
        if path.stat().st_size > MAX_BYTES:
            raise error(f"more than {MAX_BYTES} bytes", file=file)
        data = path.read_bytes()
    except OSError as failure:
        raise error(f"cannot be read ({failure.strerror or failure})", file=file) from failure
    return saved_files.decode(data, file, error)


def read_objects(path: Path, error: type[bad_input.BadInput]) -> list[Document]:
    """Read the objects of a file as ``kubectl apply`` takes them: divided by ``---``, or as the items of a list.

    Raises
    ------
    BadInput
        Of the class `error`.
    """
    return parse_objects(str(path), read_text(path, error), error)


def parse_objects(file: str, text: str, error: type[bad_input.BadInput]) -> list[Document]:
    """Parse YAML text into one document per Kubernetes object, splitting Lists and dropping status and server metadata."""
    return [as_written(item) for each in _parse(file, text, error, several=True) for item in split_list(each)]


def of(name: str, value: Any, error: type[bad_input.BadInput]) -> Document:
    """Wrap an in-memory object as a `Document`. Its errors begin with `name` and have no line number."""
    return Document(name, value, dict.fromkeys(_places(value, ()), 0), error)


def as_written(source: Document) -> Document:
    """Return the document without `status`, labels, annotations and the other `SERVER_METADATA` fields."""
    if not isinstance(source.value, dict):
        return source
    value = {key: part for key, part in source.value.items() if key != "status"}
    if isinstance(value.get("metadata"), dict):
        value["metadata"] = {key: part for key, part in value["metadata"].items() if key not in SERVER_METADATA}
    return replace(source, value=value)


def _places(value: Any, place: Place) -> Iterator[Place]:
    yield place
    if isinstance(value, dict | list) and len(place) < MAX_DEPTH:
        for key, part in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _places(part, (*place, key))


def split_list(source: Document) -> list[Document]:
    """Split a Kubernetes List into one document per item. Any other non-empty document is returned alone."""
    top = source.value
    if not (isinstance(top, dict) and str(top.get("kind")).endswith("List") and isinstance(top.get("items"), list)):
        return [] if top is None else [source]
    lines: list[dict[Place, int]] = [{} for _ in top["items"]]
    for place, line in source.lines.items():
        if len(place) > 1 and place[0] == "items":
            lines[int(place[1])][place[2:]] = line
    return [replace(source, value=item, lines=own) for item, own in zip(top["items"], lines, strict=True)]


def parse(file: str, text: str, error: type[bad_input.BadInput]) -> Document:
    """Parse a single YAML document with its line numbers. Invalid input raises `error`."""
    return _parse(file, text, error, several=False)[0]


def _parse(file: str, text: str, error: type[bad_input.BadInput], several: bool) -> list[Document]:
    documents = []
    kind = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
    loader = kind(text)
    try:
        if line := too_deep(text, kind, MAX_DEPTH + 1):
            raise error(f"nested more than {MAX_DEPTH} levels deep", file=file, line=line)
        tops = (loader.get_node() for _ in iter(loader.check_node, False))
        for top in filter(None, tops if several else [loader.get_single_node()]):
            reader = _Reader(loader, file, error)
            documents.append(Document(file, reader.value(top, ()), reader.lines, error))
        if not documents:
            raise error("the document is empty", file=file)
    except yaml.MarkedYAMLError as failure:
        line = failure.problem_mark.line + 1 if failure.problem_mark else 0
        raise error(f"not valid YAML: {failure.problem or failure.context}", file=file, line=line) from failure
    except (yaml.YAMLError, ValueError) as failure:
        if isinstance(failure, bad_input.BadInput):
            raise
        raise error(f"not valid YAML: {str(failure).splitlines()[0]}", file=file) from failure
    finally:
        loader.dispose()
    return documents


def too_deep(text: str, kind: Any, most: int) -> int:
    """Return the line at which YAML nesting exceeds `most` levels, or 0 if it never does.

    Call this before composing the document, which recurses in C and can crash the process.
    """
    depth = 0
    for event in yaml.parse(text, kind):
        depth += isinstance(event, yaml.CollectionStartEvent) - isinstance(event, yaml.CollectionEndEvent)
        if depth > most:
            return event.start_mark.line + 1 if event.start_mark else 1
    return 0


def spell(place: Place) -> str:
    """Format a path of keys and indices as a field name.

    >>> spell(("spec", "domains", 0, "name"))
    'spec.domains[0].name'
    """
    words = "".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in place)
    return words.removeprefix(".")


class _Reader:
    """Turns YAML nodes into values and remembers the line of each."""

    def __init__(self, loader: Any, file: str, error: type[bad_input.BadInput]) -> None:
        self.loader, self.file, self.error = loader, file, error
        self.lines: dict[Place, int] = {}

    def value(self, node: yaml.Node, place: Place) -> Any:
        """Convert a YAML node to Python values recursively, recording line numbers and enforcing size limits."""
        line = node.start_mark.line + 1
        self.lines.setdefault(place, line)
        if len(place) > MAX_DEPTH or len(self.lines) > MAX_VALUES:
            problem = "nested too deeply, or an alias that contains itself, or too many values"
            raise self.error(problem, file=self.file, line=line, field=spell(place[:6]))
        if isinstance(node, yaml.MappingNode):
            return self._mapping(node, place)
        if isinstance(node, yaml.SequenceNode):
            return [self.value(child, (*place, index)) for index, child in enumerate(node.value)]
        return self.loader.construct_object(node)

    def _mapping(self, node: yaml.MappingNode, place: Place) -> dict[str, Any]:
        values: dict[str, Any] = {}
        for key_node, child in node.value:
            line = key_node.start_mark.line + 1
            if not isinstance(key_node, yaml.ScalarNode):
                problem = (
                    "a key must be a string; if the file is a template ({{ ... }}), render it first, as helm "
                    "template does"
                )
                raise self.error(problem, file=self.file, line=line, field=spell(place))
            key = str(key_node.value)
            if key in values:
                raise self.error("the key occurs twice", file=self.file, line=line, field=spell((*place, key)))
            self.lines[(*place, key)] = line
            values[key] = self.value(child, (*place, key))
        return values
