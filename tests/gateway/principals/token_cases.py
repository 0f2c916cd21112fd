"""Tokens that must be refused, each with its reason."""

import base64
import dataclasses
import json

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519

from tests.gateway.principals import authorities
from tests.gateway.principals.authorities import NOW, Signer
from tests.gateway.principals.setups import CLUSTER, HOME, OTHER, PEOPLE

USER, SVID, ACCOUNT = PEOPLE.user(), HOME.svid(), CLUSTER.account()
ALIEN = Signer()
PUBLIC = PEOPLE.signer.key.public_key().public_bytes(
    serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
)
A, B, C = (f"spiffe://example.org/{name}" for name in "abc")


def without(claims: dict[str, object], name: str) -> dict[str, object]:
    return {key: value for key, value in claims.items() if key != name}


def by_secret() -> str:
    """Return a token that is signed with the public key, taken for a shared secret."""
    return authorities.compact({"alg": "HS256", "kid": "first"}, USER, base64.b64encode(PUBLIC), "HS256")


def padded(token: str) -> str:
    header, claims, signature = token.split(".")
    return f"{header}{'=' * (-len(header) % 4)}.{claims}=.{signature}"


def with_other_last_bits(token: str) -> str:
    """Return the token with a signature whose text differs, but decodes to the same bytes in a decoder that forgives."""
    signs = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
    return token[:-1] + signs[signs.index(token[-1]) ^ 1]


def acting(*names: str) -> dict[str, object]:
    """Return the claim `act` of agents that act one for another, the present one first."""
    act: dict[str, object] = {}
    for name in reversed(names):
        act = {"sub": name} | ({"act": act} if act else {})
    return act


REFUSED = {
    "expired": ("expired", lambda: PEOPLE.signer.sign(USER | {"exp": NOW - 60})),
    "not valid yet": ("not-yet-valid", lambda: PEOPLE.signer.sign(USER | {"nbf": NOW + 61})),
    "issued in the future": ("not-yet-valid", lambda: PEOPLE.signer.sign(USER | {"iat": NOW + 61})),
    "without end": ("no-expiry", lambda: PEOPLE.signer.sign(without(USER, "exp"))),
    "end as text": ("bad-claim", lambda: PEOPLE.signer.sign(USER | {"exp": str(int(NOW) + 600)})),
    "end as true": ("bad-claim", lambda: PEOPLE.signer.sign(USER | {"exp": True})),
    "endless": ("bad-claim", lambda: PEOPLE.signer.sign(USER | {"exp": 1e300})),
    "wrong audience": ("wrong-audience", lambda: PEOPLE.signer.sign(USER | {"aud": ["muster"]})),
    "part of the audience": (
        "wrong-audience",
        lambda: PEOPLE.signer.sign(USER | {"aud": "muster-gateway.example.org"}),
    ),
    "no audience": ("no-audience", lambda: PEOPLE.signer.sign(without(USER, "aud"))),
    "empty audience": ("no-audience", lambda: PEOPLE.signer.sign(USER | {"aud": []})),
    "audience of another issuer": ("wrong-audience", lambda: CLUSTER.signer.sign(ACCOUNT | {"aud": "agents"})),
    "no signature": ("bad-algorithm", lambda: authorities.compact({"alg": "none"}, USER, None, "none") + "AA"),
    "public key as secret": ("bad-algorithm", by_secret),
    "other algorithm of the key": ("unknown-key", lambda: PEOPLE.signer.sign(USER, alg="RS256")),
    "unknown key": ("unknown-key", lambda: PEOPLE.signer.sign(USER, kid="second")),
    "no algorithm": ("malformed", lambda: PEOPLE.signer.sign(USER, alg=None)),
    "key ID is a number": ("malformed", lambda: PEOPLE.signer.sign(USER, kid=7)),
    "signed by somebody else": ("bad-signature", lambda: ALIEN.sign(USER)),
    "unknown issuer": ("unknown-issuer", lambda: ALIEN.sign(USER | {"iss": "https://login.example.org/"})),
    "account of another cluster": ("unknown-issuer", lambda: ALIEN.sign(ACCOUNT | {"iss": "https://other.svc"})),
    "account by an issuer of users": ("bad-signature", lambda: PEOPLE.signer.sign(ACCOUNT)),
    "own address of keys": ("bad-signature", lambda: ALIEN.sign(USER, jku="https://a.example/keys")),
    "own key": ("own-key", lambda: ALIEN.sign(USER, jwk=ALIEN.published())),
    "own certificate's address": ("bad-signature", lambda: ALIEN.sign(USER, x5u="https://a.example/chain")),
    "critical extension": ("not-understood", lambda: PEOPLE.signer.sign(USER, crit=["exp"])),
    "unencoded claims": ("not-understood", lambda: PEOPLE.signer.sign(USER, b64=False)),
    "token of another type": ("wrong-type", lambda: PEOPLE.signer.sign(USER, typ="logout+jwt")),
    "bound to a key": ("needs-possession", lambda: PEOPLE.signer.sign(USER | {"cnf": {"jkt": "x"}})),
    "encrypted": ("encrypted", lambda: PEOPLE.signer.sign(USER) + ".AA.AA"),
    "two parts": ("malformed", lambda: PEOPLE.signer.sign(USER).rpartition(".")[0]),
    "padded": ("malformed", lambda: padded(PEOPLE.signer.sign(USER))),
    "other last bits": ("malformed", lambda: with_other_last_bits(PEOPLE.signer.sign(USER))),
    "line break in base64": ("malformed", lambda: PEOPLE.signer.sign(USER).replace(".", ".\n", 1)),
    "base64 of the other alphabet": ("malformed", lambda: PEOPLE.signer.sign(USER).replace(".", ".+/", 1)),
    "two subjects": ("malformed", lambda: PEOPLE.signer.sign(json.dumps(USER)[:-1] + ', "sub": "root"}')),
    "not a number": ("malformed", lambda: PEOPLE.signer.sign(USER | {"exp": float("nan")})),
    "claims are a list": ("malformed", lambda: PEOPLE.signer.sign("[]")),
    "too large": ("too-large", lambda: PEOPLE.signer.sign(USER | {"groups": ["a" * 16_000]})),
    "line break in the subject": ("bad-claim", lambda: PEOPLE.signer.sign(USER | {"sub": "ada\nroot"})),
    "half a sign in the subject": ("bad-claim", lambda: PEOPLE.signer.sign(USER | {"sub": "\ud800"})),
    "no subject": ("bad-claim", lambda: PEOPLE.signer.sign(without(USER, "sub"))),
    "account that disagrees": (
        "bad-claim",
        lambda: CLUSTER.signer.sign(ACCOUNT | {"sub": "system:serviceaccount:a:b"}),
    ),
    "pod is a text": (
        "bad-claim",
        lambda: CLUSTER.signer.sign(ACCOUNT | {"kubernetes.io": ACCOUNT["kubernetes.io"] | {"pod": "p1"}}),
    ),
    "user of the cluster": ("bad-claim", lambda: CLUSTER.signer.sign(CLUSTER.user("system:admin"))),
    "too many actors": ("delegation-too-deep", lambda: PEOPLE.signer.sign(USER | {"act": acting(A, B, C)})),
    "repeated actor": ("repeated-actor", lambda: PEOPLE.signer.sign(USER | {"act": acting(A, A)})),
    "actor is a text": ("bad-claim", lambda: PEOPLE.signer.sign(USER | {"act": A})),
    "actor without a name": ("bad-claim", lambda: PEOPLE.signer.sign(USER | {"act": {}})),
    "actor with a wrong name": ("bad-spiffe-id", lambda: PEOPLE.signer.sign(USER | {"act": acting("SPIFFE://a/b")})),
    "SVID signed with EdDSA": (
        "bad-algorithm",
        lambda: Signer(ed25519.Ed25519PrivateKey.generate(), "EdDSA").sign(SVID),
    ),
    "SVID of a type for access alone": ("wrong-type", lambda: HOME.signer.sign(SVID, typ="at+jwt")),
    "SVID with another header": ("malformed", lambda: HOME.signer.sign(SVID, x5t="AA")),
    "SVID without key ID, signed by somebody else": ("bad-signature", lambda: ALIEN.sign(SVID, kid=None)),
    "SVID for somebody else": ("wrong-audience", lambda: HOME.signer.sign(SVID | {"aud": "agents"})),
    "SVID of an unknown trust domain": ("unknown-trust-domain", lambda: ALIEN.sign(SVID | {"sub": "spiffe://a/b"})),
    "SVID signed by an issuer": ("bad-signature", lambda: PEOPLE.signer.sign(SVID | {"iss": PEOPLE.name})),
    "SVID signed by another trust domain": (
        "unknown-key",
        lambda: dataclasses.replace(OTHER.signer, key_id="other").sign(SVID),
    ),
}
