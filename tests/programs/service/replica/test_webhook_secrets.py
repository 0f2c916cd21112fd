"""Only the API server can call the webhooks, and it always can: through an upgrade, a rollback and an outage."""

import asyncio
import dataclasses

import aiohttp
import prometheus_client
import pytest
import structlog
import yaml

from scheduler.common.apiserver import errors, paths
from scheduler.common.http import registered_paths
from scheduler.endpoints import server
from scheduler.endpoints.webhook import webhook
from scheduler.inputs.cluster import webhook_lookup
from scheduler.programs.service.replica import webhook_secrets
from tests.endpoints import given
from tests.endpoints.webhook import reviews
from tools import manifests

pytestmark = pytest.mark.usefixtures("virtual_time")

SPACE, NAME = "muster-system", "muster-scheduler"
HOOKS, PODS = paths.of(paths.ADMISSION, "mutatingwebhookconfigurations"), paths.of("v1", "pods", SPACE)
[SHIPPED] = yaml.safe_load_all((manifests.DEPLOY / "scheduler/webhook.yaml").read_text())
[DEPLOYMENT] = yaml.safe_load_all((manifests.DEPLOY / "scheduler/deployment.yaml").read_text())
PLAIN = [registered_paths.path_of(hook) for hook in SHIPPED["webhooks"]]
SETTLED_S = 2 * webhook_secrets.LOOK_S + registered_paths.GRACE_S + 2


async def apply(api, has_annotation=True):
    metadata = SHIPPED["metadata"] if has_annotation else {"name": NAME}
    await errors.ignore_not_found(api.delete(f"{HOOKS}/{NAME}"))
    await api.create(HOOKS, SHIPPED | {"metadata": metadata})


async def start_pod(api, name, has_annotation=True):
    metadata = DEPLOYMENT["spec"]["template"]["metadata"] | {"name": name}
    metadata |= {} if has_annotation else {"annotations": {}}
    await api.create(PODS, {"metadata": metadata, "spec": {"containers": [{"name": "c", "image": "i"}]}})


async def registered(api):
    return [registered_paths.path_of(hook) for hook in (await api.get(f"{HOOKS}/{NAME}"))["webhooks"]]


async def answered(replicas, asked):
    return {await replica.registered.includes(path) for replica in replicas for path in asked}


async def run(api, replicas):
    """Let the replicas settle, while an API server whose watch lags by a second calls them. Return the paths."""
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(replica.keep()) for replica in replicas]
        for _ in range(int(SETTLED_S)):
            called = await registered(api)
            await asyncio.sleep(1)
            assert await answered(replicas, called) == {True}
        for task in tasks:
            task.cancel()
    return await registered(api)


@pytest.fixture
def replicas(api):
    return [webhook_secrets.WebhookSecrets(api, SPACE, NAME) for _ in range(2)]


def test_no_failed_call_shows_its_path_to_a_user():
    assert {hook["failurePolicy"] for hook in SHIPPED["webhooks"]} == {"Ignore"}


async def test_each_installation_gets_other_secrets_and_logs_none(api, replicas):
    await start_pod(api, "new")
    await apply(api)
    with structlog.testing.capture_logs() as logged:
        first = await run(api, replicas)
    assert [path.rpartition("/")[0] for path in first] == PLAIN
    assert await answered(replicas, [*PLAIN, *(f"{path}/{'0' * 32}" for path in PLAIN)]) == {False}
    assert logged and not any(path.rpartition("/")[2] in str(logged) for path in first)
    assert await run(api, [webhook_secrets.WebhookSecrets(api, SPACE, NAME)]) == first, "a restart changes nothing"

    await apply(api)
    assert not set(await run(api, replicas)) & {*first, *PLAIN}
    assert await answered(replicas, first) == {False}


async def test_the_paths_stay_plain_while_a_former_release_may_get_the_call(api, replicas):
    await start_pod(api, "old", has_annotation=False)
    await start_pod(api, "new")
    await apply(api)
    assert await run(api, replicas) == PLAIN
    await api.delete(f"{PODS}/old")
    assert not set(await run(api, replicas)) & set(PLAIN)

    await start_pod(api, "old", has_annotation=False)  # kubectl rollout undo
    assert await run(api, replicas) == PLAIN
    await api.delete(f"{PODS}/old")
    await apply(api, has_annotation=False)  # helm rollback, before the first old pod exists
    assert await run(api, replicas) == PLAIN


async def test_a_failing_api_server_neither_opens_nor_closes_the_webhooks():
    reads, is_down = 0, False

    async def read():
        nonlocal reads
        reads += 1
        if is_down:
            raise OSError("connection refused")
        return [{"clientConfig": {"url": "https://localhost/hook/secret"}}]

    known = registered_paths.RegisteredPaths(read)
    assert not any(await asyncio.gather(*(known.includes(f"/hook/{guess}") for guess in range(100))))
    assert reads <= 2, "guesses share a read"
    is_down = True
    await asyncio.sleep(10 * registered_paths.STALE_S)
    assert await known.includes("/hook/secret") and not await known.includes("/hook")


async def test_every_webhook_refuses_a_caller_without_its_secret(api, replicas):
    await apply(api)
    secret = await run(api, replicas)
    hooks = webhook.Webhook.new(webhook_lookup.WebhookLookup(lambda: None), prometheus_client.CollectorRegistry())
    hooks = dataclasses.replace(hooks, registered=replicas[0].registered)
    face = server.Routes(lambda: None, also=hooks.routes())
    async with given.listening(face) as url, aiohttp.ClientSession(url) as session:
        for path in (*secret, *PLAIN, *(f"{path}/guess" for path in PLAIN)):
            async with session.post(f"{path}?timeout=2s", data=reviews.body(reviews.pod())) as answer:
                assert (answer.status == 403) == (path not in secret), path
