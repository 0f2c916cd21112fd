"""An authority of Muster's own, and the two certificates that it signs: the server's, and that of kube-scheduler.

Everything is kept together in one Secret. This module says what should stand in it at a given time; it neither reads
nor writes, so that a renewal years from now can be tested today.

A new authority is trusted a day before it signs: until then every reader has seen it. An old one stays trusted until it
expires, because copies of the client's certificate may lie on machines of the control plane.
"""

from __future__ import annotations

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
CLIENT_NAMES = ("kube-scheduler",)
CLOCK_SKEW = datetime.timedelta(hours=1)
"""A certificate is valid before it is made: clocks of other machines may be behind."""


@dataclass(frozen=True, slots=True)
class Signed:
    """A certificate with its private key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @classmethod
    def from_pem(cls, certificate: bytes, key: bytes) -> Signed:
        """Read a pair.

        Raises
        ------
        ValueError
            One of the two is not PEM, or the key is not of this certificate.
        """
        private = serialization.load_pem_private_key(key, None)
        public = x509.load_pem_x509_certificate(certificate)
        if not isinstance(private, ec.EllipticCurvePrivateKey) or private.public_key() != public.public_key():
            raise ValueError("the key is not that of the certificate")
        return cls(public, private)

    @property
    def certificate_pem(self) -> bytes:
        """Return the certificate as text."""
        return self.certificate.public_bytes(serialization.Encoding.PEM)

    @property
    def key_pem(self) -> bytes:
        """Return the private key as text."""
        pkcs8, plain = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        return self.key.private_bytes(serialization.Encoding.PEM, pkcs8, plain)


@dataclass(frozen=True, slots=True)
class Certificates:
    """What the Secret holds: authorities from the newest to the oldest, and what they signed."""

    authorities: tuple[Signed, ...] = ()
    server: Signed | None = None
    client: Signed | None = None

    @property
    def trusted_pem(self) -> bytes:
        """Return the certificates of all authorities."""
        return b"".join(authority.certificate_pem for authority in self.authorities)


def renewed(stored: Certificates, names: Sequence[str], now: datetime.datetime) -> Certificates:
    """Return what the Secret should hold at `now`: `stored` itself where nothing is due.

    Parameters
    ----------
    names
        DNS names of the server, the first of which is its common name.
    """
    authorities = tuple(each for each in stored.authorities if each.certificate.not_valid_after_utc > now)
    if not authorities or authorities[0].certificate.not_valid_after_utc - now < AUTHORITY_RENEWAL:
        authorities = (_authority(now), *authorities)
    signer = next((each for each in authorities if _age(each, now) >= DAY), authorities[-1])
    server = _current(stored.server, signer, names, now)
    client = _current(stored.client, signer, CLIENT_NAMES, now)
    if authorities == stored.authorities and server and client:
        return stored
    return Certificates(
        authorities,
        server or _leaf(signer, names, oid.ExtendedKeyUsageOID.SERVER_AUTH, now),
        client or _leaf(signer, CLIENT_NAMES, oid.ExtendedKeyUsageOID.CLIENT_AUTH, now),
    )


def _age(authority: Signed, now: datetime.datetime) -> datetime.timedelta:
    return now - authority.certificate.not_valid_before_utc - CLOCK_SKEW


def _current(leaf: Signed | None, signer: Signed, names: Sequence[str], now: datetime.datetime) -> Signed | None:
    """Return a certificate that can stay: by today's authority, for these names, with a third of its life left."""
    if leaf is None:
        return None
    certificate = leaf.certificate
    try:
        certificate.verify_directly_issued_by(signer.certificate)
    except (ValueError, TypeError, exceptions.InvalidSignature):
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
    """Make an authority that signs itself."""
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
    """Make a certificate for `names` that ends no later than its authority."""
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
    """Return what all certificates have."""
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
    """Return what a key is for: to sign certificates, or to prove who one is."""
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
