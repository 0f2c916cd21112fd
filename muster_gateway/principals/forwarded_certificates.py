"""The header ``x-forwarded-client-cert``, by which one Envoy passes on to the next whose certificate it has verified.

Elements are separated by commas, the last being that of the nearest hop; an element is pairs of key and value, separated by
semicolons. Values with such signs are quoted.
"""

import re
import urllib.parse
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from muster_gateway.principals.principals import UnknownPrincipal

LIMIT = 64 * 1024

PAIR = re.compile(r'[ ]*([A-Za-z]+)=(?:"((?:[^"\\]|\\.)*)"|([^",;\\]*))([,;]|$)', re.DOTALL)


@dataclass(frozen=True, slots=True)
class ClientCertificate:
    """What a gateway says of the certificate that a client has shown.

    Attributes
    ----------
    uris : tuple of str
        Those that it names.
    pem : str
        The certificate, "" where the gateway does not pass it on.
    is_chain : bool
        Whether the certificates of its authorities follow in `pem`, as far as the client has shown them.
    """

    uris: tuple[str, ...]
    pem: str = ""
    is_chain: bool = False


def read(header: str) -> list[ClientCertificate]:
    """Return the elements, that of the last gateway last.

    Nothing is forgiven: a client could begin a quote in its own header, and the next hop's element would be taken for the end
    of that quote.

    Raises
    ------
    UnknownPrincipal

    Examples
    --------
    >>> read('By=spiffe://a/x;URI=spiffe://a/forged,By=spiffe://a/gw;Subject="O=A,B;C";URI=spiffe://a/agent')[-1].uris
    ('spiffe://a/agent',)
    """
    if len(header) > LIMIT:
        raise _fault(f"it is longer than {LIMIT // 1024} KiB")
    elements: list[ClientCertificate] = []
    of: dict[str, list[str]] = {}
    place = 0
    while place < len(header):
        pair = PAIR.match(header, place)
        if pair is None:
            raise _fault("it is not made of keys and values")
        place = pair.end()
        key, quoted, plain, end = pair.groups()
        of.setdefault(key.lower(), []).append(plain if quoted is None else quoted.replace('\\"', '"'))
        if end == ",":
            elements.append(_element(of))
            of = {}
    if not of:
        raise _fault("it has no last element")
    return [*elements, _element(of)]


def _element(of: Mapping[str, Sequence[str]]) -> ClientCertificate:
    if len(of.get("chain", ())) > 1 or len(of.get("cert", ())) > 1:
        raise _fault("an element has two certificates")
    pem = (*of.get("chain", ()), *of.get("cert", ()), "")[0]
    return ClientCertificate(tuple(of.get("uri", ())), urllib.parse.unquote(pem), "chain" in of)


def _fault(what: str) -> UnknownPrincipal:
    return UnknownPrincipal("malformed", f"the header x-forwarded-client-cert can't be read: {what}")
