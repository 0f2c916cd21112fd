"""Adapters for background tasks that earlier releases ran beside the control loop, and for their helpers."""

import asyncio

from scheduler.controller.writer import evictors, fenced_client
from scheduler.core.gang import events, queue_config
from scheduler.inputs.cluster import caches
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.replica import missed_pods, run_time_records


async def replace_missed(evictor: evictors.Evictor, known: caches.ClusterCache) -> None:
    """Keep evicting pods that bypassed the admission webhook, until cancelled. The decision machine is not involved."""
    async with asyncio.TaskGroup() as group:

        def evict(event: events.EvictionRequested) -> None:
            missed = list(filter(None, map(known.pod_of, event.pods or ())))
            group.create_task(evictor.evict(missed, event.reason.value, event.reason.rule.pod_condition))

        await missed_pods.MissedPods(known, evict).run()


async def read_run_times(api: fenced_client.FencedClient, namespace: str) -> run_time_records.Runs:
    """Return the history of gang run times that the previous leader stored."""
    return (await run_time_records.restore(api, namespace))[0]


def set_quotas(loop: control_loop.ControlLoop, quotas: tuple[queue_config.Quota, ...]) -> None:
    """Replace the tenants' quotas without evicting running gangs."""
    loop.turn()  # update the machine's free capacity before it runs a scheduling pass
    loop.reconfigure(events.QuotasChanged(quotas), loop.clock())
    loop.cache.pending.wake.set()
