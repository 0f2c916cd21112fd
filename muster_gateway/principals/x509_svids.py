"""X.509-SVIDs: certificates whose one URI is the SPIFFE ID of a workload."""

import datetime
import math
from collections.abc import Sequence

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.x509 import verification
from cryptography.x509.oid import ExtendedKeyUsageOID

from muster_gateway.principals import forwarded_certificates, spiffe_ids
from muster_gateway.principals.forwarded_certificates import ClientCertificate
from muster_gateway.principals.possession import key_proofs
from muster_gateway.principals.principals import Principal, UnknownPrincipal
from muster_gateway.principals.proofs import Proof
from muster_gateway.principals.trust_stores import TrustStore

SKEW_S = 60.0
LIMIT = 64 * 1024
LONGEST_CHAIN = 8


def prove(store: TrustStore, client: ClientCertificate, evidence: str, now: float) -> Proof:
    """Return the workload whose certificate a gateway has verified.

    The gateway may trust many authorities at once, and then any of them could sign for any trust domain. So a chain is verified
    again, by the bundle of its own trust domain.

    Raises
    ------
    UnknownPrincipal
    """
    if len(client.uris) != 1:
        raise _fault(f"it names {len(client.uris)} URIs, not one")
    workload = spiffe_ids.parse(client.uris[0])
    domain = store.domain(workload.trust_domain)
    if not client.pem:
        return Proof(Principal(str(workload), "workload", evidence), math.inf)
    chain = read(client.pem)
    if identity(chain[0], now) != workload:
        raise UnknownPrincipal("bad-certificate", "the client certificate names somebody else than the gateway says")
    end = chain[0].not_valid_after_utc.timestamp()
    until = end + SKEW_S
    if client.is_chain:
        domain.tokens.check_age(now)
        verify(chain, domain.roots, max(chain[0].not_valid_before_utc.timestamp(), min(now, end)))
        until = min(until, domain.tokens.until)
    shown = key_proofs.digest(chain[0].public_bytes(serialization.Encoding.DER))
    return Proof(Principal(str(workload), "workload", evidence, expires=end), until, shown)


def forwarded(header: str) -> list[ClientCertificate]:
    """Return the clients that ``x-forwarded-client-cert`` is about, that of the last gateway last.

    Envoy writes the names of a certificate without quotes. So a name with a comma would begin an element that no gateway has
    written, and that names whom the client likes. The certificate itself, which stands before its names, shows that.

    Raises
    ------
    UnknownPrincipal
    """
    clients = forwarded_certificates.read(header)
    for client in clients:
        if client.pem and any("," in name for name in _alternative_names(read(client.pem)[0])):
            raise _fault("one of its names has a comma")
    return clients


def read(text: str) -> list[x509.Certificate]:
    """Return the certificates of a PEM text, the workload's first.

    Raises
    ------
    UnknownPrincipal
    """
    try:
        if len(text) <= LIMIT and (chain := x509.load_pem_x509_certificates(text.encode())):
            return chain[:LONGEST_CHAIN]
    except ValueError:
        pass
    raise UnknownPrincipal("bad-certificate", "the client certificate can't be read")


def identity(leaf: x509.Certificate, now: float) -> spiffe_ids.SpiffeId:
    """Return whom a certificate names, if it has the form of an X.509-SVID and is valid now.

    Raises
    ------
    UnknownPrincipal
    """
    time = datetime.datetime.fromtimestamp(now, datetime.UTC)
    skew = datetime.timedelta(seconds=SKEW_S)
    if time > leaf.not_valid_after_utc + skew:
        raise UnknownPrincipal("expired", "the client certificate has expired")
    if time < leaf.not_valid_before_utc - skew:
        raise UnknownPrincipal("not-yet-valid", "the client certificate is not valid yet")
    try:
        return _named(leaf.extensions)
    except UnknownPrincipal:
        raise
    except ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType:
        raise _fault("its extensions can't be read") from None


def _alternative_names(leaf: x509.Certificate) -> list[str]:
    """Return the names that Envoy may write into the header."""
    try:
        names = _extension(leaf.extensions, x509.SubjectAlternativeName)
    except ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType:
        raise _fault("its extensions can't be read") from None
    if names is None:
        return []
    kinds = (x509.UniformResourceIdentifier, x509.DNSName)
    return [name for kind in kinds for name in names.value.get_values_for_type(kind)]


def _named(extensions: x509.Extensions) -> spiffe_ids.SpiffeId:
    names = _extension(extensions, x509.SubjectAlternativeName)
    uris = names.value.get_values_for_type(x509.UniformResourceIdentifier) if names else []
    if len(uris) != 1:
        raise _fault(f"it names {len(uris)} URIs, not one")
    constraints = _extension(extensions, x509.BasicConstraints)
    if constraints and constraints.value.ca:
        raise _fault("it belongs to a CA, not to a workload")
    usage = _extension(extensions, x509.KeyUsage)
    if not (usage and usage.critical and usage.value.digital_signature):
        raise _fault("its key is not for digital signatures")
    if usage.value.key_cert_sign or usage.value.crl_sign:
        raise _fault("its key may sign certificates or revocations")
    purposes = _extension(extensions, x509.ExtendedKeyUsage)
    if purposes and not {ExtendedKeyUsageOID.CLIENT_AUTH, ExtendedKeyUsageOID.SERVER_AUTH} <= set(purposes.value):
        raise _fault("its key is not for both clients and servers")
    return spiffe_ids.parse(uris[0])


def _extension[Kind: x509.ExtensionType](extensions: x509.Extensions, kind: type[Kind]) -> x509.Extension[Kind] | None:
    try:
        return extensions.get_extension_for_class(kind)
    except x509.ExtensionNotFound:
        return None


def verify(chain: Sequence[x509.Certificate], roots: Sequence[x509.Certificate], now: float) -> None:
    """Return if a chain leads to one of the roots.

    Raises
    ------
    UnknownPrincipal
    """
    if not roots:
        raise UnknownPrincipal("unknown-authority", "the trust domain has no certificates in its bundle")
    verifier = (
        verification.PolicyBuilder()
        .store(verification.Store(list(roots)))
        .time(datetime.datetime.fromtimestamp(now, datetime.UTC))
        .extension_policies(ca_policy=AUTHORITY, ee_policy=verification.ExtensionPolicy.permit_all())
        .build_client_verifier()
    )
    try:
        verifier.verify(chain[0], list(chain[1:]))
    except verification.VerificationError as error:
        reason = f"the client certificate does not chain to a CA of its trust domain: {error}"
        raise UnknownPrincipal("unknown-authority", reason) from None


def _check_authority(policy: verification.Policy, certificate: x509.Certificate, value: x509.BasicConstraints) -> None:
    if not value.ca:
        raise ValueError("no authority")


def _check_signer(policy: verification.Policy, certificate: x509.Certificate, value: x509.KeyUsage) -> None:
    if not value.key_cert_sign:
        raise ValueError("may not sign certificates")


AUTHORITY = (
    verification.ExtensionPolicy.permit_all()
    .require_present(x509.BasicConstraints, verification.Criticality.CRITICAL, _check_authority)
    .require_present(x509.KeyUsage, verification.Criticality.AGNOSTIC, _check_signer)
)
"""What SPIFFE asks of authorities; the rules for the web ask for more than SPIRE's certificates have."""


def _fault(what: str) -> UnknownPrincipal:
    return UnknownPrincipal("bad-certificate", f"the client certificate is not an X.509-SVID: {what}")
