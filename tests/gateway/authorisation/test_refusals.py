"""API keys, tenants by group, and refusals that the caller's client library can read."""

import json

import pytest

from muster_gateway import cli
from muster_gateway.principals import api_keys, authentications, trust_stores
from tests.gateway.authorisation import checks, setups
from tests.gateway.authorisation.checks import Sent, call
from tests.gateway.principals import setups as people

LOGIN = people.PEOPLE.name
KEY, OLD = api_keys.new(), api_keys.new()
POLICY = f"""
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {{name: agents}}
spec:
  trust:
    issuers:
    - {{issuer: "{LOGIN}", kind: User, keys: {{file: keys}}, claims: {{email: email, roles: realm_access.roles}}}}
    apiKeys:
    - {{name: ci, sha256: "{api_keys.digest(KEY)}", groups: [Admins]}}
    - {{name: ci, sha256: "{api_keys.digest(OLD)}", expires: 2020-01-01}}
  tenants:
  - {{name: staff, groups: [Admins], issuer: "{LOGIN}"}}
  - {{name: partners, claims: {{email: ada@partner.example, roles: buyer}}}}
  - {{name: builds, principals: ["api-key:ci"]}}
  rules:
  - {{name: health, when: request.path == "/health"}}
  - {{name: members, when: principal.tenant != ""}}
"""


@pytest.fixture
def decider(tmp_path):
    made = setups.decider(tmp_path, POLICY)
    store = trust_stores.TrustStore.load(made.knowledge.policy.document.spec.trust, people.STATE)
    made.knowledge.authenticate = lambda shown, now: authentications.authenticate(store, shown, people.Pods(), now)
    return made


def showing(token: str, target: str = "/v1/models") -> Sent:
    return Sent("GET", target, headers=(("authorization", f"Bearer {token}"),))


@pytest.mark.parametrize(
    ("claims", "tenant"),
    [
        ({"groups": ["Admins"]}, "staff"),
        ({"groups": "Admins"}, "staff"),
        ({"groups": "Former Admins"}, None),
        ({"email": "ada@partner.example", "realm_access": {"roles": ["buyer"]}}, "partners"),
        ({"email": "ada@partner.example", "roles": ["buyer"]}, None),
        ({"email": {"a": 1}, "realm_access": 5}, None),
    ],
)
def test_groups_and_claims_decide_the_tenant(decider, claims, tenant) -> None:
    answer = checks.answer(decider, showing(people.PEOPLE.signer.sign(people.PEOPLE.user(**claims))))
    assert answer.headers.get("x-muster-tenant") == tenant


def test_an_api_key_names_its_principal_and_is_in_no_record(decider) -> None:
    answer = checks.answer(decider, showing(KEY))
    assert (answer.headers["x-muster-principal"], answer.headers["x-muster-tenant"]) == ("api-key:ci", "builds")
    assert KEY not in json.dumps(decider.journal.kept)
    assert checks.answer(decider, showing(OLD)).content["message"] == "the API key has expired"
    assert checks.answer(decider, showing(api_keys.digest(KEY))).status == 401


def test_a_placeholder_key_counts_as_none(decider) -> None:
    assert checks.answer(decider, showing("EMPTY", "/health")).status == 0
    refused = checks.answer(decider, showing("EMPTY"))
    assert (refused.status, refused.content["message"]) == (401, "the API key is not one of the policy's")


def test_the_command_prints_a_key_and_its_hash(capsys) -> None:
    assert cli.main(["api-key", "ci", "--json"]) == 0
    said = json.loads(capsys.readouterr().out)
    assert said["entry"] == {"name": "ci", "sha256": api_keys.digest(said["key"])}
    assert cli.main(["api-key", "Not a name"]) == 2


@pytest.mark.parametrize("path", ["", "/mcp"])
def test_a_client_without_a_token_finds_where_to_log_in(decider, path) -> None:
    address = f"/.well-known/oauth-protected-resource{path}"
    challenge = checks.answer(decider, Sent(target=path or "/", headers=())).headers["www-authenticate"]
    assert f'resource_metadata="https://models.example.org{address}"' in challenge
    answer = checks.answer(decider, Sent("GET", address, headers=()))
    assert (answer.status, answer.content["authorization_servers"]) == (200, [LOGIN])
    assert answer.content["resource"] == f"https://models.example.org{path}"


def test_a_path_stays_text_in_the_challenge(decider) -> None:
    challenge = checks.answer(decider, Sent(target="/a%22,x=%22", headers=())).headers["www-authenticate"]
    assert 'oauth-protected-resource", DPoP' in challenge


def test_each_protocol_has_its_form_of_an_error(tmp_path) -> None:
    decider = setups.decider(tmp_path)
    error = checks.answer(decider, Sent(body=b'{"model":"x-draft"}')).content["error"]
    assert (error["type"], error["code"]) == ("permission_error", "denied")
    assert error["message"].startswith("drafts are not served (rule no-drafts, decision ")
    message = checks.answer(decider, Sent(target="/mcp", body=call("pay", number=2**70))).content
    assert (message["jsonrpc"], message["id"], message["error"]["code"]) == ("2.0", 2**70, 403)
    assert message["error"]["data"]["ticket"] in message["error"]["message"]
    assert checks.answer(decider, Sent("GET", "/other")).content["error"] == "denied"


def test_a_call_gets_its_id_back_though_no_rule_reads_bodies(decider) -> None:
    assert checks.answer(decider, Sent(target="/mcp", body=call("pay"), headers=())).content["id"] == 7
