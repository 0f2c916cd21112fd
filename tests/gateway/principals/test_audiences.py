"""A token for one server opens no other, and one for the gateway opens all."""

import pytest

from muster_gateway.principals import authentications
from muster_gateway.principals.principals import Credentials, UnknownPrincipal
from muster_gateway.principals.trust_stores import TrustStore
from tests.gateway.principals import setups
from tests.gateway.principals.authorities import NOW

WIKI = {"ai.test/wiki/mcp", "AI.test:443/wiki/mcp/", "ai.test/%77iki/mcp/a"}
HOST = WIKI | {f"ai.test/{path}" for path in ("mcp", "mcp2", "mcp/pay", "mcp/PAY", "mcp/pay;a", "v1/models", "")}
ALL = HOST | {"other.test/mcp", "ai.test:8443/mcp"}
OPENS = {
    "https://ai.test/wiki/mcp": WIKI,
    "https://ai.test/mcp/": {"ai.test/mcp"},
    "https://ai.test/mcp/pay": {"ai.test/mcp/pay"},
    "https://ai.test": HOST,
    "https://other.test/": {"other.test/mcp"},
    **dict.fromkeys(("muster-gateway", "api://1234", "https://ids.test/gateway", setups.CLUSTER.name), ALL),
}


def opened(shown: dict, accepted=OPENS) -> set[str]:
    """Try all addresses with one store, which caches the token's proof."""
    update = {"audiences": list(accepted), "gateway_audiences": ["https://ids.test/gateway"]}
    update["issuers"] = [each.model_copy(update={"audiences": []}) for each in setups.TRUST.issuers]
    store, found = (
        TrustStore.load(setups.TRUST.model_copy(update=update), setups.STATE, admits_only_gateways=True),
        set(),
    )
    for address in sorted(ALL):
        host, _, path = address.partition("/")
        try:
            authentications.authenticate(
                store, Credentials(**shown, target=("POST", host, f"/{path}")), setups.Pods(), NOW
            )
            found.add(address)
        except UnknownPrincipal as error:
            assert (error.reason, error.token_error) == ("wrong-audience", "invalid_token")  # noqa: PT017
    return found


@pytest.mark.parametrize("audience", OPENS)
def test_every_kind_of_token_opens_what_its_audience_names(audience) -> None:
    people, cluster, home = setups.PEOPLE, setups.CLUSTER, setups.HOME
    for issuer, made in ((people, people.user), (cluster, cluster.account), (home, home.svid)):
        claims = made(aud=[audience, "not-in-the-policy"])
        assert opened({"authorization": f"Bearer {issuer.signer.sign(claims)}"}) == OPENS[audience]
        assert opened({"verified": claims}) == OPENS[audience]


def test_the_only_audience_names_the_gateway_unless_it_has_a_path() -> None:
    for audience, expected in (("https://ai.test", ALL), ("https://ai.test/wiki/mcp", WIKI)):
        assert opened({"verified": setups.PEOPLE.user(aud=audience)}, [audience]) == expected
