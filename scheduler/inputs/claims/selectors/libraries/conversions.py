"""The types of values, and the conversions between them.

References
----------
github.com/google/cel-spec, language definition: types and conversions. Go's package strconv.
"""

import ipaddress
import math
import re
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

from scheduler.inputs.claims.selectors import cel_device
from scheduler.inputs.claims.selectors.cel_device import CelError, Duration, Timestamp, Uint
from scheduler.inputs.claims.selectors.libraries import addresses, named_formats, times, urls


@dataclass(frozen=True, slots=True)
class Type:
    """A CEL type as a value, which ``type()`` returns."""

    name: str


TYPES: dict[type, str] = {
    bool: "bool",
    Uint: "uint",
    int: "int",
    float: "double",
    str: "string",
    bytes: "bytes",
    list: "list",
    dict: "map",
    type(None): "null_type",
    Type: "type",
    Duration: "google.protobuf.Duration",
    Timestamp: "google.protobuf.Timestamp",
    cel_device.Optional: "optional_type",
    cel_device.Quantity: "kubernetes.Quantity",
    cel_device.Version: "kubernetes.Semver",
    urls.Url: "kubernetes.URL",
    named_formats.Format: "kubernetes.NamedFormat",
    ipaddress.IPv4Address: "net.IP",
    ipaddress.IPv6Address: "net.IP",
    addresses.Cidr: "net.CIDR",
}
"""Maps Python classes to CEL type names. Subclasses must precede their base classes."""


def type_of(value: Any) -> Type:
    """Implement CEL's ``type(value)``."""
    for kind, name in TYPES.items():
        if isinstance(value, kind):
            return Type(name)
    raise _impossible(value, "type")


def _impossible(value: Any, name: str) -> CelError:
    return CelError(f"there is no {name}() of {cel_device.kind_of(value)}")


def to_int(value: Any) -> int:
    """Implement CEL's conversion ``int(value)``."""
    if isinstance(value, (Duration, Timestamp)):
        return value.ns if isinstance(value, Duration) else value.ns // times.SECOND
    if isinstance(value, float) and value <= -(1 << 63):
        raise CelError(f"{value} does not fit into 64 bits")
    if type(value) in cel_device.NUMBERS or (isinstance(value, str) and re.fullmatch("[-+]?[0-9]+", value)):
        return cel_device.integer(int(value))
    raise _impossible(value, "int")


def to_uint(value: Any) -> int:
    """Implement CEL's conversion ``uint(value)``."""
    if (type(value) in cel_device.NUMBERS and value >= 0) or (isinstance(value, str) and re.fullmatch("[0-9]+", value)):
        return cel_device.integer(int(value), Uint)
    raise _impossible(value, "uint")


def to_double(value: Any) -> float:
    """Implement CEL's conversion ``double(value)``."""
    if type(value) in cel_device.NUMBERS:
        return float(value)
    if isinstance(value, str) and re.fullmatch("(?![-+][nN])[-+._A-Za-z0-9]+", value):
        number = float.fromhex(value) if "p" in value.lower() and "0x" in value.lower() else float(value)
        if not math.isinf(number) or "inf" in value.lower():
            return number
    raise _impossible(value, "double")


def to_bool(value: Any) -> bool:
    """Implement CEL's conversion ``bool(value)``."""
    if value is True or value in ("true", "TRUE", "True", "t", "T", "1"):
        return True
    if value is False or value in ("false", "FALSE", "False", "f", "F", "0"):
        return False
    raise CelError(f"{value!r} is not a boolean")


def to_bytes(value: Any) -> bytes:
    """Implement CEL's conversion ``bytes(value)``."""
    return value if isinstance(value, bytes) else cel_device.string(value).encode()


def to_text(value: Any) -> str:
    """Implement CEL's conversion ``string(value)``."""
    match value:
        case bool():
            return str(value).lower()
        case float():
            return _shortest(value)
        case bytes():
            return value.decode()
        case Duration() | Timestamp():
            return times.text(value)
        case int() | str() | ipaddress.IPv4Address() | ipaddress.IPv6Address() | addresses.Cidr():
            return str(value)
    raise _impossible(value, "string")


def _shortest(number: float) -> str:
    """Write a number as Go's ``%g`` does.

    >>> [_shortest(number) for number in (2.0, 123456.5, 1234567.0, 0.00001)]
    ['2', '123456.5', '1.234567e+06', '1e-05']
    """
    if math.isnan(number):
        return "NaN"
    if math.isinf(number):
        return "+Inf" if number > 0 else "-Inf"
    digits = Decimal(repr(number)).normalize()
    exponent = digits.adjusted()
    return f"{digits:f}" if -4 <= exponent < 6 else f"{digits.scaleb(-exponent):f}e{exponent:+03}"
