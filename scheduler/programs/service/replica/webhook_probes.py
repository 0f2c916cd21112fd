"""Tests whether the API server gets answers from the webhook. It ignores a failed call, so nothing else shows one.

The probe is a dry run of a GangPlacement, which goes to the same webhook as pods do. So Muster needs no permission to
create pods.
"""

import asyncio

import structlog

from scheduler.common.apiserver import client, errors, paths
from scheduler.core.model import names
from scheduler.inputs.cluster import caches

PROBE_S = 30.0

log = structlog.get_logger()


async def answers(api: client.Client, namespace: str) -> bool | None:
    """Return whether the webhook answers for a managed namespace, or None if the probe itself has failed."""
    probe = {"apiVersion": names.API_VERSION, "kind": names.KIND, "metadata": {"name": "webhook-probe"}, "spec": {}}
    try:
        made = await api.create(paths.of(names.API_VERSION, names.PLURAL, namespace), probe, dryRun="All")
    except errors.FAILED as error:
        log.debug("the webhook can't be tested", namespace=namespace, problem=str(error))
        return None
    return names.WEBHOOK_ANSWERED in (made["metadata"].get("annotations") or {})


async def follow(api: client.Client, cache: caches.ClusterCache, home: str, registration: str) -> None:
    """Keep `cache.admission.webhook_up` current, until cancelled. The webhook skips Muster's own namespace `home`."""
    turn = 0
    while True:
        await asyncio.sleep(PROBE_S)
        managed = sorted(name for _, name in cache.store["namespaces"] if name != home and cache.managed(name))
        is_expected = managed and await _is_registered(api, registration)
        is_up = await answers(api, managed[turn % len(managed)]) if is_expected else None
        turn += is_up is None  # A terminating namespace refuses every probe.
        if is_up is False and cache.admission.webhook_up is not False:
            log.warning("the API server gets no answer from the webhook; run kubectl muster doctor")
        cache.admission.set_webhook_up(is_up)


async def _is_registered(api: client.Client, name: str) -> bool:
    try:
        await api.get(paths.of(paths.ADMISSION, "mutatingwebhookconfigurations", name=name))
    except errors.FAILED:
        return False
    return True
