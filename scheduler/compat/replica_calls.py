"""Tasks of a replica that earlier releases ran beside the control loop."""

import asyncio

from scheduler.cluster import world
from scheduler.gang import events
from scheduler.service.replica import missed_pods
from scheduler.writer import evictors


async def replace_missed(evictor: evictors.Evictor, known: world.World) -> None:
    """Evict pods that missed the webhook for ever, without the decision machine."""
    async with asyncio.TaskGroup() as group:

        def evict(event: events.EvictionRequested) -> None:
            missed = list(filter(None, map(known.pod_of, event.pods or ())))
            group.create_task(evictor.evict(missed, event.reason.value, evictors.MISSED))

        await missed_pods.MissedPods(known, evict).run()
