"""Where a token is valid. An audience that is a URL names one server (RFC 8707); any other names the whole gateway."""

import re
import urllib.parse
from collections.abc import Collection, Mapping
from typing import NamedTuple

from muster_gateway.principals.principals import UnknownPrincipal
from muster_gateway.principals.trust_documents import Trust

URL = re.compile(r"https?://([^/?#]*)([^?#]*)", re.IGNORECASE)
API_SERVER = "https://kubernetes.default.svc"


class Server(NamedTuple):
    """A host with its port, and a path that ends with a slash."""

    host: str
    path: str


def _server(host: str, path: str) -> Server:
    return Server(re.sub(r"\.?(:80|:443)?$", "", host.lower()), urllib.parse.unquote(path).rstrip("/") + "/")


def servers(trust: Trust) -> dict[str, Server]:
    """Return the audiences that name one server."""
    listed = {*trust.audiences, *(name for issuer in trust.issuers for name in issuer.audiences)}
    # The token that every pod gets names its cluster, which is no server behind the gateway.
    listed -= {*trust.gateway_audiences, *(each.issuer for each in trust.issuers if each.kind == "ServiceAccount")}
    named = {name: _server(*url.groups()) for name in listed if (url := URL.match(name))}
    return {
        name: server
        for name, server in named.items()
        if server.path != "/" or not (listed == {name} or name.startswith(API_SERVER))
    }


def check(named: Collection[str], known: Mapping[str, Server], target: tuple[str, str, str]) -> None:
    """Return if a token with the accepted audiences `named` is valid for a request's method, host and path.

    Raises
    ------
    UnknownPrincipal
    """
    if any(name not in known for name in named):
        return
    method, called = target[0], _server(*target[1:])
    # Some servers ignore case and what follows a semicolon, so such a spelling must not hide an inner server.
    loose = re.sub(";[^/]*", "", called.path).lower()
    around = [each.path for each in known.values() if each.host == called.host and loose.startswith(each.path.lower())]
    innermost = max(map(len, around), default=0)
    for host, path in (known[name] for name in named):
        if path == "/" and (host == called.host or not method):  # AuthZEN's callers call Muster itself
            return
        if host == called.host and called.path.startswith(path) and len(path) >= innermost:
            return
    raise UnknownPrincipal("wrong-audience", f"the token is valid only for {', '.join(sorted(named))} (aud)")
