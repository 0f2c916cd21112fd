"""What the keeper hands to its workers when the policy changes."""

from types import SimpleNamespace
from unittest import mock

import pytest

from muster_gateway.config import Config
from muster_gateway.costs import gpu_accounts
from muster_gateway.policies import compiled_policies
from muster_gateway.workers import keepers, state_files
from tests.gateway.authorisation import setups
from tests.gateway.costs import replicas
from tests.gateway.workers.knowledge import published

POLICY = """
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {{name: agents}}
spec: {{tenants: {tenants}, pools: {pools}, rules: [{{name: all, when: "true"}}]}}
"""
LABELS = ("research", "sales", "ml")


def started(folder, run: str, ledger=None) -> keepers.Keeper:
    """Return the keeper of a new pod, which has a new run folder and `folder` as its disk."""
    keeper = keepers.Keeper(Config(policy="policy.yaml", run_folder=str(folder / run)), None)
    keeper.audit = SimpleNamespace(folder=folder, journal=setups.Records())
    keeper.accounts = gpu_accounts.GpuAccounts(
        keeper.registry, folder / "budgets.json", keeper._publish_accounts, writer=folder.name, store=ledger
    )
    return keeper


async def open_to_sales(keeper, tenants, pools=()) -> tuple[str, ...]:
    """Put a policy in force, and return the labels of the pods that serve `sales`."""
    text = POLICY.format(tenants=[{"name": name} for name in tenants], pools=list(pools))
    await keeper._take_policy(compiled_policies.load("policy.yaml", text))
    keeper._trust.cancel()
    await keeper.accounts.exchange(replicas.NOW, keeper.policy.document.spec)
    worker = published(keeper.run_folder)
    state_files.StateFiles(keeper.run_folder, worker.listeners(), {}).refresh()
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


async def test_a_replica_with_a_new_disk_keeps_the_pods_of_a_removed_tenant_private(tmp_path) -> None:
    ledger = replicas.Memory()
    keeper = started(tmp_path / "first", "run", ledger)
    for tenants in (["sales"], ["research", "sales"], ["sales"]):
        await open_to_sales(keeper, tenants)
    assert await open_to_sales(started(tmp_path / "new", "run", ledger), ["sales"]) == ("sales", "ml")


async def test_the_tenants_on_the_disk_of_an_earlier_release_reach_the_other_replicas(tmp_path) -> None:
    ledger = replicas.Memory()
    state_files.publish(tmp_path, "tenants", ["research", "sales"], 0.0)
    await open_to_sales(started(tmp_path, "run", ledger), ["sales"])
    assert await open_to_sales(started(tmp_path / "new", "run", ledger), ["sales"]) == ("sales", "ml")


async def test_without_the_ledger_and_a_copy_on_the_disk_every_labelled_pod_is_private(tmp_path) -> None:
    unreachable = mock.AsyncMock(**{"read.side_effect": TimeoutError})
    for run in ("first", "second"):
        keeper = started(tmp_path, run, unreachable)
        assert await open_to_sales(keeper, ["sales"]) == ("sales",)
    keeper.accounts.store = replicas.Memory()
    assert await open_to_sales(keeper, ["sales"]) == LABELS
    assert await open_to_sales(started(tmp_path, "third", unreachable), ["sales"]) == LABELS


@pytest.mark.parametrize("text", ["", "[]", '{"value": 5}', '{"value": [{}]}'])
async def test_a_damaged_list_of_tenants_does_not_stop_the_gateway(tmp_path, text) -> None:
    (tmp_path / "tenants.json").write_text(text)
    assert await open_to_sales(started(tmp_path, "run"), ["research", "sales"]) == ("sales", "ml")
