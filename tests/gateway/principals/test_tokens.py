"""Tokens: each kind gives its principal, and each rule of the standards refuses what breaks it, with its reason."""

import dataclasses

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from muster_gateway.policies import compiled_policies
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.principals import authentications, key_sets
from muster_gateway.principals.principals import ANONYMOUS, NO_CLAIMS, Credentials, Principal, UnknownPrincipal
from muster_gateway.principals.trust_stores import TrustStore
from tests.gateway.principals import authorities
from tests.gateway.principals.authorities import NOW, Issuer, Signer
from tests.gateway.principals.setups import (
    CLUSTER,
    HOME,
    PEOPLE,
    PLANNER,
    TRUST,
    Pods,
    bearer,
    principal,
    refusal,
    store,
)
from tests.gateway.principals.token_cases import ALIEN, REFUSED, SVID, USER, A, acting


def test_nothing_shown_is_nobody() -> None:
    assert principal(Credentials()) is ANONYMOUS


def test_a_workload_is_known_by_its_jwt_svid() -> None:
    seen = principal(bearer(HOME.signer.sign(HOME.svid())))
    assert seen == Principal(PLANNER, "workload", "jwt-svid", expires=NOW + 600)


def test_a_pod_is_known_by_its_service_account_token_until_it_ends() -> None:
    shown = bearer(CLUSTER.signer.sign(CLUSTER.account(pod="p1")))
    seen = principal(shown)
    assert (seen.id, seen.kind, seen.pod_uid) == ("system:serviceaccount:agents:planner", "service-account", "p1")
    assert refusal(shown, pods=Pods({"p1"})) == "pod-gone"


def test_a_remembered_token_ends_with_its_pod_too() -> None:
    known, pods, shown = store(), Pods(), bearer(CLUSTER.signer.sign(CLUSTER.account(pod="p1")))
    authentications.authenticate(known, shown, pods, NOW)
    pods.gone.add("p1")
    with pytest.raises(UnknownPrincipal, match="has ended"):
        authentications.authenticate(known, shown, pods, NOW)


def test_a_user_has_groups_and_scopes() -> None:
    claims = PEOPLE.user(aud="agents", groups=["research"], scope="infer tools", email="ada@example.org")
    seen = principal(bearer(PEOPLE.signer.sign(claims)))
    assert (seen.id, seen.kind) == ("https://login.example.org#ada", "user")
    assert seen.claims == {**NO_CLAIMS, "groups": ["research"], "scopes": ["infer", "tools"]}


def test_a_rule_about_groups_has_an_answer_for_those_who_have_none() -> None:
    rules = """[{name: research, when: '"research" in principal.claims.groups'}, {name: others, when: "true"}]"""
    head = "apiVersion: muster.dev/v1alpha1\nkind: GatewayPolicy\nmetadata: {name: a}\n"
    policy = compiled_policies.load("policy", f"{head}spec: {{rules: {rules}}}")
    user = bearer(PEOPLE.signer.sign(PEOPLE.user(groups=["research"])))
    others = (Credentials(peer=PLANNER), bearer(CLUSTER.signer.sign(CLUSTER.account())))
    names = [policy.verdict(principal(shown), GatewayRequest()).rule.name for shown in (user, *others)]
    assert names == ["research", "others", "others"]


@pytest.mark.parametrize(
    ("key", "algorithm"),
    [
        (rsa.generate_private_key(65537, 2048), "RS256"),
        (rsa.generate_private_key(65537, 2048), "PS512"),
        (ec.generate_private_key(ec.SECP384R1()), "ES384"),
        (ed25519.Ed25519PrivateKey.generate(), "EdDSA"),
    ],
    ids=["RS256", "PS512", "ES384", "EdDSA"],
)
def test_all_usual_algorithms_are_verified(key: object, algorithm: str) -> None:
    issuer = Issuer(PEOPLE.name, Signer(key, algorithm))
    known = TrustStore.load(TRUST, {"issuers": {issuer.name: issuer.state()}})
    shown = bearer(issuer.signer.sign(issuer.user()))
    assert authentications.authenticate(known, shown, Pods(), NOW).kind == "user"


def test_ed25519_has_two_names() -> None:
    """RFC 9864 has replaced the first one; SVIDs may use neither."""
    edwards = Signer(ed25519.Ed25519PrivateKey.generate(), "EdDSA")
    known = TrustStore.load(TRUST, {"issuers": {PEOPLE.name: Issuer(PEOPLE.name, edwards).state()}})
    for name in ("EdDSA", "Ed25519"):
        shown = bearer(edwards.sign(PEOPLE.user(), alg=name))
        assert authentications.authenticate(known, shown, Pods(), NOW).kind == "user"
        assert refusal(bearer(edwards.sign(HOME.svid(), alg=name))) == "bad-algorithm"


@pytest.mark.parametrize("case", REFUSED)
def test_a_token_that_breaks_a_rule_is_refused(case: str) -> None:
    reason, token = REFUSED[case]
    assert refusal(bearer(token())) == reason


def test_the_message_says_what_is_wrong_with_the_text() -> None:
    with pytest.raises(UnknownPrincipal, match=r"^the token can't be read: a name appears twice in an object$"):
        principal(bearer(PEOPLE.signer.sign('{"sub": "ada", "sub": "root"}')))


def test_clocks_may_be_a_minute_apart() -> None:
    assert refusal(bearer(PEOPLE.signer.sign(USER | {"exp": NOW - 59, "iat": NOW - 90, "nbf": NOW + 60}))) == ""


def test_a_remembered_token_is_refused_once_it_has_expired() -> None:
    known, shown = store(), bearer(PEOPLE.signer.sign(USER))
    assert authentications.authenticate(known, shown, Pods(), NOW + 659).kind == "user"
    with pytest.raises(UnknownPrincipal, match="has expired"):
        authentications.authenticate(known, shown, Pods(), NOW + 660)


def test_a_remembered_token_is_refused_once_its_keys_are_too_old() -> None:
    state = {"issuers": {PEOPLE.name: PEOPLE.state(until=NOW + 100)}}
    known, shown = TrustStore.load(TRUST, state), bearer(PEOPLE.signer.sign(USER))
    assert authentications.authenticate(known, shown, Pods(), NOW).kind == "user"
    with pytest.raises(UnknownPrincipal) as raised:
        authentications.authenticate(known, shown, Pods(), NOW + 101)
    assert raised.value.reason == "keys-away"


def test_a_token_names_its_key_unless_only_one_fits() -> None:
    keys = [PEOPLE.signer.published(), dataclasses.replace(ALIEN, key_id="second").published()]
    shown = bearer(PEOPLE.signer.sign(USER, kid=None))
    alone, beside = (
        TrustStore.load(TRUST, {"issuers": {PEOPLE.name: {"keys": keys[:count], "until": NOW}}}) for count in (1, 2)
    )
    assert authentications.authenticate(alone, shown, Pods(), NOW).kind == "user"
    with pytest.raises(UnknownPrincipal) as raised:
        authentications.authenticate(beside, shown, Pods(), NOW)
    assert raised.value.reason == "unknown-key"


def test_the_key_of_an_svid_that_names_none_is_one_of_its_trust_domain() -> None:
    first, second = HOME.signer, Signer(key_id="second")
    keys = [signer.published("jwt-svid") for signer in (first, second)]
    known = TrustStore.load(TRUST, {"trustDomains": {HOME.name: {"keys": keys, "until": NOW}}})
    for signer in (first, second):
        shown = bearer(signer.sign(SVID, kid=None))
        assert authentications.authenticate(known, shown, Pods(), NOW).id == PLANNER


@pytest.mark.parametrize("header", [{"jku": "https://login.example.org/keys"}, {"x5u": "a"}, {"x5c": ["AA"]}], ids=str)
def test_an_issuer_may_say_where_its_keys_are(header: dict[str, object]) -> None:
    """As Cloud Foundry's does with each token; the keys of the policy count all the same."""
    assert refusal(bearer(PEOPLE.signer.sign(USER, **header))) == ""


def test_more_than_one_space_may_follow_the_scheme() -> None:
    assert refusal(Credentials(authorization=f"bearer  {PEOPLE.signer.sign(USER)}")) == ""


def test_other_schemes_than_bearer_are_refused() -> None:
    assert refusal(Credentials(authorization="Basic YTpi")) == "bad-scheme"


def test_agents_that_act_for_a_user_are_named_the_present_one_first() -> None:
    seen = principal(bearer(PEOPLE.signer.sign(USER | {"act": acting(A, "helper")})))
    assert (seen.id, seen.actors) == ("https://login.example.org#ada", (A, "https://login.example.org#helper"))


def test_claims_that_the_gateway_verified_follow_the_same_rules() -> None:
    assert principal(Credentials(verified=SVID)).id == PLANNER
    assert refusal(Credentials(verified=SVID | {"aud": "x"})) == "wrong-audience"


def test_short_rsa_keys_verify_nothing() -> None:
    short = {"kty": "RSA", "kid": "first", "e": "AQAB", "n": authorities.encoded(b"\xff" * 128)}
    assert key_sets.KeySet.load([short], NOW, (None,)).keys == {}
