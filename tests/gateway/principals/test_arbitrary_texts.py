"""Whatever a client sends, the answer is a principal or a reason."""

import contextlib

import hypothesis
from hypothesis import strategies

from muster_gateway.principals import authentications
from muster_gateway.principals.principals import Credentials, UnknownPrincipal
from tests.gateway.principals import authorities
from tests.gateway.principals.authorities import NOW, Form
from tests.gateway.principals.setups import CLUSTER, GATEWAY, HOME, PEOPLE, PLANNER, Pods, store

KNOWN = store(admits_only_gateways=True)
CHAIN = HOME.chain(Form([PLANNER]))
RIGHT = [issuer.signer.sign(claims) for issuer, claims in ((PEOPLE, PEOPLE.user()), (CLUSTER, CLUSTER.account()))]
FORWARDED = f'By={GATEWAY};Hash=00;Subject="O=a";URI={PLANNER}'
VALUES = strategies.recursive(
    strategies.none()
    | strategies.booleans()
    | strategies.integers()
    | strategies.floats()
    | strategies.text(max_size=9)
    | strategies.sampled_from([PLANNER, "sub"]),
    lambda inner: (
        strategies.lists(inner, max_size=3)
        | strategies.dictionaries(strategies.sampled_from(["sub", "act", "uid"]), inner)
    ),
    max_leaves=6,
)
HEADERS = ["alg", "kid", "typ", "crit", "x5t"]
CLAIMS = ["iss", "sub", "aud", "exp", "nbf", "iat", "act", "cnf", "groups", "scope", "kubernetes.io"]


def check(**shown: object) -> None:
    with contextlib.suppress(UnknownPrincipal):
        assert authentications.authenticate(KNOWN, Credentials(**shown), Pods(), NOW).digest  # type: ignore[arg-type]


@strategies.composite
def damaged(draw: strategies.DrawFn, whole: strategies.SearchStrategy[str]) -> str:
    """Return a text in which one piece is replaced."""
    text = draw(whole)
    begin = draw(strategies.integers(0, len(text)))
    end = draw(strategies.integers(begin, min(len(text), begin + 9)))
    return text[:begin] + draw(strategies.text(max_size=9)) + text[end:]


@hypothesis.given(strategies.text(), strategies.text(), strategies.text(), strategies.text())
def test_any_text_gets_an_answer(peer: str, certificate: str, authorization: str, forwarded: str) -> None:
    check(peer=peer, certificate=certificate, authorization=authorization, forwarded=forwarded)
    check(peer=GATEWAY, forwarded=forwarded, authorization=f"Bearer {authorization}")


@hypothesis.given(
    damaged(strategies.sampled_from(RIGHT)), damaged(strategies.just(FORWARDED)), damaged(strategies.just(CHAIN))
)
def test_nearly_right_text_gets_an_answer(token: str, forwarded: str, chain: str) -> None:
    check(authorization=f"Bearer {token}")
    check(peer=GATEWAY, forwarded=forwarded)
    check(peer=PLANNER, certificate=chain)


@hypothesis.given(
    strategies.dictionaries(strategies.sampled_from(HEADERS), VALUES, max_size=2),
    strategies.dictionaries(strategies.sampled_from(CLAIMS), VALUES, max_size=3),
)
def test_any_claims_under_a_right_signature_get_an_answer(header: dict[str, object], claims: dict[str, object]) -> None:
    for signer, right in (
        (PEOPLE.signer, PEOPLE.user()),
        (CLUSTER.signer, CLUSTER.account()),
        (HOME.signer, HOME.svid()),
    ):
        headers = {"alg": "ES256", "kid": "first"} | header
        check(authorization="Bearer " + authorities.compact(headers, right | claims, signer.key, "ES256"))
        check(verified=right | claims)
