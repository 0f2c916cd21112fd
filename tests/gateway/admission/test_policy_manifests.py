"""The policy for pods as manifests."""

from pathlib import Path

import pytest
import yaml
from cel_expr_python import cel

from muster_gateway import cli
from tests.gateway.admission import setups

DEPLOY = Path(__file__).parents[3] / "deploy"


@pytest.fixture
def policy(tmp_path: Path) -> Path:
    path = tmp_path / "policy.yaml"
    path.write_text(setups.policy("ml-1").text)
    return path


def written(capsys, *arguments: str) -> dict[str, list[dict]]:
    """Return the objects that the command writes, by kind."""
    assert cli.main(["policy", "manifests", *arguments]) == 0
    objects: dict[str, list[dict]] = {}
    for item in yaml.safe_load_all(capsys.readouterr().out):
        objects.setdefault(item["kind"], []).append(item)
    return objects


def test_the_api_server_does_all_but_signatures(policy: Path, capsys) -> None:
    objects = written(capsys, str(policy))
    assert set(objects) == {
        *("MutatingAdmissionPolicy", "MutatingAdmissionPolicyBinding"),
        *("ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding", "ValidatingWebhookConfiguration"),
    }
    [hook] = objects["ValidatingWebhookConfiguration"][0]["webhooks"]
    assert hook["matchConditions"][0]["expression"] == ('request.namespace.matches("^(?:other|ml\\\\-1)$")'), (
        "only namespaces that want signatures wait for the webhook"
    )


def test_webhooks_do_it_where_the_api_server_cannot(policy: Path, capsys) -> None:
    objects = written(capsys, str(policy), "--by", "webhooks", "-n", "gateways")
    assert set(objects) == {"MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"}
    hooks = [hook for items in objects.values() for item in items for hook in item["webhooks"]]
    assert {hook["clientConfig"]["service"]["namespace"] for hook in hooks} == {"gateways"}
    assert {hook["failurePolicy"] for hook in hooks} == {"Fail"}


@pytest.mark.parametrize(
    ("namespace", "account", "asked"),
    [("gateways", "muster-gateway", False), ("gateways", "agent", True), ("ml-1", "muster-gateway", True)],
)
def test_muster_s_own_pods_start_while_no_gateway_answers(policy: Path, capsys, namespace, account, asked) -> None:
    """Pools may be in the namespace in which Muster runs."""
    [registered] = written(capsys, str(policy), "--by", "webhooks", "-n", "gateways")["MutatingWebhookConfiguration"]
    [condition] = registered["webhooks"][0]["matchConditions"]
    known = cel.NewEnv(variables={"request": cel.Type.DYN, "object": cel.Type.DYN})
    values = {"request": {"namespace": namespace}, "object": {"spec": {"serviceAccountName": account}}}
    assert known.compile(condition["expression"]).eval(known.Activation(values)).value() is asked


def test_the_scheduler_gives_the_pods_of_a_gang_their_id_first(policy: Path, capsys) -> None:
    """The API server calls mutating webhooks by the order of their configurations' names."""
    [pools] = written(capsys, str(policy), "--by", "webhooks")["MutatingWebhookConfiguration"]
    [gate] = yaml.safe_load_all((DEPLOY / "scheduler" / "webhook.yaml").read_text())
    assert gate["metadata"]["name"] < pools["metadata"]["name"]


def test_a_policy_without_pools_and_requirements_says_nothing_of_pods(tmp_path: Path, capsys) -> None:
    path = tmp_path / "policy.yaml"
    rules = "spec: {rules: [{name: all, when: 'true'}]}"
    path.write_text(f"apiVersion: muster.dev/v1alpha1\nkind: GatewayPolicy\nmetadata: {{name: a}}\n{rules}\n")
    assert cli.main(["policy", "manifests", str(path)]) == 0
    said = capsys.readouterr()
    assert "says nothing of pods" in said.err
    checks, _, registered = yaml.safe_load_all(said.out)
    for part in (checks["spec"], *registered["webhooks"]):  # applying them ends earlier requirements
        assert part["matchConditions"][0]["expression"] == "false"
