"""SPIFFE IDs, read as strictly as the standard writes them.

The parser of the library `spiffe` lowers the case of trust domains, so two texts would be one identity.
"""

import functools
import re
from dataclasses import dataclass

from muster_gateway.principals.principals import UnknownPrincipal

SCHEME = "spiffe://"
LIMIT = 2048
DOMAIN = re.compile(r"[a-z0-9._-]{1,255}")
SEGMENT = re.compile(r"[A-Za-z0-9._-]+")


@dataclass(frozen=True, slots=True)
class SpiffeId:
    """A workload of a trust domain; `path` has no leading slash and is never empty."""

    trust_domain: str
    path: str

    def __str__(self) -> str:
        return f"{SCHEME}{self.trust_domain}/{self.path}"

    @property
    def service_account(self) -> str:
        """Return the Kubernetes name of the account where the path follows the convention ``ns/NAMESPACE/sa/NAME``."""
        match self.path.split("/"):
            case ["ns", namespace, "sa", name]:
                return f"system:serviceaccount:{namespace}:{name}"
        return ""


def is_meant(text: str) -> bool:
    """Whether the text wants to be a SPIFFE ID, right or wrong."""
    return text[: len(SCHEME)].lower() == SCHEME


@functools.lru_cache(maxsize=4096)
def parse(text: str) -> SpiffeId:
    """Return the ID of a workload.

    Raises
    ------
    UnknownPrincipal

    Examples
    --------
    >>> parse("spiffe://example.org/ns/agents/sa/planner").service_account
    'system:serviceaccount:agents:planner'
    """
    if len(text) > LIMIT:
        raise _fault(f"it is longer than {LIMIT} characters")
    if not text.startswith(SCHEME):
        raise _fault("it does not begin with spiffe://")
    domain, slash, path = text[len(SCHEME) :].partition("/")
    if not DOMAIN.fullmatch(domain):
        raise _fault("its trust domain has characters other than a-z, 0-9, dot, hyphen and underscore, or none")
    if not slash:
        raise _fault("it names a trust domain, not a workload")
    for segment in path.split("/"):
        if not segment:
            raise _fault("its path has an empty segment")
        if segment in (".", ".."):
            raise _fault("its path has a dot segment")
        if not SEGMENT.fullmatch(segment):
            raise _fault("its path has characters other than letters, digits, dot, hyphen and underscore")
    return SpiffeId(domain, path)


def _fault(what: str) -> UnknownPrincipal:
    return UnknownPrincipal("bad-spiffe-id", f"this is not a SPIFFE ID of a workload: {what}")
