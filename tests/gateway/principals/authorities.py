"""Authorities for tests: trust domains and issuers that sign whatever they are asked to, right or wrong."""

import base64
import datetime
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import jwt.algorithms
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from muster_gateway.principals import key_sets

NOW = 1_800_000_000.0
AUDIENCE = "muster-gateway"
BOTH = (ExtendedKeyUsageOID.CLIENT_AUTH, ExtendedKeyUsageOID.SERVER_AUTH)
USAGES = (
    "digital_signature",
    "content_commitment",
    "key_encipherment",
    "data_encipherment",
    "key_agreement",
    "key_cert_sign",
    "crl_sign",
    "encipher_only",
    "decipher_only",
)


def encoded(part: bytes) -> str:
    return base64.urlsafe_b64encode(part).rstrip(b"=").decode()


def compact(header: Mapping[str, Any] | str, claims: Mapping[str, Any] | str, key: Any, algorithm: str) -> str:
    """Return a token; header and claims given as text go in as they are."""
    parts = [encoded((part if isinstance(part, str) else json.dumps(part)).encode()) for part in (header, claims)]
    signer = jwt.algorithms.get_default_algorithms()[algorithm]
    signature = signer.sign(".".join(parts).encode(), signer.prepare_key(key)) if key is not None else b""
    return ".".join([*parts, encoded(signature)])


@dataclass
class Signer:
    """Signs tokens with one key."""

    key: Any = field(default_factory=lambda: ec.generate_private_key(ec.SECP256R1()))
    algorithm: str = "ES256"
    key_id: str = "first"

    def sign(self, claims: Mapping[str, Any] | str, **header: Any) -> str:
        """Return a token; a header that is None is left out."""
        headers = {"alg": self.algorithm, "kid": self.key_id, "typ": "JWT"} | header
        return compact({k: v for k, v in headers.items() if v is not None}, claims, self.key, self.algorithm)

    def published(self, use: str = "") -> dict[str, Any]:
        return key_sets.public_key(self.key.public_key(), self.key_id, use)


def times(now: float = NOW) -> dict[str, Any]:
    return {"aud": [AUDIENCE], "exp": int(now) + 600, "iat": int(now), "nbf": int(now)}


@dataclass
class Issuer:
    """An issuer of tokens of service accounts and users."""

    name: str
    signer: Signer = field(default_factory=Signer)

    def user(self, subject: str = "ada", **claims: Any) -> dict[str, Any]:
        return {"iss": self.name, "sub": subject} | times() | claims

    def account(self, namespace: str = "agents", name: str = "planner", pod: str = "", **claims: Any) -> dict[str, Any]:
        """Return the claims of a token as kube-apiserver writes them."""
        bound: dict[str, Any] = {"namespace": namespace, "serviceaccount": {"name": name, "uid": "a1"}}
        if pod:
            bound |= {"pod": {"name": f"{name}-0", "uid": pod}, "node": {"name": "node-1", "uid": "n1"}}
        subject = f"system:serviceaccount:{namespace}:{name}"
        return {"iss": self.name, "sub": subject, "jti": "1", "kubernetes.io": bound} | times() | claims

    def state(self, until: float = NOW + 3600) -> dict[str, Any]:
        return {"keys": [self.signer.published()], "until": until}


@dataclass(frozen=True)
class Form:
    """What a certificate says."""

    uris: Sequence[str] = ()
    authority: bool = False
    usages: Sequence[str] = ("digital_signature",)
    critical_usage: bool = True
    purposes: Sequence[x509.ObjectIdentifier] = BOTH
    begins: float = NOW - 60
    ends: float = NOW + 3600


@dataclass
class Domain:
    """A SPIFFE trust domain, with an authority between its root and its workloads."""

    name: str
    signer: Signer = field(default_factory=Signer)
    now: float = NOW

    def __post_init__(self) -> None:
        signing = ("key_cert_sign", "crl_sign")
        self.root_key, self.middle_key = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
        form = Form([f"spiffe://{self.name}"], True, signing, purposes=(), begins=self.now - 60, ends=self.now + 3600)
        self.root = self.certificate(form, self.root_key, "root", (self.root_key, "root"))
        self.middle = self.certificate(form, self.middle_key, "middle", (self.root_key, "root"))

    def certificate(self, form: Form, key: Any, subject: str, issuer: tuple[Any, str]) -> x509.Certificate:
        names = [x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, text)]) for text in (subject, issuer[1])]
        builder = (
            x509.CertificateBuilder(issuer_name=names[1], subject_name=names[0])
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(datetime.datetime.fromtimestamp(form.begins, datetime.UTC))
            .not_valid_after(datetime.datetime.fromtimestamp(form.ends, datetime.UTC))
            .add_extension(x509.BasicConstraints(form.authority, None), critical=True)
        )
        usage = x509.KeyUsage(**{name: name in form.usages for name in USAGES})
        builder = builder.add_extension(usage, critical=form.critical_usage)
        if form.uris:
            names_of_it = x509.SubjectAlternativeName([x509.UniformResourceIdentifier(uri) for uri in form.uris])
            builder = builder.add_extension(names_of_it, critical=False)
        if form.purposes:
            builder = builder.add_extension(x509.ExtendedKeyUsage(form.purposes), critical=False)
        return builder.sign(issuer[0], hashes.SHA256())

    def workload(self, form: Form, subject: str = "workload") -> tuple[Any, list[x509.Certificate]]:
        """Return a key, and the certificates that a workload shows with it."""
        key = ec.generate_private_key(ec.SECP256R1())
        return key, [self.certificate(form, key, subject, (self.middle_key, "middle")), self.middle]

    def chain(self, form: Form) -> str:
        """Return the certificates of a new workload as PEM."""
        return "".join(part.public_bytes(serialization.Encoding.PEM).decode() for part in self.workload(form)[1])

    def svid(self, path: str = "ns/agents/sa/planner", **claims: Any) -> dict[str, Any]:
        return {"sub": f"spiffe://{self.name}/{path}"} | times() | claims

    def state(self, until: float = NOW + 3600) -> dict[str, Any]:
        return {"keys": [self.signer.published("jwt-svid"), key_sets.root(self.root)], "until": until}
