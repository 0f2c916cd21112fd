"""Builds evaluators for CEL's operators and terms. An evaluator is a function of a device, and `cel` composes them."""

import math
import operator
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from scheduler.inputs.claims.selectors import cel_device, cel_methods
from scheduler.inputs.claims.selectors.cel_device import CelError, Device, Uint
from scheduler.inputs.claims.selectors.libraries import addresses, named_formats, times, urls

type Run = Callable[[Device], Any]


ESCAPES = dict(zip("abfnrtv\\'\"`?", "\a\b\f\n\r\t\v\\'\"`?", strict=True))

_EQUAL_TO_THEIR_LIKE: tuple[Any, ...] = (
    cel_device.Quantity,
    cel_device.Version,
    addresses.Address,
    addresses.Cidr,
    urls.Url,
    named_formats.Format,
)

_PIECE = re.compile(r"\\([xX][0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8}|[0-3][0-7]{2}|.)|[^\\]+", re.DOTALL)


def literal(word: str) -> Any:
    r"""Return the value of a number, a text or bytes.

    >>> literal(r"'\\s\x41'"), literal(r"br'\s'"), literal("0x10u")
    ('\\sA', b'\\s', 16)
    """
    if word[0].isdigit() or word[0] == ".":
        return _number(word.lower())
    quoted = word.lstrip("bBrR")
    prefix, marks = word.removesuffix(quoted).lower(), 3 if quoted.startswith(quoted[0] * 3) else 1
    text = re.sub("\r\n?", "\n", quoted[marks:-marks])
    try:
        value = text.encode() if "r" in prefix else b"".join(_piece(each, prefix) for each in _PIECE.finditer(text))
        return value if "b" in prefix else value.decode()
    except (KeyError, OverflowError, ValueError) as error:
        raise CelError(f"the escape in {word} is not understood") from error


def _piece(piece: re.Match[str], prefix: str) -> bytes:
    """Decode one escape sequence, or one run of unescaped characters, of a literal into bytes."""
    escape = piece[1]
    if escape is None or len(escape) == 1:
        return (ESCAPES[escape] if escape else piece[0]).encode()
    code = int(escape, 8) if escape[0].isdigit() else int(escape[1:], 16)
    return bytes([code]) if "b" in prefix else chr(code).encode()


def _number(word: str) -> int | float:
    if not word.startswith("0x") and set(word) & {".", "e"}:
        return float(word)
    return (Uint if word.endswith("u") else int)(int(word.rstrip("u"), 16 if word.startswith("0x") else 10))


def arithmetic(sign: str, a: Run, b: Run) -> Run:
    """Return an evaluator for a binary arithmetic operator on numbers or times. ``+`` also joins strings and lists."""

    def run(device: Device) -> Any:
        left, other = a(device), b(device)
        if type(left) is type(other) and type(left) in cel_device.NUMBERS:
            return _calculated(sign, left, other)
        if sign == "+" and type(left) is type(other) and isinstance(left, (str, bytes, list)):
            cel_device.check_size(len(left) + len(other))
            return cel_device.made(device, left + other)
        timed = all(isinstance(each, (cel_device.Duration, cel_device.Timestamp)) for each in (left, other))
        direction = 1 if sign == "+" else -1
        if timed and sign in "+-" and (total := times.added(direction, left, other)):
            return total
        raise CelError(f"no {sign!r} between {cel_device.kind_of(left)} and {cel_device.kind_of(other)}")

    return run


def _calculated(sign: str, a: Any, b: Any) -> Any:
    """Apply an arithmetic operator with 64-bit semantics: integer division truncates, and overflow is an error."""
    if sign in ("/", "%") and isinstance(a, int):
        if not b:
            raise CelError("division by zero")
        quotient = abs(a) // abs(b) * (1 if (a < 0) is (b < 0) else -1)
        value = quotient if sign == "/" else a - cel_device.integer(quotient, type(a)) * b
    elif sign == "%":
        raise CelError("no '%' between fractions")
    elif sign == "/":
        value = a / b if b else a * math.copysign(math.inf, b)
    else:
        value = {"+": operator.add, "-": operator.sub, "*": operator.mul}[sign](a, b)
    return cel_device.integer(value, type(a)) if isinstance(a, int) else value


def negative(run: Run) -> Run:
    """Return an evaluator for ``-a``."""

    def negate(device: Device) -> Any:
        value = run(device)
        if isinstance(value, cel_device.Duration):
            return cel_device.Duration(cel_device.integer(-value.ns))
        if type(value) not in (int, float):
            raise CelError(f"- is for numbers, not for {cel_device.kind_of(value)}")
        return cel_device.integer(-value) if isinstance(value, int) else -value

    return negate


def costing(steps: int, term: Run) -> Run:
    """Wrap an evaluator so that each call charges `steps` against the cost limit."""

    def run(device: Device) -> Any:
        cel_device.spend(device, steps)
        return term(device)

    return run if steps else term


def logic(terms: Sequence[Run], decisive: bool) -> Run:
    """Return an evaluator for ``||`` if `decisive`, else for ``&&``. A term that decides the result suppresses errors."""

    def run(device: Device) -> bool:
        failed: CelError | None = None
        for term in terms:
            try:
                if _bool(term(device)) is decisive:
                    return decisive
            except CelError as error:
                failed = graver(failed, error)
        if failed is not None:
            raise failed
        return not decisive

    return run if len(terms) > 1 else terms[0]


def graver(first: CelError | None, second: CelError) -> CelError:
    """Return the CEL error to report: the first, unless the second comes from reading a node-specific attribute.

    An operand that reads such an attribute may still decide the result when it is evaluated per node.
    """
    return second if first is None or isinstance(second, cel_device.IdentityRead) else first


def relation(sign: str, a: Run, b: Run) -> Run:
    """Return an evaluator for a comparison or for ``a in b``."""
    if sign == "in":
        return _in(a, b)
    if sign in ("==", "!="):
        return lambda device: _equal(device, a(device), b(device), sign == "==") is (sign == "==")
    wanted = {"<": (-1,), "<=": (-1, 0), ">": (1,), ">=": (1, 0)}[sign]
    return lambda device: cel_device.compare(a(device), b(device)) in wanted


def _equal(device: Device, a: Any, b: Any, is_strict: bool) -> bool:
    """Return whether two values are equal. With `is_strict`, comparing a library type with another type is an error.

    In Kubernetes, ``version == 'text'`` is an error, but ``version != 'text'`` is true.
    """
    for kind in _EQUAL_TO_THEIR_LIKE if is_strict else ():
        if isinstance(a, kind) and not isinstance(b, kind) and b is not None:
            raise CelError(f"no '==' between {cel_device.kind_of(a)} and {cel_device.kind_of(b)}")
    if isinstance(b, (list, dict, cel_device.Optional)):
        cel_device.weigh(device, [b])
    return cel_device.same(a, b)


def _in(a: Run, b: Run) -> Run:
    def run(device: Device) -> bool:
        item, of = a(device), b(device)
        if isinstance(of, list):
            before = device.steps[0]
            cel_device.weigh(device, [of])
            if isinstance(item, str) and all(type(each) is str for each in of):  # Strings are compared in C.
                device.steps[1] += max(0, device.steps[0] - before - len(of) // cel_device.ITEMS_PER_STEP)
        elif type(of) is dict and isinstance(item, str):
            device.read.add(item)
        return cel_device.holds(item, of)

    return run


def choice(test: Run, yes: Run, no: Run) -> Run:
    """Return an evaluator for ``test ? yes : no``."""
    return lambda device: yes(device) if _bool(test(device)) else no(device)


def negated(run: Run) -> Run:
    """Return an evaluator for ``!a``."""
    return lambda device: not _bool(run(device))


def truth(run: Run) -> Run:
    """Wrap an evaluator so that it raises `CelError` unless its result is a Boolean, like ``!!a``."""
    return lambda device: _bool(run(device))


def _bool(value: Any) -> bool:
    if not isinstance(value, bool):
        raise CelError("a boolean is expected")
    return value


@dataclass(frozen=True, slots=True)
class _Member:
    """An evaluator for member access. It keeps the container and the key apart so that ``has`` can test for the key."""

    of: Run
    key: Run

    def __call__(self, device: Device) -> Any:
        return _item(device, self.of(device), self.key(device))


def item(of: Run, key: Run) -> Run:
    """Return an evaluator for ``of.key`` or ``of[key]``, which raises `CelError` if the key is missing."""
    return _Member(of, key)


def _item(device: Device, value: Any, key: Any) -> Any:
    if isinstance(value, cel_device.Optional):
        return _optional(device, value, key)
    if isinstance(value, cel_device.Domains):
        return value[key] if cel_device.holds(key, value) else {}
    if isinstance(value, list):
        if not _is_index(key, value):
            raise CelError(f"a list of {len(value)} has no item {_shown(key)}")
        return value[int(key)]
    if not isinstance(value, dict):
        raise CelError(f"{_shown(key)}: only attributes and capacities have members here")
    if isinstance(value, cel_device.Map):
        if not cel_device.holds(key, value):
            raise cel_device.MissingField(f"the map has no key {_shown(key)}")
        return value[key]
    if not cel_device.holds(key, value):
        raise cel_device.MissingField(f"device {device.name} has no attribute or capacity {key}")
    return cel_device.known(device, value[key], key)


def _shown(key: Any) -> str:
    """Format a key for an error message. Containers show only their type, because nested lists can be enormous."""
    return repr(key) if isinstance(key, (str, int, float)) else f"({cel_device.kind_of(key)})"


def _is_index(key: Any, values: list[Any]) -> bool:
    if type(key) not in cel_device.NUMBERS or key % 1:
        raise CelError(f"{_shown(key)} is not a valid list index")
    return bool(0 <= key < len(values))


def optional(of: Run, name: str) -> Run:
    """Return an evaluator for ``of.?name``."""
    return optional_item(of, lambda _: name)


def optional_item(of: Run, key: Run) -> Run:
    """Return an evaluator for ``of[?key]``."""
    return lambda device: _optional(device, of(device), key(device))


def _optional(device: Device, value: Any, key: Any) -> cel_device.Optional:
    if isinstance(value, cel_device.Optional):
        return _optional(device, value.content[0], key) if value.content else value
    if isinstance(value, list):
        return cel_device.Optional((value[int(key)],) if _is_index(key, value) else ())
    if not isinstance(cel_device.readable(value), dict):
        return cel_device.Optional()
    there = cel_device.holds(key, value) or isinstance(value, cel_device.Domains)
    return cel_device.Optional((_item(device, value, key),) if there else ())


def items(terms: Sequence[tuple[bool, Run]]) -> Run:
    """Return an evaluator for a list literal. A flagged term (``?term``) is included only if it has a value."""
    return lambda device: [value for is_optional, term in terms for value in _values(is_optional, term(device))]


def entries(terms: Sequence[tuple[bool, Run, Run]]) -> Run:
    """Return an evaluator for a map literal. A flagged entry (``?key: term``) is included only if it has a value."""
    return lambda device: cel_device.Map(
        (map_key(key(device)), value)
        for is_optional, key, term in terms
        for value in _values(is_optional, term(device))
    )


def _values(is_optional: bool, value: Any) -> tuple[Any, ...]:
    return cel_device.content(value) if is_optional else (value,)


def map_key(value: Any) -> Any:
    """Return `value`, or raise `CelError` if it cannot be a map key."""
    if not isinstance(value, (str, int, float)):
        raise CelError(f"{cel_device.kind_of(value)} is not a valid map key")
    return value


def call(of: Run, name: str, arguments: list[Run]) -> Run:
    """Return an evaluator for the method call ``of.name(arguments)``."""
    if name in ("or", "orValue") and len(arguments) == 1:
        return _otherwise(of, arguments[0], name == "orValue")

    def run(device: Device) -> Any:
        receiver, *others = _arguments(device, name, [of, *arguments])
        value = cel_methods.call(receiver, name, others, _counter(device))
        if name in ("matches", "find", "findAll"):
            device.patterns.append(others[0])
            # `_arguments` has charged this product, and the search its real work as well.
            device.steps[1] += len(receiver) * len(others[0]) // cel_device.ITEMS_PER_STEP
        return cel_device.made(device, value)

    return run


def function(name: str, arguments: list[Run]) -> Run:
    """Return an evaluator for the function call ``name(arguments)``."""
    if name == "matches" and arguments:
        return call(arguments[0], name, arguments[1:])
    return lambda device: cel_device.made(device, cel_methods.function(name, _arguments(device, name, arguments)))


def _counter(device: Device) -> Callable[[int], None]:
    return lambda work: cel_device.spend(device, work // cel_device.ITEMS_PER_STEP)


def _arguments(device: Device, name: str, terms: list[Run]) -> list[Any]:
    """Evaluate a function's arguments, and charge evaluation steps according to their size."""
    values = [term(device) for term in terms]
    if name in cel_methods.PAIRWISE and values and isinstance(other := values[:2][-1], (str, list)):
        cel_device.weigh(device, values[:1], len(other) or 1)
    if name != "size":
        cel_device.weigh(device, values)
    return values


def _otherwise(of: Run, other: Run, unwraps: bool) -> Run:
    """Return an evaluator for ``of.or(other)``, or ``of.orValue(other)`` if `unwraps`. `other` is evaluated lazily."""

    def run(device: Device) -> Any:
        first = of(device)
        if not cel_device.content(first):
            return other(device)
        return first.content[0] if unwraps else first

    return run


def _has(argument: Run, device: Device) -> bool:
    """Implement CEL's ``has()``. A node-specific attribute counts as present although its value cannot be read."""
    if not isinstance(argument, _Member):  # The top-level fields of ``device`` always exist.
        return True
    of, key = argument.of(device), argument.key(device)
    try:
        return bool(_optional(device, of, key).content)
    except cel_device.IdentityRead:
        return True


def whole_device(device: Device) -> cel_device.Map:
    """Return the ``device`` variable as a CEL map of all its fields."""
    return cel_device.Map((name, read(device)) for name, read in FIELDS.items())


FUNCTIONS: dict[str, Callable[[Run, Device], Any]] = {"has": _has}
"""The functions that receive their argument unevaluated. All others are in `cel_methods.FUNCTIONS`."""

FIELDS: dict[str, Run] = {
    "driver": lambda device: device.driver,
    "allowMultipleAllocations": lambda device: device.multiple,
    "attributes": lambda device: cel_device.Domains(device.attributes),
    "capacity": lambda device: cel_device.Domains(device.capacity),
}
"""The evaluators for the top-level fields of ``device``."""
