"""What the keeper hands to its workers when the policy changes."""

from types import SimpleNamespace

import pytest

from muster_gateway.config import Config
from muster_gateway.policies import compiled_policies
from muster_gateway.workers import keepers, state_files
from tests.gateway.authorisation import setups
from tests.gateway.workers.knowledge import published

POLICY = """
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {{name: agents}}
spec: {{tenants: {tenants}, pools: {pools}, rules: [{{name: all, when: "true"}}]}}
"""
LABELS = ("research", "sales", "ml")


def started(folder, run: str) -> keepers.Keeper:
    """Return the keeper of a new pod, which has a new run folder but the same disk."""
    keeper = keepers.Keeper(Config(policy="policy.yaml", run_folder=str(folder / run)), None)
    keeper.audit = SimpleNamespace(folder=folder, journal=setups.Records())
    return keeper


async def open_to_sales(keeper, tenants, pools=()) -> tuple[str, ...]:
    """Put a policy in force, and return the labels of the pods that serve `sales`."""
    text = POLICY.format(tenants=[{"name": name} for name in tenants], pools=list(pools))
    await keeper._take_policy(compiled_policies.load("policy.yaml", text))
    keeper._trust.cancel()
    worker = published(keeper.run_folder)
    worker.listeners()["policy"](state_files.read(keeper.run_folder, "policy"))
    endpoints = [{"address": label, "tenant": label} for label in LABELS]
    worker.listeners()["endpoints"]({"pools": {"ml/chat": {"endpoints": endpoints}}})
    return worker.hints.subset("ml/chat", "sales")


async def test_removing_a_tenant_opens_none_of_its_pods(tmp_path) -> None:
    keeper = started(tmp_path, "first")
    assert await open_to_sales(keeper, ["research", "sales"]) == ("sales", "ml")
    assert await open_to_sales(keeper, ["sales"]) == ("sales", "ml")
    keeper = started(tmp_path, "second")
    assert await open_to_sales(keeper, ["sales"]) == ("sales", "ml")
    assert await open_to_sales(keeper, ["sales"], [{"name": "ml/chat", "callers": ["sales"]}]) == LABELS


@pytest.mark.parametrize("text", ["", "[]", '{"value": 5}', '{"value": [{}]}'])
async def test_a_damaged_list_of_tenants_does_not_stop_the_gateway(tmp_path, text) -> None:
    (tmp_path / "tenants.json").write_text(text)
    assert await open_to_sales(started(tmp_path, "run"), ["research", "sales"]) == ("sales", "ml")
