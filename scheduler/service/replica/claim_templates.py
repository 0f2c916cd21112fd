"""Templates of the claims that stand for extended resources, made by the leader before or when pods name them."""

from __future__ import annotations

import asyncio

import structlog

from scheduler.cluster import mirror, world
from scheduler.common.apiserver import client, errors, paths
from scheduler.objects import extended_claims, pods

RETRY_S = 0.5

USUAL = (1, 2, 4, 8)
"""Numbers of GPUs that most pods ask for; of MIG partitions it is one."""

NO_RIGHT = "cannot create resource"
"""How the API server says that RBAC forbids it; a quota or a namespace that ends gives status 403 too."""

GRANT = "an administrator has to apply deploy/scheduler/extended-resources.yaml"

log = structlog.get_logger()


async def supply(api: client.Client, known: world.World) -> None:
    """Make templates for ever. They stay: pods that are made anew need them again, and they cost nothing."""
    async with asyncio.TaskGroup() as group:
        group.create_task(_supply_named(api, known))
        group.create_task(_supply_usual(api, known))


async def _supply_usual(api: client.Client, known: world.World) -> None:
    """Make the usual templates in each managed namespace: the claim controller warns a pod whose template is not there yet.

    Each is tried once, since a pod that needs it has it made anyway.
    """
    usual = {
        extended_claims.template_name(count, device_class)
        for resource, device_class in known.options.claimed.items()
        for count in (USUAL[:1] if "/mig-" in resource else USUAL)
    }
    namespaces: asyncio.Queue[str] = asyncio.Queue()

    def changed(change: mirror.Change) -> None:
        if change.kind == "namespaces" and change.after != change.before:
            namespaces.put_nowait(change.key[1])

    known.listeners.append(changed)
    for _, namespace in known.store["namespaces"]:
        namespaces.put_nowait(namespace)
    while True:
        namespace = await namespaces.get()
        for name in sorted(usual):
            if known.managed(namespace) and (namespace, name) not in known.store["templates"]:
                await _made(api, known, namespace, name)


async def _supply_named(api: client.Client, known: world.World) -> None:
    """Make the templates that pods name and that are not there."""
    named: asyncio.Queue[tuple[str, str]] = asyncio.Queue()

    def look(pod: pods.Pod) -> None:
        for template in known.missing_templates(pod):
            named.put_nowait((pod.namespace, template))

    def changed(change: mirror.Change) -> None:
        if change.kind == "pods" and change.before is None:
            look(change.after)
        elif change.kind == "templates" and change.after is None:
            for pod in known.store["pods"].values():  # a user has deleted what pods may still wait for
                look(pod)

    known.listeners.append(changed)
    for pod in [pod for pod in known.store["pods"].values() if pod.claims]:
        look(pod)
    while True:
        key = await named.get()
        if key not in known.store["templates"] and not await _made(api, known, *key):
            named.put_nowait(key)
            await asyncio.sleep(RETRY_S)


async def _made(api: client.Client, known: world.World, namespace: str, name: str) -> bool:
    """Make a template; return whether it is there now, or can't be because its namespace is gone."""
    path = paths.of(paths.RESOURCE, "resourceclaimtemplates", namespace)
    try:
        await api.create(path, extended_claims.template(name) or {})
    except (errors.AlreadyExists, errors.NotFound):
        return True
    except errors.FAILED as error:
        log.warning("claim template not made", template=f"{namespace}/{name}", problem=str(error))
        if isinstance(error, errors.ApiError) and not error.passing:
            known.refuse_template((namespace, name), f"{error}; {GRANT}" if NO_RIGHT in error.message else str(error))
        return False
    log.info("claim template made", template=f"{namespace}/{name}")
    return True
