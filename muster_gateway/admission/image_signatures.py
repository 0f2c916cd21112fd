"""Signatures of container images as cosign writes them, checked offline with public keys; pure.

``cosign download signature IMAGE`` prints them, one JSON object for each: up to version 2 with ``Payload`` and
``Base64Signature``, since version 3 a Sigstore bundle with a signed in-toto statement.

Only the digest in what was signed counts. The name of the image in it is no proof (cosign ignores it too). Transparency
logs and certificates are not looked at.
"""

import base64
import functools
import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from cryptography import exceptions
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa

IMAGE_TYPE = "cosign container image signature"
STATEMENT_TYPE = "application/vnd.in-toto+json"
PREDICATE_TYPE = "https://sigstore.dev/cosign/sign/v1"
"""Other statements about an image, such as where it was built, come beside it and are no signatures."""

BY_CURVE: Mapping[int, hashes.HashAlgorithm] = {384: hashes.SHA384(), 521: hashes.SHA512()}


class SignatureError(ValueError):
    """Text that holds no signature of an image."""


@dataclass(frozen=True, slots=True)
class ImageSignature:
    """A signature, not yet verified, over `signed`, which names images by their digests."""

    digests: frozenset[str]
    signed: bytes
    signature: bytes
    is_attestation: bool = False


def read(text: str) -> Iterator[ImageSignature]:
    """Yield the signatures of a text: JSON objects, one after the other.

    Raises
    ------
    SignatureError
    """
    return (signature for signature in _statements(text) if not signature.is_attestation)


def _statements(text: str) -> Iterator[ImageSignature]:
    """Yield signatures and attestations."""
    decoder, place, text = json.JSONDecoder(), 0, text.removeprefix("\ufeff")
    while rest := text[place:].lstrip():
        begin = len(text) - len(rest)
        try:
            entry, place = decoder.raw_decode(text, begin)
            yield from _bundled(entry["dsseEnvelope"]) if "dsseEnvelope" in entry else _simple(entry)
        except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
            line = text.count("\n", 0, begin) + 1
            raise SignatureError(f"line {line}: this is no signature of an image as cosign writes it") from error


def _simple(entry: Mapping[str, Any]) -> Iterator[ImageSignature]:
    payload = base64.b64decode(entry["Payload"], validate=True)
    critical = json.loads(payload)["critical"]
    if critical["type"] != IMAGE_TYPE:
        raise ValueError(critical["type"])
    signature = base64.b64decode(entry["Base64Signature"], validate=True)
    yield ImageSignature(frozenset([critical["image"]["docker-manifest-digest"]]), payload, signature)


def _bundled(envelope: Mapping[str, Any]) -> Iterator[ImageSignature]:
    kind, payload = envelope["payloadType"], base64.b64decode(envelope["payload"], validate=True)
    statement = json.loads(payload)
    if kind != STATEMENT_TYPE:
        return
    if statement["predicateType"] != PREDICATE_TYPE:
        subjects = (subject["digest"].get("sha256") for subject in statement.get("subject") or ())
        yield ImageSignature(frozenset(f"sha256:{digest}" for digest in subjects), b"", b"", is_attestation=True)
        return
    digests = frozenset(f"sha256:{subject['digest']['sha256']}" for subject in statement["subject"])
    signed = b" ".join((b"DSSEv1", b"%d" % len(kind), kind.encode(), b"%d" % len(payload), payload))
    for signature in envelope["signatures"]:
        yield ImageSignature(digests, signed, base64.b64decode(signature["sig"], validate=True))


@dataclass(frozen=True, slots=True)
class ImageSignatures:
    """Signatures by the digest of their image.

    Attributes
    ----------
    faults : tuple of str
        Places that hold something else too, with the line.
    attested : frozenset of str
        Digests about which there are other statements.
    """

    by_digest: Mapping[str, Sequence[ImageSignature]]
    faults: tuple[str, ...] = ()
    attested: frozenset[str] = frozenset()

    @classmethod
    def load(cls, texts: Mapping[str, str]) -> ImageSignatures:
        """Read texts by their place; what comes after a fault in a text is not read."""
        by_digest: dict[str, list[ImageSignature]] = {}
        faults = []
        attested: set[str] = set()
        for place, text in texts.items():
            try:
                for signature in _statements(text):
                    if signature.is_attestation:
                        attested |= signature.digests
                        continue
                    for digest in signature.digests:
                        by_digest.setdefault(digest, []).append(signature)
            except SignatureError as error:
                faults.append(f"{place}, {error}")
        return cls(by_digest, tuple(faults), frozenset(attested))

    @classmethod
    def published(cls, state: Mapping[str, Any]) -> ImageSignatures:
        """Read the topic ``trust``."""
        return cls.load({place: entry["text"] for place, entry in state.get("imageSignatures", {}).items()})

    async def fault(self, image: str, keys: Sequence[str]) -> str:
        """Return why an image, named by its digest, is not signed with one of the keys; "" where it is."""
        signatures = self.by_digest.get(image.rpartition("@")[2], ())
        if any(_is_signed(signature, _loaded(key)) for signature in signatures for key in keys):
            return ""
        if signatures:
            return f"none of its {len(signatures)} signatures is by a key of the policy"
        if image.rpartition("@")[2] in self.attested:
            return (
                "only attestations were found for its digest; cosign 3 leaves out signatures of cosign 2 if the image has "
                "an attestation, so download them with cosign 2, or sign again with cosign 3"
            )
        return "; ".join(("there is no signature for its digest", *self.faults))


@functools.lru_cache(maxsize=256)
def _loaded(pem: str) -> Any:
    """Return a public key; None for a text that is none, with which nothing is signed."""
    try:
        return serialization.load_pem_public_key(pem.encode())
    except ValueError, exceptions.UnsupportedAlgorithm:
        return None


def _is_signed(signature: ImageSignature, key: Any) -> bool:
    return any(_is_right(signature, key, digest) for digest in _hashes(key))


def _hashes(key: Any) -> Iterator[hashes.HashAlgorithm]:
    """Yield how cosign may have hashed: always SHA-256 in the first form, as suits the curve in bundles."""
    yield hashes.SHA256()
    if isinstance(key, ec.EllipticCurvePublicKey) and key.key_size in BY_CURVE:
        yield BY_CURVE[key.key_size]


def _is_right(signature: ImageSignature, key: Any, digest: hashes.HashAlgorithm) -> bool:
    try:
        match key:
            case ec.EllipticCurvePublicKey():
                key.verify(signature.signature, signature.signed, ec.ECDSA(digest))
            case rsa.RSAPublicKey():
                key.verify(signature.signature, signature.signed, padding.PKCS1v15(), digest)
            case ed25519.Ed25519PublicKey():
                key.verify(signature.signature, signature.signed)
            case _:
                return False
    except exceptions.InvalidSignature:
        return False
    return True
