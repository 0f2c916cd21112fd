"""A token that somebody has copied: what it is worth by the policy's settings, and by what the issuer has bound it to."""

import multiprocessing
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives import serialization

from muster_gateway.principals import authentications
from muster_gateway.principals.possession import key_proofs, used_tokens
from muster_gateway.principals.principals import Credentials, UnknownPrincipal
from muster_gateway.principals.trust_stores import TrustStore
from tests.gateway.principals import setups
from tests.gateway.principals.authorities import NOW, Form, Signer
from tests.gateway.principals.dpop_proofs import CLIENT, proof, public, thumbprint, token, trusting
from tests.gateway.principals.setups import HOME, PEOPLE, PLANNER, Pods

TARGET = ("POST", "models.example.org", "/v1/chat")

ADA = "https://login.example.org#ada"


def answer(shown: Credentials, pods: Pods | None = None, known: TrustStore | None = None, now: float = NOW) -> str:
    """Return who is recognised, or the reason why nobody is."""
    try:
        return authentications.authenticate(
            known or setups.store(admits_only_gateways=True), shown, pods or Pods(), now
        ).id
    except UnknownPrincipal as error:
        return error.reason


def test_a_token_counts_as_often_as_the_policy_says() -> None:
    shown = Credentials(authorization=f"Bearer {token()}")
    for setting, answers in (
        ("always", [ADA, ADA]),
        ("once", [ADA, "replayed"]),
        ("never", ["needs-possession"] * 2),
    ):
        known, pods = trusting(setting), Pods()
        assert [answer(shown, pods, known) for _ in range(2)] == answers, setting
    unnamed = Credentials(authorization=f"Bearer {PEOPLE.signer.sign(PEOPLE.user())}")
    assert answer(unnamed, known=trusting("once")) == "bad-claim"


@pytest.mark.parametrize("setting", ["once", "never"])
def test_beside_the_certificate_of_its_workload_a_token_counts_always(setting: str) -> None:
    known, pods = trusting(setting), Pods()
    shown = Credentials(PLANNER, authorization=f"Bearer {HOME.signer.sign(HOME.svid())}")
    assert [answer(shown, pods, known) for _ in range(2)] == [PLANNER] * 2


def test_a_token_that_is_bound_to_a_certificate_counts_only_beside_it() -> None:
    """As identity providers issue them to clients that log in by a certificate (RFC 8705)."""
    own, other = (HOME.chain(Form([PLANNER])) for _ in range(2))
    leaf = setups.certificate(own).public_bytes(serialization.Encoding.DER)
    shown = f"Bearer {token(cnf={'x5t#S256': key_proofs.digest(leaf)})}"
    seen = setups.principal(Credentials(PLANNER, own, shown))
    assert (seen.id, seen.actors) == (ADA, (PLANNER,))
    assert answer(Credentials(PLANNER, other, shown)) == "needs-possession"
    assert answer(Credentials(PLANNER, "", shown)) == "needs-possession"
    assert answer(Credentials(authorization=shown)) == "needs-possession"


def test_a_bound_token_of_another_workload_is_still_refused() -> None:
    own = HOME.chain(Form([PLANNER]))
    bound = {"x5t#S256": key_proofs.digest(setups.certificate(own).public_bytes(serialization.Encoding.DER))}
    shown = token(cnf=bound, act={"sub": "spiffe://example.org/ns/agents/sa/writer"})
    assert answer(Credentials(PLANNER, own, f"Bearer {shown}")) == "other-peer"


def test_a_token_that_is_bound_to_a_key_needs_a_new_proof_each_time() -> None:
    access, pods = token(cnf={"jkt": thumbprint(CLIENT)}), Pods()

    def shown(**claims: Any) -> Credentials:
        return Credentials(authorization=f"DPoP {access}", proof=proof(access, **claims), target=TARGET)

    assert [answer(shown(), pods) for _ in range(2)] == [ADA, "replayed"]
    assert answer(shown(jti="p2"), pods) == ADA
    assert answer(Credentials(authorization=f"Bearer {access}")) == "needs-possession"
    assert answer(Credentials(authorization=f"DPoP {access}", target=TARGET)) == "needs-possession"
    assert answer(Credentials(authorization=f"DPoP {token()}", target=TARGET)) == "needs-possession"


@pytest.mark.parametrize(
    "changed",
    [
        {"htm": "GET"},
        {"htu": "https://models.example.org/v1/admin"},
        {"htu": "https://other.example.org/v1/chat"},
        {"htu": "https://[/v1/chat"},
        {"iat": NOW - 60},
        {"iat": NOW + 60},
        {"iat": True},
        {"ath": "another token's"},
        {"signer": Signer()},
        {"header": {"typ": "JWT"}},
        {"header": {"jwk": public(Signer())}},
        {"header": {"jwk": public(CLIENT) | {"d": "AA"}}},
        {"header": {"jwk": {"kty": "oct", "k": "AA"}}},
        {"header": {"jwk": None}},
    ],
)
def test_a_wrong_proof_is_refused(changed: dict[str, Any]) -> None:
    access = token(cnf={"jkt": thumbprint(CLIENT)})
    shown = Credentials(authorization=f"DPoP {access}", proof=proof(access, **changed), target=TARGET)
    assert answer(shown) == "bad-proof"


def test_a_proof_may_write_its_address_in_another_way() -> None:
    access = token(cnf={"jkt": thumbprint(CLIENT)})
    for address in ("HTTPS://Models.Example.org:443/v1/ch%61t", "http://models.example.org/v1/chat"):
        shown = Credentials(authorization=f"DPoP {access}", proof=proof(access, htu=address), target=TARGET)
        assert answer(shown) == ADA


def test_the_example_of_the_standard() -> None:
    """RFC 9449, figures 13 and 14, and the key of figure 9."""
    parts = (
        "eyJ0eXAiOiJkcG9wK2p3dCIsImFsZyI6IkVTMjU2IiwiandrIjp7Imt0eSI6IkVDIiwieCI6Imw4dEZyaHgtMzR0VjNoUklDUkRZOXpDa0Rs"
        "cEJoRjQyVVFVZldWQVdCRnMiLCJ5IjoiOVZFNGpmX09rX282NHpiVFRsY3VOSmFqSG10NnY5VERWclUwQ2R2R1JEQSIsImNydiI6IlAtMjU2"
        "In19",
        "eyJqdGkiOiJlMWozVl9iS2ljOC1MQUVCIiwiaHRtIjoiR0VUIiwiaHR1IjoiaHR0cHM6Ly9yZXNvdXJjZS5leGFtcGxlLm9yZy9wcm90ZWN0"
        "ZWRyZXNvdXJjZSIsImlhdCI6MTU2MjI2MjYxOCwiYXRoIjoiZlVIeU8ycjJaM0RaNTNFc05yV0JiMHhXWG9hTnk1OUlpS0NBcWtzbVFFbyJ9",
        "2oW9RP35yRqzhrtNP86L-Ey71EOptxRimPPToA1plemAgR6pxHF8y6-yqyVnmcw6Fy1dqd-jfxSYoMxhAJpLjA",
    )
    shown = Credentials(
        authorization="DPoP Kz~8mXK1EalYznwH-LC-1fBAo.4Ljp~zsPE_NeO.gxU",
        proof=".".join(parts),
        target=("GET", "resource.example.org", "/protectedresource"),
    )
    key = "0ZcOCORZNYy-DWpqq30jZyJGHTN0d2HglBV3uiguA4I"
    name, until = key_proofs.check_proof({"jkt": key}, shown, 1562262618.0)
    assert (name, until) == (f"{key} e1j3V_bKic8-LAEB", 1562262678.0)


def test_a_token_that_is_bound_in_an_unknown_way_is_refused() -> None:
    for keys in ({"kid": "a"}, {"jkt": "a", "kid": "a"}, {}, "a"):
        assert answer(Credentials(authorization=f"Bearer {token(cnf=keys)}")) == "needs-possession"


def test_a_known_way_to_bind_a_token_counts_beside_unknown_ones() -> None:
    access = token(cnf={"jkt": thumbprint(CLIENT), "kid": "a"})
    shown = Credentials(authorization=f"DPoP {access}", proof=proof(access), target=TARGET)
    assert answer(shown) == ADA
    assert answer(Credentials(authorization=f"Bearer {access}")) == "needs-possession"


def _uses(path: Path) -> int:
    """Return how many of the tokens are new."""
    table, first = used_tokens.UsedTokens(path), 0
    for number in range(300):
        try:
            table.take(f"token {number}", NOW + 60, NOW)
        except UnknownPrincipal:
            continue
        first += 1
    table.close()
    return first


def test_workers_share_what_is_used_up(tmp_path: Path) -> None:
    with multiprocessing.get_context("spawn").Pool(2) as pool:
        assert sum(pool.map(_uses, [tmp_path / "used"] * 4, chunksize=1)) == 300


def test_a_used_token_is_forgotten_when_it_has_expired_and_not_before(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(used_tokens, "PROBES", 4)
    monkeypatch.setattr(used_tokens, "SLOTS", 4)
    table = used_tokens.UsedTokens(tmp_path / "used")
    for number in range(4):
        table.take(f"token {number}", NOW + number + 1, NOW)
    with pytest.raises(UnknownPrincipal, match="too many"):
        table.take("another", NOW + 9, NOW)
    table.take("another", NOW + 9, NOW + 1)
    for number in range(1, 4):
        with pytest.raises(UnknownPrincipal, match="used already"):
            table.take(f"token {number}", NOW + 9, NOW + 1)
    table.close()
