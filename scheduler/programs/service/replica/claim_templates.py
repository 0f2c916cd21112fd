"""Creates the ResourceClaimTemplates that replace extended resources, in advance or when a pod refers to one."""

import asyncio

import structlog

from scheduler.common.apiserver import client, errors, paths
from scheduler.inputs.cluster import caches, informer_store
from scheduler.inputs.objects import extended_claims, pods

RETRY_S = 0.5

USUAL = (1, 2, 4, 8)
"""The common GPU counts, whose templates are created in advance. For MIG partitions and shares, only a count of 1 is."""

NO_RIGHT = "cannot create resource"
"""The text that identifies an RBAC denial. An exceeded quota or a terminating namespace also gives status 403."""

GRANT = "an administrator has to apply deploy/scheduler/extended-resources.yaml"

log = structlog.get_logger()


async def supply(api: client.Client, cache: caches.ClusterCache) -> None:
    """Create claim templates as needed until cancelled. They are never deleted, because recreated pods need them again."""
    async with asyncio.TaskGroup() as group:
        group.create_task(_supply_named(api, cache))
        group.create_task(_supply_usual(api, cache))


async def _supply_usual(api: client.Client, cache: caches.ClusterCache) -> None:
    """Create the common templates in each managed namespace, so that pods get no warning about a missing template.

    Each is tried only once, because `_supply_named` creates it anyway when a pod needs it.
    """
    usual = {
        extended_claims.template_name(count, device_class)
        for resource, device_class in cache.options.claimed.items()
        for count in (USUAL[:1] if "/mig-" in resource or ":" in device_class else USUAL)
    }
    namespaces: asyncio.Queue[str] = asyncio.Queue()

    def changed(change: informer_store.Change) -> None:
        if change.kind == "namespaces" and change.after != change.before:
            namespaces.put_nowait(change.key[1])

    cache.listen_in_task(changed)
    for _, namespace in cache.store["namespaces"]:
        namespaces.put_nowait(namespace)
    while True:
        namespace = await namespaces.get()
        for name in sorted(usual):
            if cache.managed(namespace) and (namespace, name) not in cache.store["templates"]:
                await _made(api, cache, namespace, name)


async def _supply_named(api: client.Client, cache: caches.ClusterCache) -> None:
    """Create the missing claim templates that pods refer to, with retries, until cancelled."""
    named: asyncio.Queue[tuple[str, str]] = asyncio.Queue()

    def look(pod: pods.Pod) -> None:
        for template in cache.missing_templates(pod):
            named.put_nowait((pod.namespace, template))

    def changed(change: informer_store.Change) -> None:
        if change.kind == "pods" and change.before is None:
            look(change.after)
        elif change.kind == "templates" and change.after is None:
            for pod in cache.store["pods"].values():  # pods may still need the deleted template
                look(pod)

    cache.listen_in_task(changed)
    for pod in [pod for pod in cache.store["pods"].values() if pod.claims]:
        look(pod)
    while True:
        key = await named.get()
        if key not in cache.store["templates"] and not await _made(api, cache, *key):
            named.put_nowait(key)
            await asyncio.sleep(RETRY_S)


async def _made(api: client.Client, cache: caches.ClusterCache, namespace: str, name: str) -> bool:
    """Create a claim template. Return True if it now exists or its namespace is gone, and False if the request failed."""
    path = paths.of(paths.RESOURCE, "resourceclaimtemplates", namespace)
    try:
        await api.create(path, extended_claims.template(name) or {})
    except errors.AlreadyExists, errors.NotFound:
        return True
    except errors.FAILED as error:
        log.warning("claim template not made", template=f"{namespace}/{name}", problem=str(error))
        if isinstance(error, errors.ApiError) and not error.passing:
            cache.refuse_template((namespace, name), f"{error}; {GRANT}" if NO_RIGHT in error.message else str(error))
        return False
    log.info("claim template made", template=f"{namespace}/{name}")
    return True
