"""The Kubernetes CEL library for absolute URLs and absolute paths.

References
----------
k8s.io/apiserver/pkg/cel/library: urls. Go's package net/url: ``ParseRequestURI`` validates a URL, and ``Parse`` splits
it.
"""

import ipaddress
import re
import urllib.parse
from dataclasses import dataclass
from typing import Any

from scheduler.inputs.claims.selectors import cel_device
from scheduler.inputs.claims.selectors.cel_device import CelError

_SCHEME = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*):")
_BAD_ESCAPE = re.compile(r"%(?![0-9A-Fa-f]{2})")
_USER = re.compile(r"[\w.:~!$&'()*+,;=%@-]*", re.ASCII)
_HOST = re.compile(r"""(?:[\w.~!$&'()*+,;=:\]<>"\x80-\U0010ffff-]|%25|%[89A-Fa-f][0-9A-Fa-f])*""", re.ASCII)
_BRACKETS = re.compile(r"\[([^]%]*)(?:%25[^]]+)?\](?::[0-9]*)?")
_PORT = re.compile(r":([0-9]*)\Z")
_ESCAPED_PATH = re.compile(r"[\w.~!$&'()*+,;=:@\[\]%/-]*", re.ASCII)


@dataclass(frozen=True, slots=True)
class Url:
    """The parts of a URL. `path` is escaped, and `opaque` replaces it if no slash follows the scheme."""

    scheme: str
    user: str = ""
    host: str = ""
    path: str = ""
    opaque: str = ""
    query: str = ""
    fragment: str = ""


def check(text: Any) -> None:
    """Raise `ValueError` unless CEL's ``isURL`` accepts the text. This check treats ``#`` as an ordinary character."""
    _parsed(cel_device.string(text), "", is_request=True)


def url(text: Any) -> Url:
    """Return ``url(text)``.

    >>> url("HTTPS://example.com:80/a b?c=d#e")
    Url(scheme='https', user='', host='example.com:80', path='/a%20b', opaque='', query='c=d', fragment='e')
    """
    check(text)
    before, _, fragment = text.partition("#")
    return _parsed(before, _checked(fragment), is_request=False)


def _parsed(text: str, fragment: str, is_request: bool) -> Url:
    if text == "*":
        return Url("", path=text)
    match = _SCHEME.match(text)
    scheme = match[1].lower() if match else ""
    rest, _, query = text[match.end() if match else 0 :].partition("?")
    if re.search(r"[\0-\x1f\x7f]", text) or not (scheme or rest.startswith("/")):
        raise CelError(f"{text!r} is not an absolute URL or path")
    if not rest.startswith("/"):
        return Url(scheme, opaque=rest, query=query, fragment=fragment)
    user = host = ""
    if rest.startswith("//") and (scheme or not (is_request or rest.startswith("///"))):
        authority, slash, path = rest[2:].partition("/")
        user, _, host = authority.rpartition("@")
        rest = slash + path
    if not _USER.fullmatch(_checked(user)):
        raise CelError(f"{text!r} has a bad user")
    if not _ESCAPED_PATH.fullmatch(_checked(rest)):
        rest = urllib.parse.quote(urllib.parse.unquote_to_bytes(rest), safe="$&+,/:;=@")
    return Url(scheme, user, _host(host, scheme), rest, query=query, fragment=fragment)


def _checked(text: str) -> str:
    if _BAD_ESCAPE.search(text):
        raise CelError(f"{text!r} has a bad escape")
    return text


def _host(host: str, scheme: str) -> str:
    if brackets := _BRACKETS.fullmatch(host):
        ipaddress.IPv6Address(brackets[1])
    elif not _HOST.fullmatch(host) or (":" in host and not _PORT.search(host)):
        raise CelError(f"{host!r} is not a valid host")
    elif host.count(":") > 1 and scheme in ("http", "https"):
        raise CelError(f"{host!r} has several ports")
    return urllib.parse.unquote(host)


def _query(address: Url) -> cel_device.Map:
    values = cel_device.Map()
    for pair in address.query.split("&"):
        if pair and ";" not in pair and not _BAD_ESCAPE.search(pair):
            key, _, value = map(urllib.parse.unquote_plus, pair.partition("="))
            values.setdefault(key, []).append(value)
    return values


def _hostname(address: Url) -> str:
    name = _PORT.sub("", address.host)
    return name[1:-1] if name.startswith("[") else name


METHODS: dict[str, cel_device.Function] = {
    "getScheme": (0, lambda address: address.scheme),
    "getHost": (0, lambda address: address.host),
    "getHostname": (0, _hostname),
    "getPort": (0, lambda address: "".join(_PORT.findall(address.host))),
    "getEscapedPath": (0, lambda address: address.path),
    "getQuery": (0, _query),
}
