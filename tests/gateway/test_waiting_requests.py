"""A pool at zero replicas, behind the real Envoy and a mock picker that queues requests as llm-d's flow control does."""

import asyncio
import contextlib
from pathlib import Path
from typing import Any

import grpc
import pytest
import yaml

from muster_gateway.endpoints import envoy_configs
from muster_gateway.workers import state_files
from tests import patience
from tests.gateway import chains, pickers
from tests.gateway.endpoints import objects
from tests.testbed.machine import ports

pytestmark = [pytest.mark.external, pytest.mark.slow]

UNRESOLVED = "127.0.0.14"
"""A new pod, which Envoy does not know yet."""


async def scale(chain: chains.Chain, *tenants: str) -> None:
    """Give the pool a pod for each name of a tenant."""
    items = [{"kind": "InferencePool", **objects.pool(ports=(chain.models,))}]
    for tenant, address in zip(tenants, (*chains.SERVERS, UNRESOLVED), strict=False):
        items.append({"kind": "Pod", **objects.pod(f"{tenant}-{len(items)}", address)})
        items[-1]["metadata"]["labels"]["muster.dev/tenant"] = tenant
    (chain.folder / "next.yaml").write_text(yaml.safe_dump({"apiVersion": "v1", "kind": "List", "items": items}))
    (chain.folder / "next.yaml").replace(chain.folder / "cluster.yaml")
    run = chain.folder / "run"
    await patience.until(
        lambda: len(state_files.read(run, "endpoints")["pools"][chains.POOL]["endpoints"]) == len(tenants)
    )


@contextlib.asynccontextmanager
async def behind(picker, folder, form):
    server, port = grpc.aio.server(), ports.one()
    server.add_generic_rpc_handlers((picker.handler(),))
    server.add_insecure_port(f"127.0.0.1:{port}")
    await server.start()
    try:
        with chains.running(folder, picker=port, **form) as chain:
            yield chain
    finally:
        await server.stop(0)


both_forms = pytest.mark.parametrize("form", [{"over_http": True}, {"hint": "ext_proc"}], ids=["http", "grpc"])


@both_forms
async def test_a_picked_pod_that_envoy_does_not_know_leads_to_no_other_tenant(tmp_path, form):
    async def servers(*tenants):
        await scale(chain)
        await scale(chain, *tenants, "research")
        await asyncio.sleep(1)
        answers = [await asyncio.to_thread(chain.ask, token=chain.token(), body={"model": "llama"}) for _ in range(9)]
        return {each.content()["served"].partition(":")[0] if each.status == 200 else each.status for each in answers}

    picker = pickers.Picker()
    async with behind(picker, tmp_path, form) as chain:
        picker.own_choice = f"{UNRESOLVED}:{chain.models}"
        assert await servers("sales", "research", "sales") == {chains.SERVERS[1]}
        assert await servers("sales", "sales", "sales") == {503}
        assert await servers("research", "research", "research") == set(chains.SERVERS)
        await patience.until(lambda: any(line["picked"] for line in chain.log()))
        assert {line["picked"] for line in chain.log()} - {None} == {picker.own_choice}


@both_forms
async def test_requests_wait_for_the_first_pod_and_only_its_tenant_reaches_it(tmp_path: Path, form: Any) -> None:
    picker = pickers.QueueingPicker()
    async with behind(picker, tmp_path, form) as chain:
        await scale(chain)
        await asyncio.sleep(1)  # the workers read the state ten times a second
        body = {"model": "llama", "prompt": "word " * 30_000}
        tokens = chain.token(), chain.token("ns/sales/sa/bot")
        answers = asyncio.gather(*(asyncio.to_thread(chain.ask, token=token, body=body) for token in tokens))
        await patience.until(lambda: len(picker.hinted) == 2 or answers.done())
        await asyncio.sleep(1.5)  # longer than Envoy's timeout for one message
        await scale(chain, "research")
        picker.own_choice = f"{chains.SERVERS[0]}:{chain.models}"
        own, other = await answers
    assert (own.status, other.status, picker.hinted) == (200, 503, [False, False])
    assert own.content()["served"] == picker.own_choice
    assert envoy_configs.KNOWN_HEADER not in own.content()["headers"]
    assert b"the picker chose no healthy endpoint of pool ml/chat for tenant sales" in other.body
