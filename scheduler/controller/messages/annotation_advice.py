"""Find annotations of a gang that have no effect.

The webhook rejects misspelt annotations. This covers gangs that bypassed it, because an admission policy gated their
pods or the webhook was unavailable.
"""

from collections.abc import Iterator

from scheduler.controller.lifecycle.views import gang_views
from scheduler.controller.lifecycle.views.eviction import last_checkpoints
from scheduler.core.model import annotations, names
from scheduler.inputs.cluster import caches
from scheduler.inputs.node_rules import served_pools
from scheduler.inputs.workloads import gang_specs, observed_gangs, operators, well_known
from scheduler.inputs.workloads.groups import unread_keys

WHERE_IT_FITS = frozenset({names.REQUIRED_LEVEL, names.SEGMENT_SIZE, names.SPREAD_LEVEL, names.ALIKE})
"""The annotations that restrict where a gang fits. deploy/multikueue/manager.yaml warns about the same."""


def unread(cache: caches.ClusterCache, workload: observed_gangs.ObservedGang) -> list[str]:
    """Return a warning for each annotation on the gang's pods and owners that Muster ignores."""
    members = [member.pod for member in workload.members]
    texts = {
        text
        for notes in last_checkpoints.annotations_of(gang_views.GangView(cache), workload)
        for text in annotations.warnings_about_ignored_annotations(notes)
    }
    texts.update(text for pod in members for text in unread_keys.on_template(pod.annotations, pod.scheduler))
    objects = cache.gangs.objects
    texts.update(served_pools.unread(members, cache), unread_keys.of(workload, objects), _not_copied(cache, workload))
    return sorted(texts.union(unread_keys.unknown(workload, objects)))


def _not_copied(cache: caches.ClusterCache, workload: observed_gangs.ObservedGang) -> Iterator[str]:
    """Yield a warning for each requirement on a job from MultiKueue, whose Workload has only the pod templates."""
    item = operators.of(workload.identity).object_with_gang_settings(workload.identity, cache.gangs.objects)
    if well_known.KUEUE_ORIGIN in gang_specs.labels(item):
        on_pods = {key for member in workload.members for key in member.pod.annotations}
        for key in sorted(WHERE_IT_FITS.intersection(gang_specs.annotations(item)) - on_pods):
            yield (
                f"MultiKueue has chosen this cluster without considering {key}: put that annotation on the pod template"
            )
