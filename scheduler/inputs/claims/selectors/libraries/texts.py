"""Methods of strings, with patterns and ``format``.

References
----------
github.com/google/cel-go/ext: strings, of which Kubernetes has version 2. k8s.io/apiserver/pkg/cel/library: regex.
"""

import math
import re
import string
from collections.abc import Callable
from typing import Any

from scheduler.inputs.claims.selectors import cel_device, linear_regex
from scheduler.inputs.claims.selectors.cel_device import CelError, Duration, Timestamp, Uint
from scheduler.inputs.claims.selectors.libraries import conversions

SPACES = "\t\n\v\f\r \x85\xa0\u1680\u2028\u2029\u202f\u205f\u3000" + "".join(map(chr, range(0x2000, 0x200B)))

_QUOTED = {char: f"\\{name}" for char, name in zip('\a\b\f\n\r\t\v\\"', 'abfnrtv\\"', strict=True)}
_CLAUSE = re.compile(r"%(?:%|(?:\.([0-9]+))?(.?))", re.DOTALL)
_RAISED = str.maketrans("-0123456789", "⁻⁰¹²³⁴⁵⁶⁷⁸⁹")
_LOWER = str.maketrans(string.ascii_uppercase, string.ascii_lowercase)
_UPPER = str.maketrans(string.ascii_lowercase, string.ascii_uppercase)


def _text(answer: Callable[..., Any], counts: cel_device.Counts = 1) -> cel_device.Function:
    """Wrap `answer` as a CEL string method that checks that its first argument is a string."""
    return counts, lambda text, other, *more, **named: answer(text, cel_device.string(other), *more, **named)


def _part(text: str, start: int, end: int | None = None) -> str:
    last = len(text) if end is None else end
    if not 0 <= start <= last <= len(text):
        raise CelError(f"substring({start}, {last}) of a text of {len(text)} characters")
    return text[start:last]


def _replaced(text: str, old: str, new: str, limit: int = -1) -> str:
    times = text.count(old) if limit < 0 else min(limit, text.count(old))
    cel_device.check_size(len(text) + times * (len(new) - len(old)))
    return text.replace(old, new, limit)


def _pieces(text: str, separator: str, limit: int = -1) -> list[str]:
    if not limit:
        return []
    if not separator:
        return [*text[: limit - 1], text[limit - 1 :]] if 0 < limit < len(text) else list(text)
    return text.split(separator, limit - 1 if limit > 0 else -1)


def _index(text: str, part: str, start: int = 0) -> int:
    if start < 0:
        raise CelError(f"a text has no index {start}")
    return text.find(part, min(start, len(text)))


def _last_index(text: str, part: str, start: int | None = None) -> int:
    if start is not None:
        if start < 0:
            raise CelError(f"a text has no index {start}")
        if part and start >= len(text):
            return -1
        text = text[: start + len(part)]
    behind = text[::-1].find(part[::-1])  # rfind may take time in the product of the two lengths
    return -1 if behind < 0 else len(text) - len(part) - behind


def quote(text: Any) -> str:
    """Return the string escaped and in double quotes, for CEL's ``strings.quote``."""
    return '"' + "".join(_QUOTED.get(char, char) for char in cel_device.string(text)) + '"'


def formatted(text: str, values: list[Any]) -> str:
    """Return ``text.format(values)``.

    >>> formatted("%s has %d%% of %.1f", [["a"], 5, 1234.5])
    '["a"] has 5% of 1,234.5'
    """
    left = values[::-1]

    def filled(clause: re.Match[str]) -> str:
        if clause[0] == "%%":
            return "%"
        if not left:
            raise CelError(f"format(): no value is left for {clause[0]}")
        precision = int(clause[1] or 6)
        cel_device.check_size(precision * len(values))
        return _clause(clause[2], precision, left.pop())

    return _CLAUSE.sub(filled, text)


def _clause(verb: str, precision: int, value: Any) -> str:
    if verb == "s":
        return _plain(value)
    if verb in ("f", "e") and (type(value) is float or value in ("NaN", "Infinity", "-Infinity")):
        return _english(verb, precision, float(value))
    if (verb in ("d", "b", "o", "x", "X") and type(value) in (int, Uint)) or (verb == "b" and type(value) is bool):
        return format(int(value), verb)
    if verb in ("x", "X") and isinstance(value, (str, bytes)):
        digits = conversions.to_bytes(value).hex()
        return digits if verb == "x" else digits.upper()
    raise CelError(f"format(): %{verb} is not for {cel_device.kind_of(value)}")


def _english(verb: str, precision: int, number: float) -> str:
    """Format a number for ``%f`` or ``%e`` in the en-US locale. For ``%e``, Kubernetes uses the precision as a width."""
    if not math.isfinite(number):
        infinity = "∞" if number > 0 else "-∞"
        word = "NaN" if math.isnan(number) else infinity
        return word if verb == "f" else word.rjust(precision)
    if verb == "f":
        return f"{number:,.{precision}f}"
    digits, _, exponent = f"{number:e}".partition("e")
    return f"{digits}\u00d710{exponent.lstrip('+').translate(_RAISED)}".rjust(precision)


def _plain(value: Any) -> str:
    if isinstance(value, list):
        return f"[{', '.join(map(_member, value))}]"
    if isinstance(value, dict):
        pairs = sorted((_member(key), _member(item)) for key, item in value.items())
        return f"{{{', '.join(map(':'.join, pairs))}}}"
    if isinstance(value, conversions.Type):
        return value.name
    if not isinstance(cel_device.readable(value), (int, float, str, bytes, Duration, Timestamp, type(None))):
        raise CelError(f"format(): %s is not for {cel_device.kind_of(value)}")
    return "null" if value is None else conversions.to_text(value)


def _member(value: Any) -> str:
    """Format an element of a list or map for ``%s``, approximately as a CEL literal."""
    text = _plain(value)
    if isinstance(value, (str, bytes)):
        return "b" * isinstance(value, bytes) + "".join(map(_printable, quote(text)))
    if isinstance(value, (Duration, Timestamp)):
        return f'{type(value).__name__.lower()}("{text}")'
    if isinstance(value, float):
        return f"{value:.6f}" if math.isfinite(value) else quote(text)
    return text


def _printable(char: str) -> str:
    if char.isprintable():
        return char
    code = ord(char)
    if char.isascii():
        return f"\\x{code:02x}"
    return f"\\u{code:04x}" if code < 1 << 16 else f"\\U{code:08x}"


METHODS: dict[str, cel_device.Function] = {
    "startsWith": _text(str.startswith),
    "endsWith": _text(str.endswith),
    "contains": _text(lambda text, part: part in text),
    "lowerAscii": (0, lambda text: text.translate(_LOWER)),
    "upperAscii": (0, lambda text: text.translate(_UPPER)),
    "trim": (0, lambda text: text.strip(SPACES)),
    "charAt": (1, lambda text, at: _part(text, at, min(at + 1, len(text)))),
    "indexOf": _text(_index, (1, 2)),
    "lastIndexOf": _text(_last_index, (1, 2)),
    "replace": _text(_replaced, (2, 3)),
    "split": _text(_pieces, (1, 2)),
    "substring": ((1, 2), _part),
    "format": (1, lambda text, values: formatted(text, cel_device.listed(values))),
}

SEARCHES: dict[str, cel_device.Function] = {
    "matches": _text(lambda text, pattern, count: linear_regex.search(pattern, text, count)),
    "find": _text(lambda text, pattern, count: "".join(linear_regex.find_all(pattern, text, 1, count))),
    "findAll": _text(
        lambda text, pattern, most=-1, *, count: linear_regex.find_all(pattern, text, most, count), (1, 2)
    ),
}
"""The regular expression methods. They report their own cost, because a short pattern can repeat a thousand times."""
