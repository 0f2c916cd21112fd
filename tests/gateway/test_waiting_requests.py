"""A pool at zero replicas, behind the real Envoy and a mock picker that queues requests as llm-d's flow control does."""

import asyncio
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


async def scale(chain: chains.Chain, *tenants: str) -> None:
    """Give the pool one pod of each tenant."""
    items = [{"kind": "InferencePool", **objects.pool(ports=(chain.models,))}]
    for tenant, address in zip(tenants, chains.SERVERS, strict=False):
        items.append({"kind": "Pod", **objects.pod(tenant, address)})
        items[-1]["metadata"]["labels"]["muster.dev/tenant"] = tenant
    (chain.folder / "next.yaml").write_text(yaml.safe_dump({"apiVersion": "v1", "kind": "List", "items": items}))
    (chain.folder / "next.yaml").replace(chain.folder / "cluster.yaml")
    run = chain.folder / "run"
    await patience.until(
        lambda: len(state_files.read(run, "endpoints")["pools"][chains.POOL]["endpoints"]) == len(tenants)
    )


@pytest.mark.parametrize("form", [{"over_http": True}, {"hint": "ext_proc"}], ids=["http", "grpc"])
async def test_requests_wait_for_the_first_pod_and_only_its_tenant_reaches_it(tmp_path: Path, form: Any) -> None:
    picker, server, port = pickers.QueueingPicker(), grpc.aio.server(), ports.one()
    server.add_generic_rpc_handlers((picker.handler(),))
    server.add_insecure_port(f"127.0.0.1:{port}")
    await server.start()
    try:
        with chains.running(tmp_path, picker=port, **form) as chain:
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
    finally:
        await server.stop(0)
    assert (own.status, other.status, picker.hinted) == (200, 503, [False, False])
    assert own.content()["served"] == picker.own_choice
    assert envoy_configs.KNOWN_HEADER not in own.content()["headers"]
    assert b"the picker chose no healthy endpoint of pool ml/chat for tenant sales" in other.body
