"""A gateway that is updated goes on with the ConfigMaps of the released one."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from muster_gateway.costs import ledger_stores, ledgers
from muster_gateway.policies import policy_documents
from muster_gateway.workers import certificates
from scheduler.common import document
from tests.released import stored
from tests.support import live

pytestmark = stored.having("gateway/accounts.json")
SPACE = "muster-system"


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "") as cluster:
        await cluster.api.create("/api/v1/namespaces", {"metadata": {"name": SPACE}})
        yield cluster


async def test_the_accounts_keep_what_was_used(release: Path, home: live.Cluster) -> None:
    was = stored.load("gateway/accounts.json", release)
    home.server.store.put("configmaps", was["object"])
    ledger = ledgers.decode(await ledger_stores.ConfigMap(home.api, SPACE, "muster-gateway-accounts").read())
    assert list(stored.differences(msgspec.to_builtins(ledger), was["ledger"])) == []
    budgets = ledger.view(
        policy_documents.checked(
            document.read(release / "gateway/policy.yaml", policy_documents.PolicyError)
        ).spec.tenants,
        was["now"],
    )
    assert budgets["research"]["refuse"] and list(stored.differences(budgets, was["budgets"])) == []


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
