"""Finds annotations of a gang that have no effect.

The webhook refuses misspelt ones; this is for gangs that came past it: a policy gates their pods, or it did not answer.
"""

from collections.abc import Iterator, Mapping

from scheduler.kube.cluster import served_pools, world
from scheduler.kube.gangs import observed_gangs
from scheduler.kube.gangs.owners import marked_groups
from scheduler.kube.views import gang_views
from scheduler.model import annotations


def unread(known: world.World, workload: observed_gangs.ObservedGang) -> list[str]:
    """Return a sentence for each annotation of the gang's pods and owners that is not read."""
    members = [member.pod for member in workload.members]
    texts = {text for notes in annotations_of(known, workload) for text in annotations.unread(notes)}
    texts.update(text for pod in members for text in annotations.unread_shares(pod.annotations, pod.scheduler))
    return sorted(
        texts.union(
            served_pools.unread(members, known), marked_groups.unread(workload, gang_views.GangView(known).object)
        )
    )


def annotations_of(known: world.World, workload: observed_gangs.ObservedGang) -> Iterator[Mapping[str, str]]:
    """Yield the annotations of the gang's owners and pods."""
    view = gang_views.GangView(known)
    owners = {workload.owner, *(member.pod.owner for member in workload.members)}
    for owner in owners:
        if owner.kind in gang_views.PLURALS:
            item = view.object(owner.kind, workload.identity.namespace, owner.name) or {}
            yield (item.get("metadata") or {}).get("annotations") or {}
    yield from (member.pod.annotations for member in workload.members)
