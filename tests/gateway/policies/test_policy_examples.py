"""``muster-gateway policy``, as it runs in somebody's CI."""

import json

import pytest
from click.testing import CliRunner

from muster_gateway import cli
from tests.gateway.policies.examples import POLICY

EXAMPLES = """
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicyExamples
spec:
  examples:
  - name: research may chat
    principal: {id: "spiffe://example.org/ns/research/sa/planner", claims: {roles: []}}
    request: {path: /v1/chat, pool: serving/llama}
    expect: {effect: allow, rule: research, tenant: research}
  - name: nobody gets a draft
    request: {model: x-draft}
    expect: {effect: deny, rule: no-drafts}
"""


def run(tmp_path, examples: str, *more: str) -> tuple[int, str]:
    for name, text in (("policy.yaml", POLICY), ("examples.yaml", examples)):
        (tmp_path / name).write_text(text)
    words = ["policy", "test", str(tmp_path / "policy.yaml"), str(tmp_path / "examples.yaml"), *more]
    result = CliRunner().invoke(cli.group, words, standalone_mode=False)
    assert result.exception is None, result.exception
    return result.return_value, result.output


def test_examples_that_hold(tmp_path) -> None:
    code, output = run(tmp_path, EXAMPLES)
    assert code == 0
    assert "2 examples, 0 failed" in output and "no example reaches the rules leads" in output


def test_an_example_is_read_like_a_request_of_a_client(tmp_path) -> None:
    """Its principal has all claims, and its path or body may be one that no rule can judge."""
    without_claims = EXAMPLES.replace(", claims: {roles: []}", "")
    assert run(tmp_path, without_claims)[0] == 0
    unseen = without_claims.replace("{model: x-draft}", "{path: /v1/realtime, bodyKnown: false}")
    assert run(tmp_path, unseen.replace("no-drafts", "ambiguous"))[0] == 0
    ambiguous = without_claims.replace("{model: x-draft}", "{path: /v1/%2e%2e/admin}").replace("no-drafts", "ambiguous")
    assert run(tmp_path, ambiguous)[0] == 0


@pytest.mark.parametrize(
    ("right", "wrong", "problem"),
    [
        ("effect: allow, rule: research", "effect: deny", "is allowed by rule research"),
        ("effect: deny", "effect: allow", "is denied by rule no-drafts: drafts are not served"),
        ("rule: research", "rule: leads", "rule research answers, not leads"),
        ("tenant: research", "tenant: sales", "the tenant is research, not sales"),
    ],
)
def test_examples_that_fail(tmp_path, right, wrong, problem) -> None:
    code, output = run(tmp_path, EXAMPLES.replace(right, wrong), "--json")
    answer = json.loads(output)
    assert (code, answer["failed"]) == (1, 1)
    assert [row["problem"] for row in answer["examples"] if row["problem"]] == [problem]
