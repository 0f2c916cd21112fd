"""Yields the objects of a JSON or YAML text one by one. The list of a large cluster would take gigabytes as one value."""

import contextlib
import json
import re
from collections.abc import Iterator
from typing import Any, Protocol, TextIO

import orjson
import yaml

from scheduler.common import bad_input, object_json

CHUNK = 1 << 20
"""Characters that are read at a time."""

REMEDY = "save the whole output of kubectl get with -o json or -o yaml"

_SPACE = re.compile(r"\s*")
_INDENTED = re.compile(r"\r?(\n[ \t]+)\{\r?\n")
_JSON = re.compile(r'\s*(\{\s*["}]|\[)')


class _Parser(Protocol):
    """A streaming parser for a text with several JSON or YAML documents."""

    def documents(self) -> Iterator[None]:
        """Yield once at the start of each document, which the caller must then consume."""

    def is_at(self, bracket: str) -> bool:
        """Return whether the next value is a mapping (``{``) or a sequence (``[``)."""

    def keys(self) -> Iterator[Any]:
        """Yield the keys of the next mapping; the caller reads the value of each."""

    def elements(self) -> Iterator[Any]:
        """Yield the elements of the next sequence."""

    def value(self) -> Any:
        """Read the next value whole."""


def objects(text: TextIO, file: str) -> Iterator[Any]:
    """Stream the objects of a JSON or YAML text, flattening lists into their items. Raises `BadInput`."""
    start = text.read(CHUNK)
    parser: _Parser = _Json(start, text, file) if _JSON.match(start) else _Yaml(_Resumed(start, text))
    try:
        for _ in parser.documents():
            if parser.is_at("{"):
                yield from _of_mapping(parser)
            elif parser.is_at("["):
                yield from parser.elements()
            elif parser.value() is not None:
                raise bad_input.BadInput("is neither JSON nor YAML with objects", file=file, remedy=REMEDY)
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 0
        remedy = REMEDY.removesuffix(" or -o yaml")  # libyaml also refuses valid YAML that has over 1,000 levels.
        raise bad_input.BadInput(f"is not valid YAML: {error.problem}", file=file, line=line, remedy=remedy) from error
    except (yaml.YAMLError, RecursionError) as error:
        raise bad_input.BadInput(f"can't be parsed: {str(error).splitlines()[0]}", file=file, remedy=REMEDY) from error


def _of_mapping(parser: _Parser) -> Iterator[Any]:
    """Yield the next mapping or, for a Kubernetes List, its items, filling in their kind from the list's if needed."""
    head: dict[Any, Any] = {}
    untyped = []
    for key in parser.keys():  # noqa: SIM118
        if key != "items" or not parser.is_at("["):
            head[key] = parser.value()
            continue
        head[key] = None
        for item in parser.elements():
            if not isinstance(item, dict) or "kind" in item:
                yield item
            elif head.keys() >= {"apiVersion", "kind"}:
                yield _typed(item, head)
            else:
                untyped.append(item)
    yield from (_typed(item, head) for item in untyped) if "items" in head else (head,)


def _typed(item: dict[str, Any], head: dict[str, Any]) -> dict[str, Any]:
    return {"apiVersion": head.get("apiVersion"), "kind": str(head.get("kind")).removesuffix("List") or None, **item}


class _Json:
    """A streaming JSON parser. It handles the outer brackets itself, and delegates each value to a decoder."""

    def __init__(self, start: str, rest: TextIO, file: str) -> None:
        self._text, self._at, self._rest, self._file = start, 0, rest, file
        self._lines_before = 0
        self._decode = object_json.DECODER.raw_decode

    def documents(self) -> Iterator[None]:
        while self._next():
            yield

    def is_at(self, bracket: str) -> bool:
        return self._next() == bracket

    def keys(self) -> Iterator[Any]:
        for _ in self._entries("}"):
            if self._next() != '"':
                raise self._fault("Expecting a name in double quotes", self._at)
            key = self.value()
            self._expect(":")
            yield key

    def elements(self) -> Iterator[Any]:
        return (self._element() for _ in self._entries("]"))

    def _element(self) -> Any:
        """Decode the next array element, with a fast path for pretty-printed objects.

        Such an object ends at the next brace with the same indentation, and orjson decodes that slice three times
        faster. If the guess is wrong, orjson rejects the slice and the standard decoder is used.
        """
        if len(self._text) - self._at < CHUNK // 8:
            self._read_on()
        start = _INDENTED.match(self._text, self._at)
        if start and (last := self._text.find(closing := f"{start[1]}}}", start.end())) >= 0:
            with contextlib.suppress(orjson.JSONDecodeError):
                value = orjson.loads(self._text[self._at : last + len(closing)])
                self._at = last + len(closing)
                return value
        return self.value()

    def value(self) -> Any:
        self._next()
        while True:
            try:
                value, end = self._decode(self._text, self._at)
            except json.JSONDecodeError as error:
                if not self._read_on():
                    raise self._fault(error.msg, error.pos) from error
                continue
            except RecursionError:
                shallow = self._text[: self._at] + object_json.pruned(self._text[self._at :])
                if shallow != self._text:
                    self._text = shallow
                elif not self._read_on():
                    raise self._fault("Expecting a closing bracket", len(self._text)) from None
                continue
            if end < len(self._text) or not self._read_on():  # a number may go on in the next chunk
                self._at = end
                return value

    def _entries(self, closing: str) -> Iterator[None]:
        self._at += 1
        if self._next() == closing:
            self._at += 1
            return
        yield
        while self._expect(f",{closing}") == ",":
            yield

    def _expect(self, characters: str) -> str:
        if not (found := self._next()) or found not in characters:
            raise self._fault(f"Expecting {' or '.join(map(repr, characters))}", self._at)
        self._at += 1
        return found

    def _next(self) -> str:
        """Skip white space, and return the next character; "" at the end."""
        while True:
            self._at = _SPACE.match(self._text, self._at).end()  # type: ignore[union-attr]  # it matches anywhere
            if self._at < len(self._text) or not self._read_on():
                return self._text[self._at : self._at + 1]

    def _read_on(self) -> bool:
        """Read more input, and return whether there was any. The buffer at least doubles, which limits re-decoding."""
        if more := self._rest.read(max(CHUNK, len(self._text) - self._at)):
            self._lines_before += self._text.count("\n", 0, self._at)
            self._text, self._at = self._text[self._at :] + more, 0
        return bool(more)

    def _fault(self, problem: str, position: int) -> bad_input.BadInput:
        line = self._lines_before + self._text.count("\n", 0, position) + 1
        is_cut = not self._text[position:].strip() or not self._text.rstrip().endswith(("}", "]"))
        words = "ends in the middle of its JSON" if is_cut else f"is not valid JSON ({problem})"
        return bad_input.BadInput(words, file=self._file, line=line, remedy=REMEDY)


class _Resumed:
    """A text stream that returns an already consumed prefix first, and then the rest."""

    def __init__(self, start: str, rest: TextIO) -> None:
        self._start, self._rest = start, rest

    def read(self, size: int) -> str:
        start, self._start = self._start, ""
        return start or self._rest.read(size)


class _Yaml(yaml.composer.Composer, yaml.constructor.SafeConstructor, yaml.resolver.Resolver):
    """A streaming YAML parser. It runs PyYAML's composer on C parser events, as the C loader reads only whole documents."""

    def __init__(self, text: _Resumed) -> None:
        yaml.composer.Composer.__init__(self)
        yaml.constructor.SafeConstructor.__init__(self)
        yaml.resolver.Resolver.__init__(self)
        events: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)(text)  # type: ignore[arg-type]
        self.check_event, self.peek_event, self.get_event = events.check_event, events.peek_event, events.get_event
        self._depth = 0

    def documents(self) -> Iterator[None]:
        self.get_event()
        while isinstance(self.get_event(), yaml.DocumentStartEvent):
            yield
            self.get_event()
            self.anchors = {}

    def is_at(self, bracket: str) -> bool:
        return bool(self.check_event(yaml.MappingStartEvent if bracket == "{" else yaml.SequenceStartEvent))

    def keys(self) -> Iterator[Any]:
        return map(str, self.elements())

    def elements(self) -> Iterator[Any]:
        self.get_event()
        while not self.check_event(yaml.MappingEndEvent, yaml.SequenceEndEvent):
            yield self.value()
        self.get_event()

    def value(self) -> Any:
        return self.construct_document(self.compose_node(None, 0))

    def compose_node(self, parent: Any, index: Any) -> Any:
        """Compose the next value, with null in place of what `object_json.pruned` would drop."""
        if self._depth < object_json.PARSED_DEPTH:
            self._depth += 1
            node = super().compose_node(parent, index)
            self._depth -= 1
            return node
        unclosed = 0
        for event in iter(self.get_event, None):
            unclosed += isinstance(event, yaml.CollectionStartEvent) - isinstance(event, yaml.CollectionEndEvent)
            if not unclosed:
                break
        return yaml.ScalarNode("tag:yaml.org,2002:null", "")


# Times stay text. So do = and <<, which kubectl does not quote, and which PyYAML otherwise refuses as values.
for _tag in ("timestamp", "value", "merge"):
    _Yaml.add_constructor(f"tag:yaml.org,2002:{_tag}", _Yaml.construct_scalar)  # type: ignore[type-var]
