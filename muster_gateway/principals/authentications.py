"""Combines a request's certificate, token and API key into one principal."""

import dataclasses
import urllib.parse
from typing import Protocol

from muster_gateway.principals import api_keys, audiences, bearer_tokens, spiffe_ids, token_claims, x509_svids
from muster_gateway.principals.forwarded_certificates import ClientCertificate
from muster_gateway.principals.possession import key_proofs
from muster_gateway.principals.principals import ANONYMOUS, Credentials, Principal, UnknownPrincipal
from muster_gateway.principals.proofs import Proof
from muster_gateway.principals.trust_stores import TrustStore

SCHEMES = ("bearer", "dpop")

TOKEN_ERRORS = {"bad-scheme": "", "bad-proof": "invalid_dpop_proof"}
"""What OAuth calls a reason that is not ``invalid_token``. A client with another scheme has shown no token."""

UNKNOWN_GATEWAY = "unknown-gateway"


class Revocations(Protocol):
    """Reports credentials that are invalid before their expiry, such as the token of a terminated pod."""

    def has_pod_ended(self, uid: str) -> bool:
        """Whether a pod has ended; one that is not known yet has not."""

    def take(self, name: str, until: float, now: float) -> None:
        """Return if what counts once is used for the first time; raise `UnknownPrincipal` afterwards."""


def authenticate(store: TrustStore, credentials: Credentials, revocations: Revocations, now: float) -> Principal:
    """Return who asks.

    1. The client certificate that the gateway has verified (`Credentials.peer`, over HTTP the last element of
       ``x-forwarded-client-cert``) names a workload. If it names a gateway of ``trust.gateways`` instead, the client is whom the
       last element names that this gateway has written, and has no certificate where there is none. From other senders the
       header is ignored.
    2. A bearer token names its subject. Beside a certificate, the workload of the certificate has to be the present actor of
       the token (``act``), or its subject if there is no actor. A service-account token names the account that a SPIFFE ID
       ``.../ns/NAMESPACE/sa/NAME`` stands for; beside another ID it says nothing, and the certificate alone counts.
    3. A token that is bound to a key (``cnf``) counts only for who has that key. So beside a certificate it may name its user or
       client in a way that can't be compared with a SPIFFE ID. The same holds for an API key.
    4. Claims of a token that the gateway has verified and removed count like that token, where no other is there.
    5. An anonymous client has none of these.

    A credential that is there has to be right: no other one makes good for it. Muster can't check 1 and 4 itself, because a
    certificate and claims are public. So they count only from a caller that has proved to be a gateway.

    Raises
    ------
    UnknownPrincipal
    """
    if credentials.relies_on_gateway and not store.admits_only_gateways:
        _check_gateway_key(store, credentials.gateway_key, now)
    workload = _workload(store, credentials, now)
    try:
        return _with_token(store, credentials, revocations, workload, now)
    except UnknownPrincipal as error:
        error.token_error = TOKEN_ERRORS.get(error.reason, "invalid_token")
        raise


def _check_gateway_key(store: TrustStore, key: str, now: float) -> None:
    try:
        api_keys.verify(store.gateway_keys, key, now)
    except UnknownPrincipal as error:
        problem = "has no valid key" if error.reason == api_keys.UNKNOWN else "has an expired key"
        raise UnknownPrincipal(
            UNKNOWN_GATEWAY,
            f"the gateway passes on a client certificate or a verified token, but {problem}; run `muster-gateway "
            "api-key NAME`, add api-key:NAME to the policy's spec.trust.gateways, and set MUSTER_GATEWAY_KEY to the "
            "key in Envoy's environment",
        ) from None


def _with_token(
    store: TrustStore, credentials: Credentials, revocations: Revocations, workload: Proof | None, now: float
) -> Principal:
    subject = _subject(store, credentials, now)
    if subject is None:
        return workload.principal if workload else ANONYMOUS
    if subject.audiences:
        audiences.check(subject.audiences, store.servers, credentials.target)
    if subject.principal.pod_uid and revocations.has_pod_ended(subject.principal.pod_uid):
        raise UnknownPrincipal("pod-gone", "the pod to which the token is bound has ended")
    if subject.keys:
        key_proofs.check_certificate(subject.keys, workload.certificate if workload else "")
    principal = subject.principal if workload is None else _joined(workload.principal, subject)
    if key_proofs.SIGNER in subject.keys:
        revocations.take(*key_proofs.check_proof(subject.keys, credentials, now), now)
    elif workload is None and subject.bearer != "always":
        _take(subject, revocations, now)
    return principal


def _take(subject: Proof, revocations: Revocations, now: float) -> None:
    """Return if a token that anybody could have stolen still counts."""
    if subject.bearer == "never":
        reason = "tokens of this issuer are valid only with the client's certificate, or with a proof (DPoP)"
        raise UnknownPrincipal("needs-possession", reason)
    if not subject.number:
        raise UnknownPrincipal("bad-claim", "tokens of this issuer are single-use, and this one has no ID (jti)")
    # The proof may end sooner, with its keys, and begin again with new ones.
    until = subject.principal.expires + token_claims.SKEW_S
    revocations.take(f"{subject.principal.id} {subject.number}", until, now)


def _workload(store: TrustStore, credentials: Credentials, now: float) -> Proof | None:
    """Return whom the certificates name."""
    peer, forwarded = credentials.peer, credentials.forwarded
    if credentials.is_described:
        return _described(store, forwarded, now) if forwarded else None
    if not peer:
        return None
    if peer not in store.gateways:
        shown = f"{peer}\n{credentials.certificate}"
        if known := store.proofs.get("peer", shown, now):
            return known
        client = ClientCertificate((peer,), urllib.parse.unquote(credentials.certificate))
        return store.proofs.keep("peer", shown, x509_svids.prove(store, client, "x509-svid", now))
    if credentials.certificate and spiffe_ids.is_meant(peer):
        _check_gateway(store, credentials, now)
    return _behind(store, peer, forwarded, now) if forwarded else None


def _check_gateway(store: TrustStore, credentials: Credentials, now: float) -> None:
    """Return if the certificate of a gateway names it alone, as that of every workload has to."""
    shown = f"{credentials.peer}\n{credentials.certificate}"
    if store.proofs.get("peer", shown, now):
        return
    leaf = x509_svids.read(urllib.parse.unquote(credentials.certificate))[0]
    if str(x509_svids.identity(leaf, now)) != credentials.peer:
        raise UnknownPrincipal("bad-certificate", "the certificate of the gateway names somebody else")
    until = leaf.not_valid_after_utc.timestamp() + x509_svids.SKEW_S
    store.proofs.keep("peer", shown, Proof(Principal(credentials.peer, "workload", "x509-svid"), until))


def _described(store: TrustStore, header: str, now: float) -> Proof | None:
    """Return whom the last element names, or the one before it where that is a gateway."""
    if known := store.proofs.get("described", header, now):
        return known
    client = x509_svids.forwarded(header)[-1]
    if len(client.uris) == 1 and client.uris[0] in store.gateways:
        return _behind(store, client.uris[0], header, now)
    return store.proofs.keep("described", header, x509_svids.prove(store, client, "x509-svid", now))


def _behind(store: TrustStore, gateway: str, header: str, now: float) -> Proof | None:
    """Return the client of another gateway; None where the header is about that gateway alone."""
    shown = f"{gateway}\n{header}"
    if known := store.proofs.get("forwarded", shown, now):
        return known
    clients = x509_svids.forwarded(header)
    if clients[-1].uris == (gateway,):  # the gateway that asks has added what it knows of the other
        clients.pop()
    if not clients:
        return None
    return store.proofs.keep("forwarded", shown, x509_svids.prove(store, clients[-1], "forwarded-certificate", now))


def _subject(store: TrustStore, credentials: Credentials, now: float) -> Proof | None:
    """Return whom the token names."""
    header = credentials.authorization
    if not header:
        return bearer_tokens.believe(store, credentials.verified, now) if credentials.verified else None
    if known := store.proofs.get("authorization", header, now):
        return known
    scheme, _, token = header.partition(" ")
    if scheme.lower() not in SCHEMES:
        raise UnknownPrincipal("bad-scheme", "only Bearer and DPoP tokens are understood in the header authorization")
    token = token.lstrip(" ")
    if scheme.lower() == "bearer" and api_keys.is_meant(token):
        return api_keys.verify(store.api_keys, token, now)
    proof = bearer_tokens.verify(store, token, now)
    if (key_proofs.SIGNER in proof.keys) != (scheme.lower() == "dpop"):
        reason = "a token that is bound to a key for DPoP has the scheme DPoP, and no other token has"
        raise UnknownPrincipal("needs-possession", reason)
    return store.proofs.keep("authorization", header, proof)


def _joined(workload: Principal, proof: Proof) -> Principal:
    """Return the principal of a token that a known workload shows."""
    subject = proof.principal
    present = subject.actors[0] if subject.actors else subject.id
    if subject.kind == "service-account":
        account = spiffe_ids.parse(workload.id).service_account
        if not account:
            return dataclasses.replace(workload, evidence=subject.evidence)
        if account == subject.id:
            return dataclasses.replace(subject, id=workload.id, kind="workload")
    elif workload.id == present:
        return subject
    elif subject.kind == "api-key" or (proof.keys and not spiffe_ids.is_meant(present)):
        return subject if subject.actors else dataclasses.replace(subject, actors=(workload.id,))
    reason = (
        f"the token is not for {workload.id}, which shows it: neither its present actor nor, without one, its subject"
    )
    raise UnknownPrincipal("other-peer", reason)
