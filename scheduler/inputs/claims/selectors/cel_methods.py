"""Functions and methods by their names: those of quantities, versions and optional values, and those of `libraries`.

References
----------
k8s.io/apiserver/pkg/cel/environment: which libraries there are. k8s.io/apiserver/pkg/cel/library: quantity, semver.
"""

import functools
import math
import re
from collections.abc import Callable, Mapping
from fractions import Fraction
from typing import Any, get_args

from scheduler.inputs.claims.selectors import cel_device, linear_regex
from scheduler.inputs.claims.selectors.cel_device import CelError, Counts, DecimalQuantity, Optional, Quantity, Version
from scheduler.inputs.claims.selectors.libraries import addresses, conversions, lists, named_formats, texts, times, urls


def call(receiver: Any, name: str, arguments: list[Any], count: linear_regex.Count | None = None) -> Any:
    """Call a CEL method on `receiver`. Regular expression methods report their cost to `count`.

    Raise `CelError` if the receiver has no such method or the call fails.
    """
    for kind, methods in METHODS:
        if isinstance(receiver, kind) and name in methods:
            counts, run = methods[name]
            run = functools.partial(run, count=count) if methods is texts.SEARCHES else run
            return _called(name, counts, run, [receiver, *arguments], 1)
    if not any(name in methods for _, methods in METHODS):
        raise CelError(f"Muster does not know the method {name}(), which may belong to a newer Kubernetes")
    raise CelError(f"{cel_device.kind_of(receiver)} has no {name}() here")


def function(name: str, arguments: list[Any]) -> Any:
    """Call a global CEL function by name, and raise `CelError` if it fails."""
    counts, run = FUNCTIONS[name]
    return _called(name, counts, run, arguments, 0)


def _called(name: str, counts: Counts, run: Callable[..., Any], arguments: list[Any], receivers: int) -> Any:
    allowed = (counts,) if isinstance(counts, int) else counts
    if len(arguments) - receivers not in allowed:
        expected = " or ".join(map(str, allowed))
        raise CelError(f"{name}: {expected} arguments expected, got {len(arguments) - receivers}")
    try:
        return run(*arguments)
    except CelError:
        raise
    except (ArithmeticError, AttributeError, IndexError, TypeError, ValueError) as error:
        raise CelError(f"{name}(): {error}") from error


def _ordered(kind: type, answer: Callable[[Any, Any], Any]) -> tuple[int, Callable[..., Any]]:
    def run(value: Any, other: Any) -> Any:
        if not isinstance(other, kind):
            raise CelError(f"no order between {kind.__name__.lower()} and {cel_device.kind_of(other)}")
        return answer(value, other)

    return 1, run


def _value_of(optional: Optional) -> Any:
    if not optional.content:
        raise CelError("value(): there is none")
    return optional.content[0]


def _includes(of: Any, item: Any) -> bool:
    return cel_device.holds(item, of) if isinstance(of, list) else cel_device.same(of, item)


def _integer(quantity: Quantity) -> int:
    if isinstance(quantity, DecimalQuantity) or not -(1 << 63) <= quantity < 1 << 63:
        raise CelError("the quantity has decimal places, or does not fit into a 64-bit integer")
    return int(quantity)


def _added(sign: int) -> Callable[[Quantity, Any], Quantity]:
    def run(quantity: Quantity, other: Any) -> Quantity:
        if not isinstance(other, Quantity) and type(other) is not int:
            raise CelError(f"a quantity or an integer is expected, got {cel_device.kind_of(other)}")
        total = Fraction(quantity) + sign * Fraction(other)
        is_decimal = any(isinstance(each, DecimalQuantity) and each for each in (quantity, other))
        return (DecimalQuantity if is_decimal or not -(1 << 63) <= total < 1 << 63 else Quantity)(total)

    return run


def _approximate(quantity: Quantity) -> float:
    try:
        return float(quantity)
    except OverflowError:
        return math.inf * _sign(quantity)


def _sign(quantity: Quantity) -> int:
    return (quantity > 0) - (quantity < 0)


def _version(text: Any, normalized: bool = False) -> Version:
    if normalized:
        parts = cel_device.string(text).removeprefix("v").split(".", 2)
        if len(parts) < 3 and set(parts[-1]) & set("+-"):
            raise CelError(f"{text!r} is short and has a prerelease or build")
        parts = [re.sub("^0*(?=[-+].)", "0", re.sub("^0+(?=[0-9])", "", part)) for part in parts]
        text = ".".join([*parts, "0", "0"][:3])
    version = cel_device.to_version(text)
    before, plus, build = text.partition("+")
    parts = ".".join(before.split("-", 1)).split(".")
    if any(re.fullmatch("|0[0-9]+", part) for part in parts) or (plus and "" in build.split(".")):
        raise CelError(f"{text!r} is not a semantic version")
    return version


def _unless_zero(value: Any) -> Optional:
    zeros = (cel_device.Duration(0), cel_device.Timestamp(times.FIRST_S * times.SECOND))
    return Optional((value,) if isinstance(value, Quantity) or (value and value not in zeros) else ())


ADDRESS = get_args(addresses.Address)
NETWORK = (addresses.Cidr,)

_ORDER = {
    "compareTo": lambda a, b: (a > b) - (a < b),
    "isGreaterThan": lambda a, b: a > b,
    "isLessThan": lambda a, b: a < b,
}

METHODS: tuple[tuple[Any, dict[str, tuple[Counts, Callable[..., Any]]]], ...] = (
    (Quantity, {name: _ordered(Quantity, answer) for name, answer in _ORDER.items()}),
    (
        Quantity,
        {
            "sign": (0, _sign),
            "add": (1, _added(1)),
            "sub": (1, _added(-1)),
            "isInteger": (0, cel_device.succeeds(_integer)),
            "asInteger": (0, _integer),
            "asApproximateFloat": (0, _approximate),
        },
    ),
    (Version, {name: _ordered(Version, answer) for name, answer in _ORDER.items()}),
    (
        Version,
        {"major": (0, lambda v: v.order[0]), "minor": (0, lambda v: v.order[1]), "patch": (0, lambda v: v.order[2])},
    ),
    (str, texts.METHODS),
    (str, texts.SEARCHES),
    (list, lists.METHODS),
    (Optional, {"hasValue": (0, lambda optional: bool(optional.content)), "value": (0, _value_of)}),
    (cel_device.Duration, times.OF_DURATIONS),
    (cel_device.Timestamp, times.OF_TIMESTAMPS),
    (ADDRESS, addresses.OF_ADDRESSES),
    (NETWORK, addresses.OF_RANGES),
    (urls.Url, urls.METHODS),
    (named_formats.Format, {"validate": (1, named_formats.validate)}),
    ((str, bytes, list, Mapping), {"size": (0, len)}),
    (object, {"includes": (1, _includes)}),
)

FUNCTIONS: dict[str, cel_device.Function] = {
    "size": (1, lambda value: call(value, "size", [])),
    "matches": (2, lambda text, pattern: call(text, "matches", [pattern])),
    "quantity": (1, lambda text: cel_device.to_quantity(cel_device.string(text))),
    "isQuantity": (1, cel_device.parses(cel_device.to_quantity)),
    "sign": (1, lambda quantity: call(quantity, "sign", [])),
    "semver": ((1, 2), _version),
    "isSemver": ((1, 2), cel_device.parses(_version)),
    "int": (1, conversions.to_int),
    "uint": (1, conversions.to_uint),
    "double": (1, conversions.to_double),
    "string": (1, conversions.to_text),
    "bool": (1, conversions.to_bool),
    "bytes": (1, conversions.to_bytes),
    "type": (1, conversions.type_of),
    "dyn": (1, lambda value: value),
    "duration": (1, times.duration),
    "timestamp": (1, times.timestamp),
    "ip": (1, addresses.ip),
    "isIP": (1, cel_device.parses(addresses.ip)),
    "ip.isCanonical": (1, lambda text: str(addresses.ip(text)) == text),
    "cidr": (1, addresses.cidr),
    "isCIDR": (1, cel_device.parses(addresses.cidr)),
    "url": (1, urls.url),
    "isURL": (1, cel_device.parses(urls.check)),
    "format.named": (1, named_formats.named),
    **{f"format.{name}": (0, functools.partial(named_formats.Format, name)) for name in named_formats.TESTS},
    "strings.quote": (1, texts.quote),
    "lists.range": (1, lists.numbers),
    "sets.contains": (2, lists.contains),
    "sets.intersects": (2, lists.intersects),
    "sets.equivalent": (2, lambda a, b: lists.contains(a, b) and lists.contains(b, a)),
    "optional.of": (1, lambda value: Optional((value,))),
    "optional.ofNonZeroValue": (1, _unless_zero),
    "optional.none": (0, Optional),
    "optional.unwrap": (1, lists.unwrapped),
}

LIBRARIES = tuple(sorted({"cel", *(name.partition(".")[0] for name in FUNCTIONS if "." in name)}))
"""The namespaces of qualified functions, such as ``sets`` in ``sets.contains``."""

PAIRWISE = frozenset({"distinct", "sets.contains", "sets.intersects", "sets.equivalent", "matches", "find", "findAll"})
"""The functions whose cost is the product of their operands' lengths."""
