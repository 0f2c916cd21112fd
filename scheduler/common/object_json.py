"""Decodes the API server's JSON so that a value which Muster cannot handle affects only its own object.

The server stores free-form fields, such as a claim's opaque parameters, as they were written. They can have 10,000
levels of nesting, half a surrogate pair, or a number beyond the range of a float. The fast decoders then refuse the
whole page of a list, and code that copies or encodes the object overflows the stack.
"""

import json
import math
import re
from typing import Any

import orjson

MAX_DEPTH = 100
"""The levels of an object that are read. The schemas of large CRDs have about half as many."""

PARSED_DEPTH = MAX_DEPTH + 10
"""Parsers drop what is deeper. Even inside a list or an event, this leaves enough for `checked` to notice."""

_ENCODED_DEPTH = 254  # orjson encodes no more levels
_BRACKETS = re.compile(r'(?:[^"\[\]{}]++|"(?:[^"\\]++|\\.)*+")*+([\[{]++|[\]}]++)', re.DOTALL)
_SURROGATE = re.compile("[\ud800-\udfff]")
_OUT_OF_RANGE = object()


class Partial(dict[str, Any]):
    """An object in which null has replaced the values that cannot be read. `problem` describes the first one."""

    problem: str


def loads(data: bytes | memoryview) -> Any:
    """Decode one object, which may be `Partial`. Raises `ValueError` if the data is not JSON."""
    return checked(parsed(data))


def parsed(data: bytes | memoryview) -> Any:
    """Decode a list or a watch event, whose objects must then be `checked`. Raises `ValueError` if it is not JSON."""
    try:
        return orjson.loads(data)
    except orjson.JSONDecodeError:
        try:
            return DECODER.decode(pruned(str(data, "utf-8", "surrogateescape")))
        except RecursionError:
            raise ValueError("the JSON ends inside a deeply nested value") from None


def checked(item: Any) -> Any:
    """Return an object that any code can traverse and encode: `item` itself, or else a copy with some values null.

    The copy is `Partial` unless those values are in `managedFields`, which Muster never reads.
    """
    if not isinstance(item, dict) or _is_encodable(item):
        return item
    problems: list[str] = []
    copy = _readable(item, (), problems)
    if problems:
        copy = Partial(copy)
        copy.problem = problems[0]
    return copy


def pruned(text: str) -> str:
    """Replace the complete values below `PARSED_DEPTH` levels with null, and keep the line numbers of the rest.

    >>> pruned("[" * 112 + '"]"' + "]" * 112).strip("[]")
    'null'
    """
    parts: list[str] = []
    depth = at = kept_from = cut_from = 0
    while match := _BRACKETS.match(text, at):
        start, at = match.span(1)
        before, depth = depth, depth + (at - start if text[start] in "[{" else start - at)
        if before <= PARSED_DEPTH < depth:
            cut_from = start + PARSED_DEPTH - before
        elif depth <= PARSED_DEPTH < before:
            cut_to = start + before - PARSED_DEPTH
            parts += text[kept_from:cut_from], "null", "\n" * text.count("\n", cut_from, cut_to)
            kept_from = cut_to
    return "".join([*parts, text[kept_from:]])


def _is_encodable(item: dict[str, Any]) -> bool:
    """Test for unreadable values in C. The lists around the object leave it `MAX_DEPTH` of orjson's levels."""
    padded: Any = item
    for _ in range(_ENCODED_DEPTH - MAX_DEPTH):
        padded = [padded]
    try:
        orjson.dumps(padded)
    except orjson.JSONEncodeError:
        return False
    return True


def _readable(value: Any, place: tuple[str | int, ...], problems: list[str]) -> Any:
    if isinstance(value, dict | list) and len(place) >= MAX_DEPTH:
        problem = f"is nested more than {MAX_DEPTH} levels deep"
    elif isinstance(value, list):
        return [_readable(each, (*place, index), problems) for index, each in enumerate(value)]
    elif any(isinstance(text, str) and _SURROGATE.search(text) for text in _texts(value)):
        problem = "has text that is not valid Unicode"
    elif isinstance(value, dict):
        return {key: _readable(each, (*place, key), problems) for key, each in value.items()}
    elif value is _OUT_OF_RANGE:
        problem = "has a number that is out of range"
    else:
        return value
    if not problems and place[:2] != ("metadata", "managedFields"):
        name = "".join(f"[{part}]" if isinstance(part, int) else f".{str(part)[:40]}" for part in place[:6])
        problems.append(f"the field {name[1:]} {problem}")
    return None


def _texts(value: Any) -> Any:
    return value.keys() if isinstance(value, dict) else (value,)


def _float(text: str) -> object:
    return number if math.isfinite(number := float(text)) else _OUT_OF_RANGE


def _integer(text: str) -> object:
    return int(text) if len(text) <= 20 and -(1 << 63) <= int(text) < 1 << 64 else _float(text)


DECODER = json.JSONDecoder(parse_float=_float, parse_int=_integer)
"""Gives the same values as orjson, and leaves those that orjson refuses to `checked`."""
