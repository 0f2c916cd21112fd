"""Signatures of images in both forms that cosign writes."""

import base64
import json
from typing import Any

import pytest
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa

from muster_gateway.admission.image_signatures import IMAGE_TYPE, PREDICATE_TYPE, ImageSignatures

DIGEST, OTHER = f"sha256:{'a' * 64}", f"sha256:{'b' * 64}"
IMAGE = f"registry.example.org/agents/planner@{DIGEST}"
KEY = ec.generate_private_key(ec.SECP256R1())


def pem(key: Any) -> str:
    form = serialization.PublicFormat.SubjectPublicKeyInfo
    return key.public_key().public_bytes(serialization.Encoding.PEM, form).decode()


def signed(key: Any, content: bytes, digest: hashes.HashAlgorithm) -> str:
    if isinstance(key, ec.EllipticCurvePrivateKey):
        return base64.b64encode(key.sign(content, ec.ECDSA(digest))).decode()
    if isinstance(key, rsa.RSAPrivateKey):
        return base64.b64encode(key.sign(content, padding.PKCS1v15(), digest)).decode()
    return base64.b64encode(key.sign(content)).decode()


def loaded(*texts: str) -> ImageSignatures:
    return ImageSignatures.published(
        {"imageSignatures": {f"file {row}": {"text": text} for row, text in enumerate(texts)}}
    )


def downloaded(key: Any, digest: str = DIGEST, kind: str = IMAGE_TYPE) -> str:
    """Return a line of ``cosign download signature``."""
    identity = {"docker-reference": "registry.example.org/agents/planner"}
    payload = {
        "critical": {"identity": identity, "image": {"docker-manifest-digest": digest}, "type": kind},
        "optional": None,
    }
    content = json.dumps(payload).encode()
    signature = signed(key, content, hashes.SHA256())
    entry = {"Base64Signature": signature, "Payload": base64.b64encode(content).decode(), "Cert": None, "Chain": None}
    return json.dumps(entry)


def bundle(key: Any, predicate: str = PREDICATE_TYPE, digest: hashes.HashAlgorithm = hashes.SHA256()) -> str:
    """Return what ``cosign sign --bundle`` writes."""
    statement = {
        "_type": "https://in-toto.io/Statement/v1",
        "subject": [{"digest": {"sha256": DIGEST.removeprefix("sha256:")}}],
        "predicateType": predicate,
        "predicate": {},
    }
    content, kind = json.dumps(statement).encode(), "application/vnd.in-toto+json"
    whole = b"DSSEv1 %d %s %d %s" % (len(kind), kind.encode(), len(content), content)
    envelope = {
        "payload": base64.b64encode(content).decode(),
        "payloadType": kind,
        "signatures": [{"sig": signed(key, whole, digest)}],
    }
    return json.dumps(
        {"mediaType": "application/vnd.dev.sigstore.bundle.v0.3+json", "dsseEnvelope": envelope}, indent=2
    )


@pytest.mark.parametrize("form", [downloaded, bundle])
@pytest.mark.parametrize(
    "key",
    [KEY, rsa.generate_private_key(65537, 2048), ed25519.Ed25519PrivateKey.generate()],
    ids=["ECDSA", "RSA", "Ed25519"],
)
async def test_an_image_is_signed_by_one_of_the_keys(form: Any, key: Any) -> None:
    signatures = loaded(downloaded(KEY, OTHER), form(key) + "\n")
    other = pem(ec.generate_private_key(ec.SECP256R1()))
    assert await signatures.fault(IMAGE, [other, pem(key)]) == ""
    assert await signatures.fault(IMAGE, [other, "no key"]) == "none of its 1 signatures is by a key of the policy"


async def test_larger_curves_hash_as_suits_them() -> None:
    key = ec.generate_private_key(ec.SECP384R1())
    for digest in (hashes.SHA256(), hashes.SHA384()):
        assert await loaded(bundle(key, digest=digest)).fault(IMAGE, [pem(key)]) == ""


async def test_a_signature_counts_for_its_own_digest_alone() -> None:
    signatures = loaded(downloaded(KEY, OTHER))
    assert await signatures.fault(IMAGE, [pem(KEY)]) == "there is no signature for its digest"


async def test_a_payload_that_was_changed_after_signing_is_not_signed() -> None:
    right, wrong = json.loads(downloaded(KEY, OTHER)), json.loads(downloaded(KEY))
    forged = json.dumps(right | {"Payload": wrong["Payload"]})
    assert "none of its 1 signatures" in await loaded(forged).fault(IMAGE, [pem(KEY)])


@pytest.mark.parametrize(
    "text",
    [downloaded(KEY, kind="atomic container signature"), "{", "[]", '{"Payload": "AA=="}', "-----BEGIN"],
    ids=["other payload", "cut", "list", "no signature", "PEM"],
)
async def test_what_is_no_signature_of_an_image_is_named_where_one_is_missing(text: str) -> None:
    signatures = loaded(downloaded(KEY, OTHER), f"{downloaded(KEY, OTHER)}\n{text}")
    assert await signatures.fault(IMAGE, [pem(KEY)]) == (
        "there is no signature for its digest; file 1, line 2: this is no signature of an image as cosign writes it"
    )


async def test_other_statements_about_an_image_are_no_signatures() -> None:
    signatures = loaded(bundle(KEY, "https://slsa.dev/provenance/v1"))
    assert (await signatures.fault(IMAGE, [pem(KEY)])).startswith("only attestations were found")


async def test_a_file_with_a_byte_order_mark_is_read() -> None:
    assert await loaded("\ufeff" + bundle(KEY)).fault(IMAGE, [pem(KEY)]) == ""


COSIGN_KEY = """-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEYpjkESIElPYtpZb7MmUJnyBOslaL
yed4hOgLjOpA47oOv15/RQ73jfrIGXkvnKU/fuuwusN5jCx6uSJNMltSrA==
-----END PUBLIC KEY-----
"""
COSIGN_IMAGE = "localhost:18555/agents/planner@sha256:06264063f7b0a4987c389f6d2fdcd749a35ae57232e5dc4975dae316c0dccd65"
COSIGN_2 = (
    "eyJjcml0aWNhbCI6eyJpZGVudGl0eSI6eyJkb2NrZXItcmVmZXJlbmNlIjoibG9jYWxob3N0OjE4NTU1L2FnZW50cy9wbGFubmVy"
    "In0sImltYWdlIjp7ImRvY2tlci1tYW5pZmVzdC1kaWdlc3QiOiJzaGEyNTY6MDYyNjQwNjNmN2IwYTQ5ODdjMzg5ZjZkMmZkY2Q3"
    "NDlhMzVhZTU3MjMyZTVkYzQ5NzVkYWUzMTZjMGRjY2Q2NSJ9LCJ0eXBlIjoiY29zaWduIGNvbnRhaW5lciBpbWFnZSBzaWduYXR1"
    "cmUifSwib3B0aW9uYWwiOm51bGx9"
)
COSIGN_2_SIGNATURE = "MEYCIQDx1oqtndwphLiLat3St9wY26Y7EYwoADCjWWL90Uw7UgIhAMkEl6GuVLTUqdxmXhkJovG4sG5ky5wZRVKftbpiGbLR"
COSIGN_3 = (
    "eyJfdHlwZSI6Imh0dHBzOi8vaW4tdG90by5pby9TdGF0ZW1lbnQvdjEiLCAic3ViamVjdCI6W3siZGlnZXN0Ijp7InNoYTI1NiI6"
    "IjA2MjY0MDYzZjdiMGE0OTg3YzM4OWY2ZDJmZGNkNzQ5YTM1YWU1NzIzMmU1ZGM0OTc1ZGFlMzE2YzBkY2NkNjUifSwgImFubm90"
    "YXRpb25zIjp7fX1dLCAicHJlZGljYXRlVHlwZSI6Imh0dHBzOi8vc2lnc3RvcmUuZGV2L2Nvc2lnbi9zaWduL3YxIn0="
)
COSIGN_3_SIGNATURE = "MEYCIQCe2Yv4O3HIDMaI555s96zwg5lIOuEBLUtA16bNcwF59QIhAJ1ZQ2ETzGUUWjPDbcaRdA3lkanohendnbhsU+2CSZGZ"


@pytest.mark.parametrize(
    "entry",
    [
        {"Base64Signature": COSIGN_2_SIGNATURE, "Payload": COSIGN_2, "Cert": None, "Chain": None, "Bundle": None},
        {
            "mediaType": "application/vnd.dev.sigstore.bundle.v0.3+json",
            "verificationMaterial": {"publicKey": {"hint": "UAL+9TP4v63dFx1TMfINBbK2r+d68hPXINYgZqPRYnE="}},
            "dsseEnvelope": {
                "payload": COSIGN_3,
                "payloadType": "application/vnd.in-toto+json",
                "signatures": [{"sig": COSIGN_3_SIGNATURE}],
            },
        },
    ],
    ids=["2.6.0", "3.0.4"],
)
async def test_what_cosign_has_signed_is_signed(entry: Any) -> None:
    signatures = loaded(json.dumps(entry))
    assert await signatures.fault(COSIGN_IMAGE, [COSIGN_KEY]) == ""
    assert await signatures.fault(COSIGN_IMAGE, [pem(KEY)]) == "none of its 1 signatures is by a key of the policy"
