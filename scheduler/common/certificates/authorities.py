"""Muster's self-signed CA, its serving certificate, and the certificate of the one client.

All are stored in one Secret. This module computes the Secret's desired content at a given time and does no I/O, so that
future renewals can be tested.

A new CA is trusted for a day before it signs, so that every consumer has seen it. An old CA stays trusted until it
expires, because control plane hosts may still have copies of the client certificate.
"""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass

from cryptography import exceptions, x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509 import oid

DAY = datetime.timedelta(days=1)
AUTHORITY_LIFE, AUTHORITY_RENEWAL = 3650 * DAY, 730 * DAY
LEAF_LIFE = 365 * DAY
KUBE_SCHEDULER = "kube-scheduler"
CLOCK_SKEW = datetime.timedelta(hours=1)
"""How far certificates are backdated, because other machines' clocks may lag."""


@dataclass(frozen=True, slots=True)
class Signed:
    """A certificate with its private key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @classmethod
    def from_pem(cls, certificate: bytes, key: bytes) -> Signed:
        """Parse a certificate and its key. Raises `ValueError` if either is invalid PEM or they do not match."""
        private = serialization.load_pem_private_key(key, None)
        public = x509.load_pem_x509_certificate(certificate)
        if not isinstance(private, ec.EllipticCurvePrivateKey) or private.public_key() != public.public_key():
            raise ValueError("the key is not that of the certificate")
        return cls(public, private)

    @property
    def certificate_pem(self) -> bytes:
        return self.certificate.public_bytes(serialization.Encoding.PEM)

    @property
    def key_pem(self) -> bytes:
        pkcs8, plain = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        return self.key.private_bytes(serialization.Encoding.PEM, pkcs8, plain)


@dataclass(frozen=True, slots=True)
class Certificates:
    """The Secret's content: the CAs, newest first, and the server and client certificates."""

    authorities: tuple[Signed, ...] = ()
    server: Signed | None = None
    client: Signed | None = None

    @property
    def trusted_pem(self) -> bytes:
        """The CA bundle in PEM format."""
        return b"".join(authority.certificate_pem for authority in self.authorities)


def renewed(
    stored: Certificates, names: Sequence[str], now: datetime.datetime, client_name: str = KUBE_SCHEDULER
) -> Certificates:
    """Issue any certificates that are missing or need renewal at `now`. Return `stored` itself if none do.

    `names` are the server's DNS names. The first is also its common name.
    """
    authorities = tuple(each for each in stored.authorities if each.certificate.not_valid_after_utc > now)
    if not authorities or authorities[0].certificate.not_valid_after_utc - now < AUTHORITY_RENEWAL:
        authorities = (_authority(now), *authorities)
    signer = next((each for each in authorities if _age(each, now) >= DAY), authorities[-1])
    server = _current(stored.server, signer, names, now)
    client = _current(stored.client, signer, (client_name,), now)
    if authorities == stored.authorities and server and client:
        return stored
    return Certificates(
        authorities,
        server or _leaf(signer, names, oid.ExtendedKeyUsageOID.SERVER_AUTH, now),
        client or _leaf(signer, (client_name,), oid.ExtendedKeyUsageOID.CLIENT_AUTH, now),
    )


def self_signed(name: str, now: datetime.datetime) -> Signed:
    """Issue a serving certificate that no client can verify, because its CA is discarded."""
    return _leaf(_authority(now), (name,), oid.ExtendedKeyUsageOID.SERVER_AUTH, now)


def _age(authority: Signed, now: datetime.datetime) -> datetime.timedelta:
    return now - authority.certificate.not_valid_before_utc - CLOCK_SKEW


def _current(leaf: Signed | None, signer: Signed, names: Sequence[str], now: datetime.datetime) -> Signed | None:
    """Return `leaf` if `signer` issued it for `names` and over a third of its lifetime remains, else None."""
    if leaf is None:
        return None
    certificate = leaf.certificate
    try:
        certificate.verify_directly_issued_by(signer.certificate)
    except ValueError, TypeError, exceptions.InvalidSignature:
        return None
    if list(names) != _names_of(certificate):
        return None
    life = certificate.not_valid_after_utc - certificate.not_valid_before_utc
    return leaf if certificate.not_valid_after_utc - now > life / 3 else None


def _names_of(certificate: x509.Certificate) -> list[str]:
    """Return the DNS names of a certificate."""
    try:
        extension = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except x509.ExtensionNotFound:
        return []
    return extension.value.get_values_for_type(x509.DNSName)


def _authority(now: datetime.datetime) -> Signed:
    """Create a self-signed CA."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = _name("muster-authority")
    uses = _key_usage(signs=True)
    identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    builder = (
        _builder(name, name, key, now, now + AUTHORITY_LIFE)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(uses, critical=True)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier), critical=False)
    )
    return Signed(builder.sign(key, hashes.SHA256()), key)


def _leaf(signer: Signed, names: Sequence[str], use: x509.ObjectIdentifier, now: datetime.datetime) -> Signed:
    """Issue a certificate for `names` that expires no later than its CA."""
    key = ec.generate_private_key(ec.SECP256R1())
    issuer = signer.certificate
    identifier = issuer.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    builder = (
        _builder(_name(names[0]), issuer.subject, key, now, min(now + LEAF_LIFE, issuer.not_valid_after_utc))
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(signs=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage([use]), critical=False)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name) for name in names]), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier), critical=False)
    )
    return Signed(builder.sign(signer.key, hashes.SHA256()), key)


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: ec.EllipticCurvePrivateKey,
    now: datetime.datetime,
    until: datetime.datetime,
) -> x509.CertificateBuilder:
    """Return a certificate builder with the fields common to CA and leaf certificates."""
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - CLOCK_SKEW)
        .not_valid_after(until)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _name(common: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(oid.NameOID.COMMON_NAME, common[:64])])


def _key_usage(signs: bool) -> x509.KeyUsage:
    """Return the KeyUsage extension for a CA if `signs`, else for a leaf certificate."""
    return x509.KeyUsage(
        digital_signature=not signs,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs,
        crl_sign=signs,
        encipher_only=False,
        decipher_only=False,
    )
