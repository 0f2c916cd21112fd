"""Parses public keys from JWK sets, SPIFFE bundles and PEM, and verifies signatures with them."""

import base64
import hashlib
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import jwt.algorithms
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from muster_gateway.principals.principals import UnknownPrincipal
from muster_gateway.principals.signed_tokens import SignedToken

type JwkSet = Sequence[Mapping[str, Any]]

PUBLIC = ("kty", "kid", "use", "alg", "crv", "x", "y", "n", "e")
"""Fields that are kept. A private key in a public set stays out of what is published."""

RSA = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512")
EDWARDS = ("EdDSA", "Ed25519")
"""The former and the present name of the same signature (RFC 9864)."""

BY_CURVE = {"P-256": ("ES256",), "P-384": ("ES384",), "P-521": ("ES512",), "Ed25519": EDWARDS}
VERIFIERS = {
    name: verifier
    for name, verifier in jwt.algorithms.get_default_algorithms().items()
    if name in {*RSA, *(name for names in BY_CURVE.values() for name in names)}
}
VERIFIERS["Ed25519"] = VERIFIERS["EdDSA"]
"""Signatures with public keys alone: with a shared secret a verifier could sign too."""

LEAST_RSA_BITS = 2048


def read(text: bytes) -> list[dict[str, Any]]:
    """Return the keys of a JWK set or of PEM blocks as plain JSON.

    Certificates become roots (``use: x509-svid``), as a SPIFFE bundle has them. Public keys get the ID that Kubernetes gives
    to the keys of service accounts.

    Raises
    ------
    ValueError
    """
    if b"-----BEGIN" not in text:
        keys = json.loads(text)
        keys = keys.get("keys") if isinstance(keys, dict) else None
        if not isinstance(keys, list):
            raise ValueError("this is neither a JWK set nor PEM")
        return [{name: key[name] for name in (*PUBLIC, "x5c") if name in key} for key in keys if _is_readable(key)]
    keys = [
        root(certificate) for certificate in (x509.load_pem_x509_certificates(text) if b"CERTIFICATE" in text else ())
    ]
    mark, end = b"-----BEGIN PUBLIC KEY-----", b"-----END PUBLIC KEY-----"
    for block in text.split(mark)[1:]:
        keys.append(_public_key(mark + block.partition(end)[0] + end))
    if not keys:
        raise ValueError("the PEM file has neither certificates nor public keys")
    return keys


def _is_readable(key: Any) -> bool:
    """Whether the fields of a key have their types; a limit such as ``use`` that can't be read must not be taken for none."""
    if not isinstance(key, dict) or not all(isinstance(key.get(name, ""), str) for name in PUBLIC):
        return False
    chain = key.get("x5c", [])
    return isinstance(chain, list) and all(isinstance(text, str) for text in chain)


def root(certificate: x509.Certificate) -> dict[str, Any]:
    """Return a root certificate as an entry of a SPIFFE bundle."""
    content = certificate.public_bytes(serialization.Encoding.DER)
    return {"use": "x509-svid", "x5c": [base64.b64encode(content).decode()]}


def public_key(key: Any, key_id: str, use: str = "") -> dict[str, Any]:
    """Return a public key as plain JSON."""
    for verifier in (VERIFIERS["RS256"], VERIFIERS["ES256"], VERIFIERS["EdDSA"]):
        try:
            verifier.check_crypto_key_type(key)
        except jwt.InvalidKeyError:
            continue
        entry = {name: value for name, value in verifier.to_jwk(key, as_dict=True).items() if name in PUBLIC}
        return entry | {"kid": key_id} | ({"use": use} if use else {})
    raise ValueError("keys are RSA, EC or Ed25519")


def _public_key(block: bytes) -> dict[str, Any]:
    key = serialization.load_pem_public_key(block)
    content = key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
    return public_key(key, base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode())


def roots(keys: JwkSet) -> Iterator[x509.Certificate]:
    """Yield the root certificates of a SPIFFE bundle; entries that can't be read are left out."""
    for key in keys:
        if key.get("use") == "x509-svid":
            for text in (key.get("x5c") or ())[:1]:  # a bundle trusts no further ones of an entry
                try:
                    yield x509.load_der_x509_certificate(base64.b64decode(text))
                except ValueError:
                    continue


@dataclass(frozen=True, slots=True)
class KeySet:
    """Keys by ID and algorithm.

    Attributes
    ----------
    until : float
        When the keys are too old to count, in seconds since 1970.
    owner : str
        Their issuer or trust domain.
    """

    keys: Mapping[tuple[str, str], Any]
    until: float
    owner: str = ""

    @classmethod
    def load(cls, keys: JwkSet, until: float, uses: Iterable[str | None], owner: str = "") -> KeySet:
        """Read the keys for some uses; entries of kinds that are not known are left out, as RFC 7517 asks."""
        chosen = [key for key in keys if key.get("use") in uses]
        named = {name: value for key in chosen for name, value in _usable(key)}
        algorithms = [algorithm for _, algorithm in named]
        # An issuer may leave the ID out of its tokens while only one of its keys fits (OpenID Connect Core, 10.1).
        alone = {("", name[1]): value for name, value in named.items() if algorithms.count(name[1]) == 1}
        return cls(alone | named, until, owner)

    def check_age(self, now: float) -> None:
        """Return if the keys still count.

        Raises
        ------
        UnknownPrincipal
        """
        if self.until < now:
            raise UnknownPrincipal(
                "keys-away", "the keys of its issuer are not known, or were not confirmed for too long"
            )

    def verify(self, token: SignedToken, now: float, tries_all: bool = False) -> None:
        """Return if the signature is right.

        Parameters
        ----------
        tries_all : bool
            Whether a token that names no key may be signed with any key that fits its algorithm.

        Raises
        ------
        UnknownPrincipal
        """
        if token.algorithm not in VERIFIERS:
            raise UnknownPrincipal(
                "bad-algorithm", "the token is not signed with a public-key algorithm that is allowed"
            )
        self.check_age(now)
        if tries_all and not token.key_id:
            keys = [key for (_, algorithm), key in self.keys.items() if algorithm == token.algorithm]
        else:
            keys = [key for key in (self.keys.get((token.key_id, token.algorithm)),) if key is not None]
        if not keys:
            raise UnknownPrincipal(
                "unknown-key", "the token is signed with a key that its issuer does not publish", self.owner
            )
        if not any(VERIFIERS[token.algorithm].verify(token.signed, key, token.signature) for key in keys):
            raise UnknownPrincipal("bad-signature", "the signature of the token is wrong")


def _usable(entry: Mapping[str, Any]) -> Iterator[tuple[tuple[str, str], Any]]:
    """Yield a key by ID and algorithm, once for each algorithm that it may be used with."""
    algorithms = RSA if entry.get("kty") == "RSA" else BY_CURVE.get(str(entry.get("crv")), ())
    key_id, only = entry.get("kid", ""), entry.get("alg")
    for algorithm in algorithms:
        if only not in (None, algorithm) or not isinstance(key_id, str):
            continue
        try:
            key = VERIFIERS[algorithm].from_jwk(dict(entry))
        except jwt.InvalidKeyError, ValueError, TypeError, KeyError:
            return
        if isinstance(key, rsa.RSAPublicKey) and key.key_size < LEAST_RSA_BITS:
            return
        yield (key_id, algorithm), key
