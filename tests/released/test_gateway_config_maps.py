"""A gateway that is updated goes on with the ConfigMaps of the released one."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from muster_gateway.config import Config
from muster_gateway.costs import ledger_stores, ledgers, receipts
from muster_gateway.policies import policy_documents
from muster_gateway.workers import certificates, private_keys, state_files
from scheduler.common import document
from tests.released import stored
from tests.released.writers import files, gateway
from tests.support import live

SPACE = "muster-system"


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "") as cluster:
        await cluster.api.create("/api/v1/namespaces", {"metadata": {"name": SPACE}})
        yield cluster


@stored.having("gateway/accounts.json")
async def test_the_accounts_keep_what_was_used(release: Path, home: live.Cluster) -> None:
    was = stored.load("gateway/accounts.json", release)
    home.server.store.put("configmaps", was["object"])
    ledger = ledgers.decode(await ledger_stores.ConfigMap(home.api, SPACE, "muster-gateway-accounts").read())
    assert list(stored.differences(gateway.as_json(ledger), was["ledger"])) == []
    budgets = ledger.view(
        policy_documents.checked(
            document.read(release / "gateway/policy.yaml", policy_documents.PolicyError)
        ).spec.tenants,
        was["now"],
    )
    assert budgets["research"]["refuse"] and list(stored.differences(budgets, was["budgets"])) == []


@stored.having("gateway/ca.json")
async def test_a_renewed_ca_is_published_under_the_same_key(release: Path, home: live.Cluster, tmp_path: Path) -> None:
    was = stored.load("gateway/ca.json", release)
    name, renewed = was["metadata"]["name"], dict.fromkeys(was["data"], "renewed")
    home.server.store.put("configmaps", was)
    (tmp_path / "ca.crt").write_text("renewed")

    async def is_published() -> bool:
        return home.server.store.get("configmaps", SPACE, name)["data"] == renewed

    config = SimpleNamespace(namespace=SPACE, ca_config_map=name, tls_certificate=str(tmp_path / "tls.crt"))
    async with asyncio.TaskGroup() as group:
        publisher = group.create_task(certificates.publish_ca(config, home.api))
        await home.until(is_published)
        publisher.cancel()


@stored.having("gateway/keys.json")
async def test_the_stored_keys_sign_the_log_and_verify_a_receipt(
    release: Path, home: live.Cluster, tmp_path: Path
) -> None:
    was = stored.load("gateway/keys.json", release)
    home.server.store.put("secrets", was["object"])
    name, log = was["object"]["metadata"]["name"], stored.unpack(was["files"], tmp_path / "log")
    config = Config(policy="", audit=str(log), run_folder=str(tmp_path), keys_secret=name)
    assert (await private_keys.PrivateKeys(config, home.api).load()).private_bytes_raw() == bytes(32)
    assert home.server.store.get("secrets", SPACE, name)["data"] == was["object"]["data"]
    verifier = receipts.Receipts(private_keys.receipts_key(state_files.read(tmp_path, "keys")))
    assert verifier.verify(was["receipt"], was["decision"], files.NOW + 60)
