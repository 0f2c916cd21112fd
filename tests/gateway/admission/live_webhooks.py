"""The gateway's webhooks, registered with a real API server."""

import contextlib
from collections.abc import AsyncIterator
from typing import Any

from muster_gateway.admission import api_server_policies
from muster_gateway.admission.webhooks import Webhooks
from scheduler.common.apiserver import client
from scheduler.common.http import tls
from scheduler.endpoints import server
from tests.endpoints import given
from tests.gateway.admission import setups
from tests.testbed import clusters
from tests.testbed.controllers import manifests, webhooks


class Signed:
    """All images are."""

    async def fault(self, image: str, keys: Any) -> str:
        return ""


@contextlib.asynccontextmanager
async def applied(api: client.Client, objects: list[Any]) -> AsyncIterator[None]:
    await manifests.apply(api, objects)
    try:
        yield
    finally:
        known = manifests.Paths(api)
        for item in reversed(objects):
            await api.delete(await known.of(item))


@contextlib.asynccontextmanager
async def answering(home: clusters.Cluster, api: client.Client, space: str) -> AsyncIterator[list[Any]]:
    """Register the webhooks and answer them in this process; yields what is on record."""
    records: list[Any] = []

    async def append(record: Any) -> None:
        records.append(record)

    policy = setups.policy(space)
    hooks = Webhooks(append, Signed(), policy, setups.selectors(space))
    pair = home.authority.issue("muster-gateway")
    face = server.Routes(lambda: None, also=tuple(hooks.routes()))
    async with given.listening(face, tls.Tls(pair.cert, pair.key)) as url:
        registered = api_server_policies.webhooks(policy.document, "muster-system")
        for item in registered:
            for hook in item["webhooks"]:
                hook["timeoutSeconds"] = 30  # the longest that the API allows
        port, bundle = int(url.rsplit(":", 1)[1]), home.authority.ca.read_bytes()
        async with applied(api, webhooks.by_url(registered, port, bundle)):
            yield records
