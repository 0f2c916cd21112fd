"""A published device as CEL expressions see it, and the operations on its values.

References
----------
k8s.io/dynamic-resource-allocation/cel: ``device.driver``, ``device.attributes``, ``device.capacity``,
``device.allowMultipleAllocations``; k8s.io/apiserver/pkg/cel/library: quantity and semver.
"""

import math
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from fractions import Fraction
from typing import Any

from scheduler.core.model import claims, quantities
from scheduler.core.model.machine_models import gpu_models
from scheduler.core.model.resource_slices import nvidia_reader
from scheduler.inputs.objects import resource_slices


class CelError(ValueError):
    """A CEL expression cannot be compiled or evaluated."""


class IdentityRead(CelError):
    """An expression reads a node-specific attribute (a UUID or NVLink domain), so it must be evaluated per node."""


class MissingField(CelError):
    """A device does not have an attribute or capacity."""


class Quantity(Fraction):
    """A Kubernetes quantity in CEL. It supports its own methods but no arithmetic operators."""

    __slots__ = ()


class DecimalQuantity(Quantity):
    """A quantity such as ``1.5Gi`` that Kubernetes stores as a decimal, so `isInteger` is false even if it is whole."""

    __slots__ = ()


class Uint(int):
    """CEL's unsigned integer, which cannot be mixed with signed integers in arithmetic."""

    __slots__ = ()


NUMBERS = (int, Uint, float)


@dataclass(frozen=True, slots=True, order=True)
class Duration:
    """A CEL duration, in nanoseconds."""

    ns: int


@dataclass(frozen=True, slots=True, order=True)
class Timestamp:
    """A CEL timestamp: nanoseconds since the Unix epoch, and the UTC offset that it was written with."""

    ns: int
    offset_s: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True, order=True)
class Version:
    """A semantic version; `order` puts a prerelease before its release."""

    order: tuple[Any, ...]


@dataclass(frozen=True, slots=True)
class Optional:
    """A CEL optional value, as produced by ``.?name``. `content` is empty or holds the value."""

    content: tuple[Any, ...] = ()


@dataclass(frozen=True, slots=True)
class Device:
    """The ``device`` variable of a CEL selector, together with the state of the current evaluation.

    Attributes
    ----------
    attributes, capacity : dict of domain to dict of name to value
    read : set of str
        The names of the attributes and capacities read so far.
    variables : dict of name to value
        The variables bound by macros.
    steps : list of int
        The evaluation steps used so far, and by how many they overstate the time, and their limit.
    patterns : list of str
        The regular expression of each search so far.
    """

    driver: str
    name: str
    attributes: Mapping[str, Mapping[str, Any]]
    capacity: Mapping[str, Mapping[str, Any]]
    multiple: bool = False
    read: set[str] = field(default_factory=set, compare=False)
    variables: Mapping[str, Any] = field(default_factory=dict, compare=False)
    steps: list[int] = field(default_factory=lambda: [0, 0, MAX_STEPS], compare=False)
    patterns: list[str] = field(default_factory=list, compare=False)


class Domains(dict[str, Any]):
    """A device's attributes or capacities by domain. In CEL, looking up a missing domain gives an empty map."""


class Map(dict[Any, Any]):
    """A map built by an expression, as opposed to a map of device attributes."""


type Counts = int | tuple[int, ...]
"""The allowed argument counts of a function, not counting a method's receiver."""

type Function = tuple[Counts, Callable[..., Any]]

MAX_STEPS = 100_000
"""The cost limit of one evaluation. A step is one loop iteration, or `ITEMS_PER_STEP` items or characters processed."""

ITEMS_PER_STEP = 10

MAX_SIZE = 100_000
"""The maximum length of a list or string that an expression builds."""

COMPLAINT = object()
"""A placeholder for an error message of ``validate()``, whose exact text Muster does not reproduce."""

IDENTITY = object()
"""A placeholder for attribute values that differ from node to node, such as UUIDs."""

BROKEN = object()
"""A placeholder for attribute and capacity values that cannot be parsed."""

PRODUCTS = {model.name: product for product, model in gpu_models.PRODUCTS.items()}
"""Maps Muster's GPU model names to the product names that NVML reports."""

SEMVER = re.compile(r"(\d{1,20})\.(\d{1,20})\.(\d{1,20})(?:-([0-9A-Za-z.-]+))?(?:\+[0-9A-Za-z.-]+)?", re.ASCII)

_NO_DIGITS = re.compile(r"[-+]?+\.?+(?![0-9.])")
_NANO = Fraction(1, 10**9)


def device(driver: str, entry: Mapping[str, Any]) -> Device:
    """Convert a ResourceSlice entry into a CEL device. A malformed value fails only when an expression reads it."""
    body = entry.get("basic", entry)
    attributes = {key: _value(key, value) for key, value in (body.get("attributes") or {}).items()}
    capacity = {key: _capacity(value) for key, value in (body.get("capacity") or {}).items()}
    multiple = bool(body.get("allowMultipleAllocations"))
    seen = Device(driver, entry["name"], _by_domain(driver, attributes), _by_domain(driver, capacity), multiple)
    return _as_nvidia(seen) if driver == claims.DRIVER else seen


def identified(device: Device, identities: Mapping[tuple[str, str], str]) -> Device:
    """Return a copy of the device with one node's actual values filled in for node-specific attributes, such as UUIDs."""
    attributes = {
        domain: {
            name: identities.get((device.name, name), BROKEN) if value is IDENTITY else value
            for name, value in values.items()
        }
        for domain, values in device.attributes.items()
    }
    return replace(device, attributes=attributes)


def _as_nvidia(device: Device) -> Device:
    """Copy the attributes and capacities of Muster's driver into NVIDIA's domain, so that NVIDIA selectors match.

    Only `productName` changes, to the name that NVML reports.
    """
    own = device.attributes.get(claims.DRIVER, {})
    named = {"productName": PRODUCTS.get(own["productName"], own["productName"])} if "productName" in own else {}
    attributes = {**device.attributes, nvidia_reader.DRIVER: {**own, **named}}
    capacity = {**device.capacity, nvidia_reader.DRIVER: device.capacity.get(claims.DRIVER, {})}
    return replace(device, attributes=attributes, capacity=capacity)


def _by_domain(driver: str, values: Mapping[str, Any]) -> dict[str, dict[str, Any]]:
    """Group values by the domain prefix of their names. Unqualified names belong to the driver's domain."""
    by_domain: dict[str, dict[str, Any]] = {}
    for key, value in values.items():
        domain, _, name = key.rpartition("/")
        by_domain.setdefault(domain or driver, {})[name] = value
    return by_domain


def _value(key: str, value: Mapping[str, Any]) -> Any:
    if value == resource_slices.MASKED and key.rpartition("/")[2] in resource_slices.IDENTITIES:
        return IDENTITY
    try:
        ((kind, content),) = value.items()
        if kind == "version":
            return to_version(content)
        return [to_version(text) for text in content] if kind == "versions" else content
    except TypeError, ValueError:
        return BROKEN


def _capacity(value: Mapping[str, Any]) -> Any:
    try:
        return to_quantity(value["value"])
    except KeyError, TypeError, ValueError:
        return BROKEN


def to_quantity(text: Any) -> Quantity:
    """Parse a quantity as Kubernetes does: round up to billionths, read ``Gi`` as 0, and cap binary ones at 64 bits."""
    written = str(text)
    if not written or not written.isascii():
        raise CelError(f"{text!r} is not a quantity")
    if start := _NO_DIGITS.match(written):
        written = f"{start[0]}0{written[start.end() :]}"
    try:
        value = quantities.parse(written)
    except quantities.QuantityError as error:
        raise CelError(f"{text!r} is not a quantity") from error
    if _is_kept_whole(written):
        return Quantity(value)
    size = math.ceil(abs(value) / _NANO) * _NANO
    return DecimalQuantity(
        (min(size, Fraction((1 << 63) - 1)) if written.endswith("i") else size) * (-1 if value < 0 else 1)
    )


def _is_kept_whole(text: str) -> bool:
    """Return whether Go's ``resource.ParseQuantity`` stores the quantity as an int64 with a non-negative exponent."""
    suffix = text.lstrip("+-0123456789.")
    whole, _, fraction = text.removesuffix(suffix).lstrip("+-0").partition(".")
    if suffix.endswith("i"):
        return not fraction and len(whole or "0") + 3 * ("KMGTPE".index(suffix[0]) + 1) < 15
    return len(whole or "0") + len(fraction) <= 18 and quantities.parse(f"1{suffix}") >= 10 ** len(fraction)


def to_version(text: Any) -> Version:
    match = SEMVER.fullmatch(text) if isinstance(text, str) else None
    if match is None:
        raise CelError(f"{text!r} is not a semantic version")
    pre = tuple((0, integer(int(p), Uint), "") if p.isdigit() else (1, 0, p) for p in (match[4] or "").split(".") if p)
    return Version((*(int(integer(int(match[part]), Uint)) for part in (1, 2, 3)), not pre, pre))


def known(device: Device, value: Any, name: str) -> Any:
    """Record that the attribute `name` was read, and return its value.

    Raise `IdentityRead` if the value is node-specific, and `CelError` if it is malformed.
    """
    device.read.add(name)
    if value is IDENTITY:
        raise IdentityRead(f"{name} tells apart devices that are equal to a plan")
    if value is BROKEN:
        raise CelError(f"device {device.name}: the value of {name} is not understood")
    return value


def readable(value: Any) -> Any:
    """Return `value`, or raise `CelError` if it is a placeholder, as for a node-specific or malformed attribute."""
    if value is IDENTITY:
        raise IdentityRead("an attribute tells apart devices that are equal to a plan")
    if value is BROKEN:
        raise CelError("the value of an attribute or capacity is not understood")
    if value is COMPLAINT:
        raise CelError(f"{kind_of(value)} can't be read")
    return value


def same(a: Any, b: Any) -> bool:
    """Return whether two values are equal in CEL. Except for numbers, values of different types are unequal."""
    if type(readable(a)) in NUMBERS and type(b) in NUMBERS:
        return bool(float(a) == float(b) if float in (type(a), type(b)) else a == b)
    if isinstance(a, Optional) and isinstance(b, Optional):
        return same(list(a.content), list(b.content))
    if isinstance(a, list) and isinstance(b, list):
        return len(a) == len(b) and all(map(same, a, b, strict=False))
    if isinstance(a, dict) and isinstance(b, dict):
        return a.keys() == b.keys() and all(same(a[key], b[key]) for key in a)
    return (type(a) is type(readable(b)) or (isinstance(a, Quantity) and isinstance(b, Quantity))) and a == b


def compare(a: Any, b: Any) -> int:
    """Return -1, 0 or 1 for two numbers, or two values of another type with an order.

    Raises
    ------
    CelError
        Their types differ or have no order.
    """
    numbers = type(a) in NUMBERS and type(b) in NUMBERS
    if not numbers and (type(a) is not type(b) or not isinstance(a, (bool, str, bytes, Duration, Timestamp))):
        raise CelError(f"no order between {kind_of(a)} and {kind_of(b)}")
    # CEL converts the integer to a double, whereas Python compares exactly.
    if numbers and float in (type(a), type(b)):
        a, b = float(a), float(b)
    if not (a <= b or a > b):
        raise CelError("NaN has no order")
    return int(a > b) - int(a < b)


def holds(item: Any, of: Any) -> bool:
    """Return whether `item` is an element of a list or a key of a map, like CEL's ``in``."""
    if isinstance(of, list):
        return any(same(item, member) for member in of)
    if isinstance(of, Map):
        return isinstance(item, (str, int, float)) and item in of
    if isinstance(of, Mapping):
        if not isinstance(item, (str, int, float)):
            raise CelError(f"names of attributes are strings, not {kind_of(item)}")
        return item in of
    raise CelError(f"`in` needs a list or a map, got {kind_of(of)}")


def string(value: Any) -> str:
    """Return `value`, or raise `CelError` if it is not a string."""
    if not isinstance(value, str):
        raise CelError(f"a string is expected, got {kind_of(value)}")
    return value


def listed(value: Any) -> list[Any]:
    """Return `value`, or raise `CelError` if it is not a list."""
    if not isinstance(value, list):
        raise CelError(f"a list is expected, got {kind_of(value)}")
    return value


def content(value: Any) -> tuple[Any, ...]:
    """Return an optional's content as a tuple of at most one item, or raise `CelError` for any other value."""
    if not isinstance(value, Optional):
        raise CelError(f"an optional value is expected, got {kind_of(value)}")
    return value.content


def integer(value: int, kind: type[int] = int) -> int:
    """Return `value` as an `int` or `Uint`, or raise `CelError` if it overflows that 64-bit type."""
    least = 0 if kind is Uint else -(1 << 63)
    if not least <= value < least + (1 << 64):
        raise CelError(f"{value} does not fit into 64 bits{' without a sign' * (kind is Uint)}")
    return kind(value)


def succeeds(parse: Callable[..., Any]) -> Callable[..., bool]:
    """Return a predicate that is true if `parse` accepts its arguments without raising `ValueError`."""

    def run(*arguments: Any) -> bool:
        try:
            parse(*arguments)
        except ValueError:
            return False
        return True

    return run


def parses(parse: Callable[..., Any]) -> Callable[..., bool]:
    """Return a predicate like ``isIP``, which is true if `parse` accepts a string and raises for other types."""
    takes = succeeds(parse)
    return lambda text, *more: takes(string(text), *more)


def check_size(size: int) -> None:
    """Raise `CelError` if a new list or string of this length would exceed `MAX_SIZE`."""
    if size > MAX_SIZE:
        raise CelError(f"Muster makes no list or text that is longer than {MAX_SIZE}")


def spend(device: Device, steps: int) -> None:
    """Add `steps` to the evaluation's cost, and raise `CelError` once it exceeds its limit."""
    device.steps[0] += steps
    if device.steps[0] > device.steps[2]:
        raise CelError(f"Muster ends a selector after {device.steps[2]} steps")


def made(device: Device, value: Any) -> Any:
    """Charge evaluation steps for the length of a newly built value, and return it. A loop may retain many such values."""
    if isinstance(value, (str, bytes, list)):
        spend(device, len(value) // ITEMS_PER_STEP)
    return value


def weigh(device: Device, values: list[Any], times: int = 1) -> None:
    """Charge evaluation steps for traversing `values` recursively `times` times.

    The top-level length would not do, because a list can contain another list many times.
    """
    left, items = list(values), 0
    while left:
        value = left.pop()
        inner: Any
        if isinstance(value, Optional):
            inner = value.content
        elif isinstance(value, dict):
            inner = value.values()
        elif isinstance(value, (str, bytes, list)):
            inner = value
        else:
            continue
        steps, items = divmod(items + len(inner) * times, ITEMS_PER_STEP)
        spend(device, steps)
        if not isinstance(value, (str, bytes)):
            left += inner


def kind_of(value: Any) -> str:
    """Describe a value's type for error messages, such as "a string"."""
    if value is COMPLAINT:
        return "a message of validate() (Muster does not have its words)"
    kinds = {str: "a string", bool: "a truth value", int: "an integer", list: "a list", DecimalQuantity: "quantity"}
    return kinds.get(type(value), type(value).__name__.lower())
