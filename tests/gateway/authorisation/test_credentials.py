"""Each credential gets the same answer over gRPC and over HTTP: the right principal, or a refusal with its reason."""

import json
import types
import urllib.parse
from collections.abc import Mapping

import pytest

from muster_gateway.authorisation import decisions, envoy_checks, headers, http_checks
from muster_gateway.endpoints.envoy_configs import KEY_HEADER, VERIFIED
from muster_gateway.principals import authentications
from muster_gateway.principals.principals import Credentials, UnknownPrincipal
from muster_gateway.protocols.authz import authz_pb2
from tests.gateway.authorisation import http_clients, setups
from tests.gateway.principals import dpop_proofs, token_cases
from tests.gateway.principals import setups as people
from tests.gateway.principals.authorities import NOW, Form

PLANNER, GATEWAY = people.PLANNER, people.GATEWAY
WRITER = "spiffe://example.org/ns/agents/sa/writer"
POLICY = """
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {name: agents}
spec:
  rules: [{name: known, when: 'principal.id != ""'}]
"""


def described(form: Form, by: str = GATEWAY) -> str:
    """Return what Envoy writes of a client into x-forwarded-client-cert."""
    uris = "".join(f";URI={uri}" for uri in form.uris)
    return f'By={by};Hash=00;Cert="{urllib.parse.quote(people.HOME.chain(form))}"{uris}'


async def check(decider, request: authz_pb2.CheckRequest, key: str) -> tuple[int, Mapping[str, str]]:
    call = types.SimpleNamespace(invocation_metadata=lambda: [(KEY_HEADER, key)] if key else [])
    answer = await envoy_checks.Authorization(decider).Check(request, call)
    if answer.HasField("denied_response"):
        return answer.denied_response.status.code, json.loads(answer.denied_response.body)
    return 200, {option.header.key: option.header.value for option in answer.ok_response.headers}


async def over_grpc(
    decider, token: str, form: Form | None = None, header: str = "", proof: str = "", *, key: str = people.GATEWAY_KEY
) -> tuple[int, Mapping[str, str]]:
    request = authz_pb2.CheckRequest()
    http = request.attributes.request.http
    http.method, http.host, http.path = "POST", "models.example.org", "/v1/chat"
    http.headers.update({name: value for name, value in (("authorization", token), ("dpop", proof)) if value})
    if header:
        http.headers["x-forwarded-client-cert"] = header
    if form is not None:
        request.attributes.source.principal = next(iter(form.uris), "")
        request.attributes.source.certificate = urllib.parse.quote(people.HOME.chain(form))
    return await check(decider, request, key)


async def over_http(
    decider, token: str, header: str = "", proof: str = "", key: str = people.GATEWAY_KEY
) -> tuple[int, Mapping[str, str]]:
    sent = {"host": "models.example.org", "authorization": token, "x-forwarded-client-cert": header, "dpop": proof}
    sent[KEY_HEADER] = key
    headers = [(name.encode(), value.encode("latin-1")) for name, value in sent.items() if value]
    path = "/authorise-mtls/-/-/v1/chat"
    scope = {"type": "http", "method": "POST", "path": path, "raw_path": path.encode(), "headers": headers}
    answers = []

    async def send(message) -> None:
        answers.append(message)

    async def receive():
        return {"type": "http.request"}

    await http_checks.HttpChecks(decider)(scope, receive, send)
    start, body = answers
    if start["status"] != 200:
        return start["status"], json.loads(body["body"])
    return 200, {name.decode(): value.decode() for name, value in start["headers"]}


@pytest.fixture
def decider(tmp_path):
    made, store = setups.decider(tmp_path, POLICY), people.store()
    made.knowledge.authenticate = lambda shown, now: authentications.authenticate(store, shown, people.Pods(), NOW)
    return made


async def answers(decider, token: str = "", form: Form | None = None, before: str = "") -> tuple[int, str]:
    """Return the status, and the principal or the reason, which both forms have to agree about."""
    own = ",".join(filter(None, [before, described(form) if form is not None else ""]))
    grpc, http = await over_grpc(decider, token, form, own), await over_http(decider, token, own)
    known = [(status, said.get("x-muster-principal") or said["message"]) for status, said in (grpc, http)]
    assert known[0] == known[1]
    return known[0]


def test_only_a_wrong_token_is_called_invalid() -> None:
    """Its scheme has the error; a client whose certificate is wrong gets no better token."""
    store, pods = people.store(admits_only_gateways=True), people.Pods()
    bound = dpop_proofs.token(cnf={"jkt": dpop_proofs.thumbprint(dpop_proofs.CLIENT)})
    elsewhere = dpop_proofs.proof(bound, htu="https://elsewhere.example.org/")
    for shown, errors in (
        (Credentials(authorization="Bearer x"), ("invalid_token", "")),
        (Credentials(authorization=f"DPoP {bound}"), ("", "invalid_token")),
        (Credentials(authorization=f"DPoP {bound}", proof=elsewhere), ("", "invalid_dpop_proof")),
        (Credentials(authorization="Basic YTpi"), ("", "")),
        (Credentials(peer="spiffe://elsewhere.org/a", authorization="Bearer x"), ("", "")),
    ):
        with pytest.raises(UnknownPrincipal) as raised:
            authentications.authenticate(store, shown, pods, NOW)
        said = headers.challenges(shown.authorization, raised.value.token_error)
        bearer_part, _, dpop_part = said.partition(", DPoP")
        assert [part.partition('error="')[2].strip('"') for part in (bearer_part, dpop_part)] == list(errors), said


def bearer(claims, signer) -> str:
    return f"Bearer {signer.sign(claims)}"


async def test_who_is_right_is_known(decider) -> None:
    account = bearer(people.CLUSTER.account(pod="p1"), people.CLUSTER.signer)
    for token, form, name in (
        (bearer(people.HOME.svid(), people.HOME.signer), None, PLANNER),
        (account, None, "system:serviceaccount:agents:planner"),
        (bearer(people.PEOPLE.user(), people.PEOPLE.signer), None, "https://login.example.org#ada"),
        ("", Form([PLANNER]), PLANNER),
        (account, Form([PLANNER]), PLANNER),
    ):
        assert await answers(decider, token, form) == (200, name)


@pytest.mark.parametrize("case", token_cases.REFUSED)
async def test_a_wrong_token_is_refused(decider, case) -> None:
    status, reason = await answers(decider, f"Bearer {token_cases.REFUSED[case][1]()}")
    assert status == 401 and reason


@pytest.mark.parametrize(
    ("form", "reason"),
    [
        (Form([PLANNER, WRITER]), "names 2 URIs"),
        (Form([PLANNER], begins=NOW - 7200, ends=NOW - 61), "has expired"),
        (Form([PLANNER], begins=NOW + 61), "not valid yet"),
        (Form([PLANNER], authority=True), "belongs to a CA"),
        (Form(["spiffe://elsewhere.org/a"]), "does not trust this SPIFFE trust domain"),
    ],
    ids=["two URIs", "expired", "not valid yet", "authority", "unknown trust domain"],
)
async def test_a_wrong_certificate_is_refused(decider, form, reason) -> None:
    status, message = await answers(decider, form=form)
    assert status == 401 and reason in message


async def test_a_token_that_somebody_else_shows_again_is_refused(decider) -> None:
    status, reason = await answers(decider, bearer(people.HOME.svid(), people.HOME.signer), Form([WRITER]))
    assert status == 401 and "token is not for" in reason


async def test_a_replayed_request_is_refused_with_its_reason(decider) -> None:
    """A token that counts once, and one whose holder signs each request."""
    store, pods = dpop_proofs.trusting("once"), people.Pods()
    decider.knowledge.authenticate = lambda shown, now: authentications.authenticate(store, shown, pods, NOW)
    bound = dpop_proofs.token(cnf={"jkt": dpop_proofs.thumbprint(dpop_proofs.CLIENT)})
    for number, ask in enumerate((over_grpc, over_http)):
        once = f"Bearer {dpop_proofs.token(jti=str(number))}"
        proof = dpop_proofs.proof(bound, jti=str(number))
        for shown in ({"token": once}, {"token": f"DPoP {bound}", "proof": proof}):
            first, second = [await ask(decider, **shown) for _ in range(2)]
            assert first[0] == 200 and "dpop" not in first[1]
            assert (second[0], second[1]["message"]) == (
                401,
                "the token or its proof is single-use, and was used already",
            )


async def test_the_client_of_another_gateway_is_known_and_a_forged_one_is_not(decider) -> None:
    assert await answers(decider, form=Form([GATEWAY]), before=described(Form([WRITER]))) == (200, WRITER)
    assert await answers(decider, form=Form([PLANNER]), before=described(Form([WRITER]))) == (200, PLANNER)
    assert (await answers(decider, form=Form([GATEWAY])))[0] == 401


async def test_without_verified_certificates_a_description_counts_for_nothing(decider) -> None:
    """Many gateways pass on what clients write."""
    async with http_clients.client(decider) as web:
        sent = {"x-forwarded-client-cert": described(Form([PLANNER])), KEY_HEADER: people.GATEWAY_KEY}
        answer = await web.get("/authorise/-/-/", headers=sent)
        assert answer.status == 401
        answer = await web.get("/authorise-mtls/-/-/", headers=sent)
        assert answer.headers["x-muster-principal"] == PLANNER


@pytest.mark.parametrize("key", ["", "-", "sk-muster-guess", people.CLIENT_KEY, people.EXPIRED_KEY])
async def test_only_a_gateway_may_pass_on_a_certificate_or_verified_claims(decider, key) -> None:
    """The gateway asks first, so that a cached proof could answer the other caller."""
    form, claims = Form([PLANNER]), authz_pb2.CheckRequest()
    header = described(form)
    claims.attributes.metadata_context.filter_metadata[VERIFIED].update(people.HOME.svid())
    for ask in (
        lambda key: over_grpc(decider, "", form, key=key),
        lambda key: over_grpc(decider, "", Form([GATEWAY]), header, key=key),
        lambda key: over_http(decider, "", header, key=key),
        lambda key: check(decider, claims, key),
    ):
        status, said = await ask(people.GATEWAY_KEY)
        assert (status, said["x-muster-principal"]) == (200, PLANNER)
        status, said = await ask(key)
        assert status == 503 and "MUSTER_GATEWAY_KEY" in said["message"] and "spec.trust.gateways" in said["message"]
        assert decider.journal.kept[-1]["principal"]["id"] == ""
    assert "sk-muster" not in str(decider.journal.kept)


async def test_a_token_that_muster_verifies_itself_needs_no_key_of_the_gateway(decider) -> None:
    token = f"Bearer {people.HOME.signer.sign(people.HOME.svid())}"
    assert (await over_grpc(decider, token, key=""))[0] == (await over_http(decider, token, key=""))[0] == 200


def test_a_gateway_with_a_client_certificate_needs_no_key() -> None:
    store = people.store(admits_only_gateways=True)
    assert authentications.authenticate(store, Credentials(peer=PLANNER), people.Pods(), NOW).id == PLANNER


def test_a_certificate_with_the_name_of_a_key_is_no_gateway() -> None:
    shown = Credentials(peer="api-key:envoy", forwarded=described(Form([PLANNER])))
    assert people.refusal(shown) == "bad-spiffe-id"


@pytest.mark.parametrize("name", ["x-api-key", "api-key", "x-goog-api-key"])
def test_a_key_in_another_header_counts_and_never_reaches_the_server(name) -> None:
    for key in ("sk-muster-a", "eyJa.b.c"):
        assert headers.authorization({name: key}) == f"Bearer {key}"
    assert headers.authorization({name: "a", "authorization": "Bearer b"}) == "Bearer b"
    assert headers.authorization({name: "not needed"}) == ""
    assert list(headers.removed([name, "accept"], decisions.Decision("d", "allowed"), ())) == [name]
