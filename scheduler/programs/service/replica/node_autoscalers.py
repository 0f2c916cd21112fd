"""Detects whether Karpenter or cluster-autoscaler runs in the cluster. On managed clusters, their pods are not visible."""

import contextlib

import structlog

from scheduler.common.apiserver import client, errors, paths
from scheduler.inputs.cluster import caches
from scheduler.inputs.workloads import well_known

STATUS = "cluster-autoscaler-status"

SIGNS = {
    well_known.KARPENTER: "/apis/karpenter.sh/v1",
    well_known.CLUSTER_AUTOSCALER: paths.of("v1", "configmaps", "kube-system", STATUS),
}
"""The path that exists where each autoscaler is installed."""

REFRESH_S = 300.0

log = structlog.get_logger()


async def update(api: client.Client, cache: caches.ClusterCache, setting: str) -> None:
    """Record the autoscaler that `--node-autoscaler` names, or detect it. On errors, keep the old value."""
    with contextlib.suppress(*errors.FAILED):
        name = await detect(api) if setting == "auto" else "" if setting == "none" else setting
        if name != cache.admission.autoscaler:
            log.info("node autoscaler", name=name or "none")
            cache.admission.set_autoscaler(name)
            cache.gangs.mark_all()
            cache.pending.wake.set()


async def follow(api: client.Client, cache: caches.ClusterCache, setting: str) -> None:
    """Repeat `update` when API groups are installed, and every `REFRESH_S`, until cancelled."""
    while True:
        await cache.store.versions.wait(REFRESH_S)
        await update(api, cache, setting)


async def detect(api: client.Client) -> str:
    """Return the name of the cluster's autoscaler, or ""."""
    for name, path in SIGNS.items():
        with contextlib.suppress(errors.NotFound):
            await api.get(path)
            return name
    return ""
