"""The formats that ``format.named`` knows, such as DNS labels and UUIDs.

References
----------
k8s.io/apiserver/pkg/cel/library: format. RFC 1035, RFC 1123, RFC 3339.
"""

import datetime
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from scheduler.inputs.claims.selectors import cel_device
from scheduler.inputs.claims.selectors.libraries import urls

_LABEL = "[a-z0-9](?:[-a-z0-9]*[a-z0-9])?"
_NAME = r"[A-Za-z0-9](?:[-\w.]*[A-Za-z0-9])?"
_TIME = r"(?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d(?:.\d+)?(?:z|[-+]\d\d:\d\d)"

type Test = Callable[[str], bool]


@dataclass(frozen=True, slots=True)
class Format:
    """A CEL named format, such as ``dns1123Label``. `name` is a key of `TESTS`."""

    name: str


def _like(pattern: str, most: int = cel_device.MAX_SIZE) -> Test:
    return lambda text: len(text) <= most and re.fullmatch(pattern, text, re.ASCII) is not None


def _prefix(test: Test) -> Test:
    """Adapt a name validator to name prefixes. Kubernetes treats a final dash and the character before it as a letter."""
    return lambda text: test(f"{text[:-2]}a" if len(text) > 1 and text.endswith("-") else text)


def _is_qualified(text: str) -> bool:
    domain, slash, name = text.rpartition("/")
    return _like(_NAME, 63)(name) and (not slash or TESTS["dns1123Subdomain"](domain))


def _is_date(text: str) -> bool:
    year, rest = text[:4], text[4:]
    parses = cel_device.succeeds(datetime.date.fromisoformat)
    return _like(r"\d{4}-\d\d-\d\d")(text) and parses(("2000" if year == "0000" else year) + rest)


def _is_moment(text: str) -> bool:
    date, time, *_ = *text.lower().split("t"), ""
    return _is_date(date) and _like(_TIME)(time)


_DNS = {
    "dns1123Label": _like(_LABEL, 63),
    "dns1123Subdomain": _like(rf"{_LABEL}(?:\.{_LABEL})*", 253),
    "dns1035Label": _like(f"(?=[a-z]){_LABEL}", 63),
}

TESTS: dict[str, Test] = {
    **_DNS,
    **{f"{name}Prefix": _prefix(test) for name, test in _DNS.items()},
    "qualifiedName": _is_qualified,
    "labelValue": _like(f"(?:{_NAME})?", 63),
    "uri": cel_device.succeeds(urls.check),
    "uuid": _like("(?i)[0-9a-f]{8}(?:-?[0-9a-f]{4}){3}-?[0-9a-f]{12}"),
    "byte": _like("(?:[A-Za-z0-9+/]{4})*[A-Za-z0-9+/]{2}(?:==|[A-Za-z0-9+/][A-Za-z0-9+/=])"),
    "date": _is_date,
    "datetime": _is_moment,
}


def named(name: Any) -> cel_device.Optional:
    """Implement CEL's ``format.named(name)``: an optional with the format, or an empty one for an unknown name."""
    return cel_device.Optional((Format(name),) if cel_device.string(name) in TESTS else ())


def validate(own: Format, text: Any) -> cel_device.Optional:
    """Return an empty optional if `text` has the format, and otherwise one with a list of one placeholder error."""
    return cel_device.Optional(() if TESTS[own.name](cel_device.string(text)) else ([cel_device.COMPLAINT],))
