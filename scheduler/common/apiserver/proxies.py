"""Choose the HTTP proxy for an address from the same environment variables as kubectl.

The official client's rules differ from kubectl's, and it is not imported when running in a cluster.
"""

import ipaddress
from collections.abc import Mapping
from urllib.parse import urlsplit

PORTS = {"http": 80, "https": 443}


def of(address: str, variables: Mapping[str, str]) -> str:
    """Return the proxy for an address, "" for none.

    ``HTTPS_PROXY`` or ``HTTP_PROXY`` names it, by the scheme of the address; ``NO_PROXY`` has hosts, domains, addresses and
    networks that are reached without. Names in small letters do as well.

    >>> of("https://api.example.com:6443", {"HTTPS_PROXY": "proxy:3128", "NO_PROXY": "10.0.0.0/8,.local"})
    'http://proxy:3128'
    >>> of("https://10.1.2.3", {"https_proxy": "http://proxy:3128", "no_proxy": "10.0.0.0/8,.local"})
    ''
    """
    url = urlsplit(address)
    named = _variable(variables, f"{url.scheme}_proxy")
    host = (url.hostname or "").rstrip(".")
    if not named or _is_local(host):
        return ""
    port = url.port or PORTS.get(url.scheme, 0)
    if any(_covers(entry.strip().lower(), host, port) for entry in _variable(variables, "no_proxy").split(",")):
        return ""
    return named if "://" in named else f"http://{named}"


def _variable(variables: Mapping[str, str], name: str) -> str:
    return variables.get(name.upper()) or variables.get(name) or ""


def _is_local(host: str) -> bool:
    parsed = _parsed(host)
    return host == "localhost" or (parsed is not None and parsed.is_loopback)


def _covers(entry: str, host: str, port: int) -> bool:
    """Return whether a NO_PROXY entry matches. A domain includes its subdomains; `.domain` matches only subdomains."""
    if not entry:
        return False
    if entry == "*":
        return True
    if "/" in entry:
        parsed = _parsed(host)
        try:
            return parsed is not None and parsed in ipaddress.ip_network(entry, strict=False)
        except ValueError:
            return False
    name, _, own_port = entry.rpartition(":") if _parsed(entry) is None else (entry, "", "")
    if own_port.isdigit() and name:
        if int(own_port) != port:
            return False
        entry = name
    entry = entry.strip("[]").removeprefix("*")
    return host == entry or host.endswith(entry if entry.startswith(".") else f".{entry}")


def _parsed(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(host.strip("[]"))
    except ValueError:
        return None
