"""Client certificates: verified by the gateway, forwarded by another, and beside a token."""

import dataclasses
import urllib.parse
from collections.abc import Callable

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID

from muster_gateway.principals import authentications
from muster_gateway.principals.principals import ANONYMOUS, Credentials, UnknownPrincipal
from muster_gateway.principals.trust_stores import TrustStore
from tests.gateway.principals.authorities import NOW, Form
from tests.gateway.principals.setups import (
    CLUSTER,
    GATEWAY,
    HOME,
    OTHER,
    PEOPLE,
    PLANNER,
    TRUST,
    Pods,
    bearer,
    principal,
    refusal,
    store,
)

WRITER = "spiffe://example.org/ns/agents/sa/writer"
ADA = "https://login.example.org#ada"
AS_PLANNER = Form([PLANNER])


def element(uri: str, chain: str = "", by: str = GATEWAY) -> str:
    """Return what Envoy writes of a client."""
    more = f';Chain="{urllib.parse.quote(chain)}"' if chain else ""
    return f'By={by};Hash={"0" * 64}{more};Subject="O=a, b;c";URI={uri}'


def through_gateway(header: str) -> Credentials:
    return Credentials(peer=GATEWAY, forwarded=header)


def test_the_verified_client_is_the_principal() -> None:
    seen = principal(Credentials(peer=PLANNER))
    assert (seen.id, seen.kind, seen.evidence) == (PLANNER, "workload", "x509-svid")


def test_a_forwarded_certificate_counts_only_from_a_trusted_gateway() -> None:
    assert principal(Credentials(peer=PLANNER, forwarded=element(WRITER))).id == PLANNER
    assert principal(Credentials(forwarded=element(WRITER))) is ANONYMOUS
    seen = principal(through_gateway(element(WRITER)))
    assert (seen.id, seen.evidence) == (WRITER, "forwarded-certificate")


def test_the_last_element_is_that_of_the_trusted_gateway() -> None:
    assert principal(through_gateway(f"{element(PLANNER)},{element(WRITER)}")).id == WRITER


def test_the_certificate_of_a_gateway_names_nobody_else() -> None:
    for uris, reason in (([GATEWAY], ""), ([GATEWAY, PLANNER], "bad-certificate"), ([PLANNER], "bad-certificate")):
        assert refusal(Credentials(GATEWAY, HOME.chain(Form(uris)), forwarded=element(WRITER))) == reason


def test_a_gateway_does_not_lend_its_identity_to_clients_without_one() -> None:
    assert principal(Credentials(peer=GATEWAY)) is ANONYMOUS


@pytest.mark.parametrize(
    "forged",
    [
        f'URI={PLANNER};Subject="x',
        f'URI={PLANNER};Subject="x\\',
        f'URI={PLANNER};Subject="x\\"',
        "nonsense",
    ],
)
@pytest.mark.parametrize("subject", ["O=a", '\\"', "", 'O=a\\"b'])
def test_a_quote_that_a_client_begins_does_not_swallow_the_gateways_element(forged: str, subject: str) -> None:
    header = f'{forged},By={GATEWAY};Subject="{subject}";URI='
    assert refusal(through_gateway(header)) == "malformed"


@pytest.mark.parametrize(
    ("reason", "header"),
    [
        ("bad-certificate", f"{element(PLANNER)};URI={WRITER}"),
        ("bad-certificate", f"By={GATEWAY};Hash=00"),
        ("bad-spiffe-id", f"By={GATEWAY};URI="),
        ("malformed", f"{element(PLANNER)},"),
        ("malformed", f"URI={PLANNER};Cert=a;Cert=b"),
        ("malformed", "URI=" + "a" * 70_000),
    ],
    ids=["two URIs", "no URI", "empty URI", "empty element", "two certificates", "too long"],
)
def test_a_forwarded_certificate_has_to_be_right(reason: str, header: str) -> None:
    assert refusal(through_gateway(header)) == reason


@pytest.mark.parametrize(
    "name",
    [
        "spiffe://example.org",
        "spiffe://example.org/",
        "spiffe://Example.org/a",
        "SPIFFE://example.org/a",
        "spiffe://example.org:443/a",
        "spiffe://user@example.org/a",
        "spiffe:///a",
        "spiffe://example.org/a/",
        "spiffe://example.org//a",
        "spiffe://example.org/a/../b",
        "spiffe://example.org/./a",
        "spiffe://example.org/%61",
        "spiffe://example.org/a?b",
        "spiffe://example.org/a#b",
        "spiffe://example.org/a\n",
        "spiffe://example.org/ä",
        "spiffe://example.org/" + "a" * 2048,
        "https://example.org/a",
    ],
)
def test_what_is_no_spiffe_id_of_a_workload_is_refused(name: str) -> None:
    assert refusal(Credentials(peer=name)) == "bad-spiffe-id"


def test_a_peer_of_an_unknown_trust_domain_is_refused() -> None:
    assert refusal(Credentials(peer="spiffe://example.com/a")) == "unknown-trust-domain"


def shown(form: Form, name: str = PLANNER) -> Credentials:
    return Credentials(peer=name, certificate=urllib.parse.quote(HOME.chain(form)))


def test_a_certificate_that_the_gateway_passes_on_gives_the_end_of_the_identity() -> None:
    assert principal(shown(AS_PLANNER)).expires == NOW + 3600


@pytest.mark.parametrize(
    ("reason", "form"),
    [
        ("bad-certificate", Form([PLANNER, WRITER])),
        ("bad-certificate", Form([])),
        ("bad-certificate", Form([WRITER])),
        ("bad-certificate", Form([PLANNER], authority=True)),
        ("bad-certificate", Form([PLANNER], usages=["key_encipherment"])),
        ("bad-certificate", Form([PLANNER], usages=["digital_signature", "key_cert_sign"])),
        ("bad-certificate", Form([PLANNER], usages=["digital_signature", "crl_sign"])),
        ("bad-certificate", Form([PLANNER], critical_usage=False)),
        ("bad-certificate", Form([PLANNER], purposes=[ExtendedKeyUsageOID.CLIENT_AUTH])),
        ("bad-spiffe-id", Form(["spiffe://example.org"])),
        ("expired", Form([PLANNER], begins=NOW - 7200, ends=NOW - 61)),
        ("not-yet-valid", Form([PLANNER], begins=NOW + 61)),
    ],
    ids=[
        "two URIs",
        "no URI",
        "another URI than the gateway says",
        "authority",
        "key not for signatures",
        "key signs certificates",
        "key signs revocations",
        "usage not critical",
        "only for clients",
        "root path",
        "expired",
        "not valid yet",
    ],
)
def test_a_certificate_that_is_no_svid_is_refused(reason: str, form: Form) -> None:
    assert refusal(shown(form)) == reason


def test_a_chain_is_verified_by_the_bundle_of_its_own_trust_domain() -> None:
    assert principal(through_gateway(element(PLANNER, HOME.chain(AS_PLANNER)))).expires == NOW + 3600
    assert refusal(through_gateway(element(PLANNER, OTHER.chain(AS_PLANNER)))) == "unknown-authority"


@pytest.mark.parametrize(
    "signer",
    [Form([WRITER]), Form([WRITER], authority=True), Form([WRITER], usages=["key_cert_sign"])],
    ids=["workload", "authority whose key may not sign", "workload whose key may sign"],
)
def test_a_workload_signs_for_nobody(signer: Form) -> None:
    key, above = HOME.workload(signer)
    forged = HOME.certificate(AS_PLANNER, ec.generate_private_key(ec.SECP256R1()), "planner", (key, "workload"))
    chain = "".join(part.public_bytes(serialization.Encoding.PEM).decode() for part in (forged, *above))
    assert refusal(through_gateway(element(PLANNER, chain))) == "unknown-authority"


@pytest.mark.parametrize("credentials", [through_gateway, lambda text: Credentials(forwarded=text, is_described=True)])
def test_a_name_with_a_comma_is_not_taken_for_two_clients(credentials: Callable[[str], Credentials]) -> None:
    """Envoy writes the one URI of this certificate without quotes."""
    uri = f"spiffe://other.example/a,URI={PLANNER}"
    shown = f'Hash={"0" * 64};Cert="{urllib.parse.quote(OTHER.chain(Form([uri])))}";URI={uri}'
    assert refusal(credentials(shown)) == "bad-certificate"


def test_a_trust_domain_without_certificates_proves_no_chain() -> None:
    state = {"trustDomains": {HOME.name: {"keys": [HOME.signer.published("jwt-svid")], "until": NOW}}}
    with pytest.raises(UnknownPrincipal, match="no certificates in its bundle"):
        shown = through_gateway(element(PLANNER, HOME.chain(AS_PLANNER)))
        authentications.authenticate(TrustStore.load(TRUST, state, admits_only_gateways=True), shown, Pods(), NOW)


def test_clocks_may_be_a_minute_apart_for_chains_too() -> None:
    for form in (dataclasses.replace(AS_PLANNER, ends=NOW - 59), dataclasses.replace(AS_PLANNER, begins=NOW + 60)):
        assert principal(through_gateway(element(PLANNER, HOME.chain(form)))).id == PLANNER


def test_a_remembered_certificate_is_refused_once_it_has_expired() -> None:
    known, credentials = store(admits_only_gateways=True), shown(dataclasses.replace(AS_PLANNER, ends=NOW + 10))
    authentications.authenticate(known, credentials, Pods(), NOW)
    with pytest.raises(UnknownPrincipal, match="expired"):
        authentications.authenticate(known, credentials, Pods(), NOW + 71)


@pytest.mark.parametrize(
    "shown", [Credentials(peer=PLANNER), through_gateway(element(PLANNER))], ids=["peer", "forwarded"]
)
def test_what_was_remembered_of_a_certificate_proves_nothing_as_another_credential(shown: Credentials) -> None:
    known = store(admits_only_gateways=True)
    authentications.authenticate(known, shown, Pods(), NOW)
    for text in (f"{shown.peer}\n", shown.forwarded):
        for forged in (Credentials(authorization=text), through_gateway(text)):
            if text and forged != shown:
                with pytest.raises(UnknownPrincipal):
                    authentications.authenticate(known, forged, Pods(), NOW)


def test_an_agent_acts_for_a_user_if_the_token_names_it_as_the_present_actor() -> None:
    token = PEOPLE.signer.sign(PEOPLE.user(act={"sub": PLANNER, "act": {"sub": WRITER}}))
    seen = principal(bearer(token, peer=PLANNER))
    assert (seen.id, seen.actors) == (ADA, (PLANNER, WRITER))
    assert refusal(bearer(token, peer=WRITER)) == "other-peer"


def test_a_workload_can_not_show_the_token_of_somebody_else() -> None:
    assert refusal(bearer(PEOPLE.signer.sign(PEOPLE.user()), peer=PLANNER)) == "other-peer"
    assert refusal(bearer(HOME.signer.sign(HOME.svid()), peer=WRITER)) == "other-peer"
    assert refusal(bearer(CLUSTER.signer.sign(CLUSTER.account()), peer=WRITER)) == "other-peer"


def test_certificate_and_service_account_token_of_one_pod_agree() -> None:
    token = CLUSTER.signer.sign(CLUSTER.account(pod="p1"))
    seen = principal(bearer(token, peer=PLANNER))
    assert (seen.id, seen.kind, seen.pod_uid) == (PLANNER, "workload", "p1")
    seen = principal(bearer(token, peer="spiffe://example.org/planner"))
    assert (seen.id, seen.pod_uid) == ("spiffe://example.org/planner", "")


def test_a_right_certificate_does_not_make_good_for_a_wrong_token() -> None:
    assert refusal(bearer("non.sense", peer=PLANNER)) == "malformed"
