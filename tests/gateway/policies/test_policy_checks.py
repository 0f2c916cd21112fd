"""`policy check` refuses what can't mean what was written, with line and remedy; the gateway still loads it."""

import itertools
import json
import random
import re
from pathlib import Path

import pytest

from muster_gateway import cli
from muster_gateway.policies import compiled_policies, policy_checks
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.principals.principals import ANONYMOUS
from tests.released import stored

HEAD = """\
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {name: slips}
spec:
  tenants:
  - {name: sales, principals: ["spiffe://example.org/ns/sales/**"]}
  rules:
  - name: tried
"""
LAST = '\n  - {name: everybody, when: "true"}\n'


def faults(rule: str) -> list[str]:
    policy = compiled_policies.load("policy.yaml", f"{HEAD}    {rule}{LAST}")
    return [str(fault) for fault in policy_checks.faults("policy.yaml", policy)]


@pytest.mark.parametrize(
    ("when", "remedy"),
    [
        ('principal.tenant == "slaes"', 'use one of "", "sales"'),
        ('"slaes" != principal.tenant', 'use one of "", "sales"'),
        ('principal.tenant in ["sales", "slaes"]', 'use one of "", "sales"'),
        ('principal.tenant.startsWith("x")', 'use one of "", "sales"'),
        ('principal.kind == "ServiceAccount"', '"service-account"'),
        ('principal.evidence == "jwt"', '"jwt-svid"'),
        ('principal.id == "ada@example.org"', "ISSUER#SUBJECT"),
        ('principal.id == "api-key:slaes"', "spec.trust.apiKeys"),
        ('principal.id == "spiffe://example.org/**"', "no wildcard"),
        ('request.pool == "chat"', "NAMESPACE/NAME"),
        ('principal.actors.exists(a, a != "" && request.method == "delete")', '"DELETE"'),
        ('request.host == "llm.example.org:8080"', "without scheme, port"),
        ('request.host.endsWith(".Example.org")', "lower case"),
        ('request.path.startsWith("v1/")', "begin with /"),
        ('request.path.contains("?id=")', "no query"),
        ('request.path == "/v1/%61dmin"', '"/v1/admin"'),
        ('request.model == "*-draft"', "no wildcard"),
        ('request.action == "tools/call"', '"call-tool"'),
        ('request.action.startsWith("tools/")', '"call-tool"'),
        ('principal.claims.?email.orValue("").endsWith("@partner.example")', "issuers[].claims"),
        ('principal.claims["email"] == "a"', "issuers[].claims"),
        ("has(principal.claims.email)", "issuers[].claims"),
        ('"email" in principal.claims', "issuers[].claims"),
        ('principal.claims.groups == "admins"', '"admins" in principal.claims.groups'),
        ('request.path == "/v1/embeddings" && request.model.matches("*-draft")', "RE2"),
        ('request.model.matches("\\bdraft")', 'r"..."'),
        ('request.model == "a" && request.path == "/" && request.model == "b"', 'request.model in ["a", "b"]'),
        ('request.model != "a" || request.model != "b"', '!(request.model in ["a", "b"])'),
    ],
)
def test_a_comparison_that_never_holds_is_refused(when, remedy) -> None:
    [fault] = faults(f"when: '{when}'")
    assert fault.startswith("policy.yaml, line 9, field spec.rules[0].when: ") and remedy in fault


WHEN = 'when: request.path == "/a"\n    '


@pytest.mark.parametrize(
    ("rule", "problem"),
    [
        ('when: ! request.path.startsWith("/v1/")', "drops the leading !"),
        ('when: >\n      request.path == "/a" // why\n      && request.method == "GET"', "hides the rest"),
        ('when: request.path == "/a" // why\n      && request.method == "GET"', "hides the rest"),
        (f"{WHEN}approval:", "no such limit"),
        (f"{WHEN}rate: {{requests: 010}}", "reads 010 as 8"),
        (f"{WHEN}approval: {{validS: 1:30}}", "reads 1:30 as 90"),
        (f"{WHEN}approval: {{uses: yes}}", "reads yes as 1"),
        (f"{WHEN}reason: not served", "but allows"),
        (f"{WHEN}effect: deny\n    approval: {{}}", "never applies"),
        ('when: "true"', "no request reaches this rule"),
    ],
)
def test_what_yaml_or_the_order_of_rules_changes_is_refused(rule, problem) -> None:
    [fault] = faults(rule)
    assert problem in fault


@pytest.mark.parametrize(
    "rule",
    [
        """when: '!request.path.startsWith("/v1/") && principal.tenant in ["", "sales"]'""",
        'when: |\n      request.path == "/a" // why "so"\n      && request.method == "GET"',
        'when: >\n      principal.id == "spiffe://example.org/a"\n      && request.method == "GET" // why',
        """when: 'request.model.matches(r"\\bdraft$") || request.model == "a" || request.model == "b"'""",
        """when: '"lead" in principal.claims.?roles.orValue([]) && request.action == "resources/read"'""",
        'when: request.path.startsWith("/.") && request.pool.startsWith("ml/") # é',
    ],
)
def test_a_right_rule_passes(rule) -> None:
    assert faults(rule) == []


@pytest.mark.parametrize(
    "when", ['!request.path.startsWith("/v1/")', '"a" in principal.claims.roles', "true", "true ? true : false"]
)
def test_an_expression_that_yaml_can_not_read_needs_quotes(when, tmp_path, capsys) -> None:
    (tmp_path / "policy.yaml").write_text(f"{HEAD}    when: {when}{LAST}")
    assert cli.main(["policy", "check", str(tmp_path / "policy.yaml")]) == 2
    said = capsys.readouterr().err
    assert "line 9" in said and "single quotes" in said


def test_the_command_refuses_a_file_as_windows_saves_it(tmp_path, capsys) -> None:
    text = f'# é\n{HEAD}    when: ! request.path.startsWith("/v1/"){LAST}'
    (tmp_path / "policy.yaml").write_text(text, encoding="utf-8-sig", newline="\r\n")
    assert cli.main(["policy", "check", str(tmp_path / "policy.yaml")]) == 2
    assert "line 10, field spec.rules[0].when: YAML drops" in capsys.readouterr().err


@stored.having("gateway")
def test_the_released_policy_passes(release) -> None:
    assert cli.main(["policy", "check", str(release / "gateway/policy.yaml")]) == 0


def test_the_guide_shows_the_shipped_policy_and_what_its_commands_print(monkeypatch, capsys) -> None:
    monkeypatch.chdir(Path(__file__).parents[3])
    first = Path("docs/guides/gateway.md").read_text().split("\n## ")[3]
    policy, commands, output = re.findall(r"^```\w+\n(.*?)^```$", first, re.M | re.S)
    name, _, shown = policy.partition("\n")
    assert Path(name.removeprefix("# ")).read_text().endswith(shown)
    for command in commands.splitlines():
        assert cli.main(command.split()[1:]) == 0
    assert capsys.readouterr().out == output


def policy_with(*conditions: str, tenant: dict | None = None) -> compiled_policies.CompiledPolicy:
    first = {"principals": ["api-key:planner", "spiffe://a.org/ns/*/sa/*"], "groups": ["a"], "claims": {"name": "a"}}
    spec = {
        "trust": {
            "apiKeys": [{"name": "planner", "sha256": "0" * 64}],
            "issuers": [{"issuer": "https://a.org", "kind": "User", "keys": {"file": "keys.json"}}],
        },
        "tenants": [{"name": "research", **first}, {"name": "second", **(tenant or {})}],
        "rules": [{"name": f"r{row}", "when": when} for row, when in enumerate(conditions)],
    }
    return compiled_policies.load("p", f"{HEAD.partition('spec:')[0]}spec: {json.dumps(spec)}")


@pytest.mark.parametrize(
    "conditions",
    [
        ['request.model == "llama" && request.tool == "pay"'],
        ['request.tool.startsWith("pay") && request.action == "infer"'],
        ['request.path.startsWith("/v1/") && request.path == "/mcp"'],
        ['principal.tenant == "research"', 'principal.tenant == "research" && request.tool == "pay"'],
        ['principal.tenant != ""', 'request.tool == "pay" && principal.tenant in ["research", "second"]'],
        ['principal.tenant == "research"', 'principal.id == "api-key:planner"'],
        ['request.path.startsWith("/v1/")', 'request.path.startsWith("/v1/files") || request.path == "/v1/a"'],
        ['request.action == "call-tool"', 'request.tool == "pay"'],
        ['"a" in principal.claims.groups', 'request.method == "GET" && "a" in principal.claims.groups'],
        ['request.method == "GET"', 'request.method == "PUT"', 'request.method in ["GET", "PUT"]'],
        ['principal.tenant == ""', 'principal.tenant != ""', 'request.tool == "pay"'],
    ],
)
def test_a_rule_that_decides_no_request_is_refused(conditions) -> None:
    [fault] = policy_checks.faults("p", policy_with(*conditions))
    assert fault.field == f"spec.rules[{len(conditions) - 1}].when"
    assert ("no request reaches" if conditions[1:] else "no request meets") in str(fault)


@pytest.mark.slow
@pytest.mark.regression
def test_a_rule_that_decides_some_request_is_never_called_unreachable() -> None:
    draw, texts, reported = random.Random(1), ["", "a", "b", "ab", "ba", "aba", "c"], 0
    forms = ['@ == "#"', '@ != "#"', '@ in ["#", "b"]', '@ in ["#", request.host]', "size(@) > 1", "size(@) > 2"]
    forms += [f'@.{test}("#")' for test in ("startsWith", "endsWith", "contains")]

    def condition(depth: int) -> str:
        if not depth:
            name = draw.choice(["request.host", "request.model"])
            return draw.choice(forms).replace("@", name).replace("#", draw.choice(texts[:5]))
        return f"{draw.choice(['', '!'])}({condition(depth - 1)} {draw.choice(['&&', '||'])} {condition(0)})"

    pairs = itertools.product(texts, texts)
    requests = [GatewayRequest(host=host, model=model, action="infer") for host, model in pairs]
    for _ in range(60):
        policy = policy_with(*(condition(draw.randrange(3)) for _ in range(5)))
        deciding = {f"spec.rules[{policy.verdict(ANONYMOUS, request).rule.name[1:]}].when" for request in requests}
        unreachable = {fault.field for fault in policy_checks.faults("p", policy) if "no request" in str(fault)}
        assert not deciding & unreachable, policy.text
        reported += len(unreachable)
    assert reported > 30


@pytest.mark.parametrize(
    ("members", "problem"),
    [
        ({}, "has no members"),
        ({"groups": ["a"]}, "belong to tenant research"),
        ({"claims": {"name": "a", "namespace": "b"}}, "belong to tenant research"),
        *(({"principals": [each]}, "belong to tenant") for each in ("api-key:planner", "spiffe://a.org/ns/a/sa/b*")),
        *(
            ({"principals": [each]}, "no principal has")
            for each in ("apikey:*", "api-key:x*", "system:serviceaccount:*", "*@a.org", "https://b.org#*", "ada")
        ),
        *(
            ({"principals": [each]}, "")
            for each in ("**", "**@a.org", "spiffe://a.org/ns/**", "system:serviceaccount:a:*", "https://*#ada")
        ),
    ],
)
def test_a_budget_that_applies_to_nobody_is_refused(members, problem) -> None:
    found = policy_checks.faults("p", policy_with("true", tenant={"budget": {"tokens": 5000}, **members}))
    assert [problem in str(fault) for fault in found] == ([True] if problem else [])


@pytest.mark.parametrize(
    ("budget", "pool", "note"),
    [
        ("{tokens: 9}", "", "line 6, field spec.tenants[0].budget: the budget of tenant sales is only reported"),
        ("{tokens: 9, over: warn}", "", ""),
        ("{tokens: 9, over: refuse}", "", ""),
        ("{tokens: 9, over: refuse}", ", partner: {pool: ml/b}", "spec.pools[0].partner: this field has no effect"),
    ],
)
def test_a_setting_that_does_less_than_it_seems_is_noted_and_passes(tmp_path, capsys, budget, pool, note) -> None:
    head = HEAD.replace("{name: sales,", f"{{name: sales, budget: {budget},")
    (tmp_path / "policy.yaml").write_text(f'{head}    when: "true"\n  pools: [{{name: ml/a{pool}}}]\n')
    assert cli.main(["policy", "check", str(tmp_path / "policy.yaml")]) == 0
    notes = [line for line in capsys.readouterr().out.splitlines() if line.startswith("note: ")]
    assert [note in line for line in notes] == [True] * bool(note)
