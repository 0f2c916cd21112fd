"""Caches verified credentials until they expire, because checking a signature costs a hundred look-ups."""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

from muster_gateway.principals.principals import Principal
from muster_gateway.principals.trust_documents import Bearer

SIZE = 16_384

type Kind = Literal["peer", "described", "forwarded", "authorization"]
type Key = tuple[Kind, bytes]


@dataclass(frozen=True, slots=True)
class Proof:
    """The cached result of verifying one credential.

    Attributes
    ----------
    until : float
        When the proof ends, in seconds since 1970.
    certificate : str
        Digest of the client certificate, "" where the gateway does not pass it on.
    keys : mapping of str to str
        Digests of the keys to which a token is bound, by their names in ``cnf``.
    bearer : str
        How often the token counts for a client that does not prove more: ``always``, ``once`` or ``never``.
    number : str
        Of the token among all of its issuer (``jti``).
    audiences : tuple of str
        Those of a token that the policy accepts. They are compared with each request, because proofs are cached.
    """

    principal: Principal
    until: float
    certificate: str = ""
    keys: Mapping[str, str] = field(default_factory=dict)
    bearer: Bearer = "always"
    number: str = ""
    audiences: tuple[str, ...] = ()


@dataclass(slots=True, eq=False)
class Proofs:
    """Proofs by kind and digest of their credential; at most `size`, the oldest go first.

    The kind belongs to the key: a client can send as a token what was a forwarded certificate before.
    """

    size: int = SIZE
    _proofs: dict[Key, Proof] = field(default_factory=dict)

    def get(self, kind: Kind, credential: str, now: float) -> Proof | None:
        """Return what a credential is known to prove."""
        key = _key(kind, credential)
        proof = self._proofs.get(key)
        if proof is None:
            return None
        if now < proof.until:
            return proof
        del self._proofs[key]
        return None

    def keep(self, kind: Kind, credential: str, proof: Proof) -> Proof:
        """Remember a proof and return it."""
        while len(self._proofs) >= self.size:
            del self._proofs[next(iter(self._proofs))]
        self._proofs[_key(kind, credential)] = proof
        return proof


def _key(kind: Kind, credential: str) -> Key:
    return kind, hashlib.sha256(credential.encode(errors="surrogatepass")).digest()
