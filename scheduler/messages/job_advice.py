"""Finds Jobs that count an eviction as a failure, for want of fields that only their author can write."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from scheduler.cluster import world
from scheduler.objects import pods
from scheduler.workloads.operators import job_fields
from scheduler.writer import kubernetes_events


def needed(known: world.World, members: Iterable[pods.Pod]) -> Iterator[tuple[kubernetes_events.Subject, str]]:
    """Yield each Job of some pods that lacks a field, with what to write."""
    owners = dict.fromkeys((pod.namespace, pod.owner) for pod in members if pod.owner.kind == "Job")
    for namespace, owner in owners:
        job: Mapping[str, Any] | None = known.store["jobs"].get((namespace, owner.name))
        lacks = job_fields.missing(job["spec"]) if job is not None else ()
        if lacks:
            text = (
                f"an eviction or a drain may end this Job, or keep its pods away for minutes: add {' and '.join(lacks)}"
            )
            yield kubernetes_events.Subject.owner(namespace, owner), text
