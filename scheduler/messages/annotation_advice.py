"""Find annotations of a gang that have no effect.

The webhook rejects misspelt annotations. This covers gangs that bypassed it, because an admission policy gated their
pods or the webhook was unavailable.
"""

from scheduler.cluster import caches
from scheduler.lifecycle.views import gang_views
from scheduler.lifecycle.views.eviction import last_checkpoints
from scheduler.model import annotations
from scheduler.node_rules import served_pools
from scheduler.workloads import observed_gangs
from scheduler.workloads.groups import unread_keys


def unread(cache: caches.ClusterCache, workload: observed_gangs.ObservedGang) -> list[str]:
    """Return a warning for each annotation on the gang's pods and owners that Muster ignores."""
    members = [member.pod for member in workload.members]
    texts = {
        text
        for notes in last_checkpoints.annotations_of(gang_views.GangView(cache), workload)
        for text in annotations.unread(notes)
    }
    texts.update(text for pod in members for text in unread_keys.on_template(pod.annotations, pod.scheduler))
    objects = cache.gangs.objects
    texts.update(served_pools.unread(members, cache), unread_keys.of(workload, objects))
    return sorted(texts.union(unread_keys.unknown(workload, objects)))
