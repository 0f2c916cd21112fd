"""Finds annotations of a gang that have no effect.

The webhook refuses misspelt ones; this is for gangs that came past it: a policy gates their pods, or it did not answer.
"""

import re

from scheduler.cluster import world
from scheduler.lifecycle.views import gang_views, last_checkpoints
from scheduler.model import annotations, names
from scheduler.node_rules import served_pools
from scheduler.workloads import observed_gangs, outlines, well_known
from scheduler.workloads.operators import group_labels, labelled_groups, linked_groups

SCHEDULERS = ("volcano.sh", "kai.scheduler", "yunikorn.apache.org", "koordinator.sh")
"""Domains of other schedulers. Each release of these adds keys, so Muster lists those that need no Event, not the others."""

KNOWN = frozenset(
    (
        *well_known.OTHER_GANGS,
        *well_known.MINIMUMS,
        *well_known.MATCH_POLICIES,
        *well_known.APPLICATIONS,
        *well_known.BATCH_TOPOLOGIES,
        *labelled_groups.UNREAD_TERMS,
        *names.BATCH_WISHES,
        well_known.KAI_SUBGROUP,
        well_known.KOORDINATOR_PREEMPTIBLE,
        well_known.KOORDINATOR_PROTECTED,
        well_known.KOORDINATOR_QUOTA,
        well_known.LINKED_GROUPS,
        well_known.VOLCANO_TASK,
        well_known.YUNIKORN_PREEMPTION,
        names.KAI_MIN_MEMBER,
        names.TASK_GROUPS,
        names.VOLCANO_COOLDOWN,
        names.YUNIKORN_QUEUE,
    )
)
"""Their keys that Muster reads, or for which `labelled_groups` has words."""

BOOKKEEPING = re.compile(
    r"volcano\.sh/(job-.*|task-index|partition-id|queue-name|template-uid|qos-level|.*quota-burst.*|createdBy.*|.*-timestamp)"
    r"|kai\.scheduler/(top-owner-metadata|topology|skip-podgrouper|numa-placement-.*|.*-timestamp)"
    r"|(node|pod)\.koordinator\.sh/.*|koordinator\.sh/(qosClass|networkQOS|eviction-.*|oom-.*)|internal\..*"
    r"|.*serving\.volcano\.sh/.*"
)
"""Keys that their controllers write or their node agents read, and those that only accompany another key."""

SOURCES = re.compile(r".*/(group-min-member|network-topology-highest-tier-allowed|segment-size|pod-index-label)")
"""Keys from which their controllers make the fields of a PodGroup, which Muster reads."""

REMEDIES = (
    ("numa|resource-spec", "the kubelet's topology manager chooses the CPUs and memory of a node"),
    ("anti-?affinity|spread", "to keep pods apart, write a podAntiAffinity or a topology spread"),
    ("task-order", "to start some pods first, give them a higher priorityClassName"),
    ("topology", labelled_groups.LEVEL_REMEDY),
    ("min-member", f"for a minimum of pods, write {names.MIN_MEMBER}"),
    ("segment-size", f"for segments, write {names.SEGMENT_SIZE}"),
    ("node-pool|nodegroup|revocable-zone", "to choose nodes, write a nodeSelector"),
    ("preemption-policy", "to evict nobody, name a PriorityClass with preemptionPolicy: Never"),
    ("gpu|device", "devices are chosen by the pod's claims"),
    ("", labelled_groups.INSTEAD),
)
"""What Muster has in the place of a key, by the first pattern that the key contains."""


def unread(known: world.World, workload: observed_gangs.ObservedGang) -> list[str]:
    """Return a sentence for each annotation of the gang's pods and owners that is not read."""
    members = [member.pod for member in workload.members]
    texts = {
        text
        for notes in last_checkpoints.annotations_of(gang_views.GangView(known), workload)
        for text in annotations.unread(notes)
    }
    texts.update(text for pod in members for text in annotations.unread_shares(pod.annotations, pod.scheduler))
    objects = gang_views.GangView(known).object
    texts.update(served_pools.unread(members, known), labelled_groups.unread(workload, objects))
    return sorted(texts.union(of_other_schedulers(workload, objects)))


def of_other_schedulers(workload: observed_gangs.ObservedGang, objects: outlines.Objects) -> list[str]:
    """Name the labels and annotations for other schedulers that Muster does not know, on pods, owners and PodGroups."""
    keys: set[str] = set()
    for pod in (member.pod for member in workload.members):
        group = linked_groups.pod_group(pod, objects)
        made = group.item if group else None
        items = (*group_labels.carriers(pod, objects), made or {})
        own = {key for item in items for key in (*outlines.labels(item), *outlines.annotations(item))} - keys
        unknown = {key for key in own if _is_unknown_wish(key) and not (made and SOURCES.fullmatch(key))}
        keys |= unknown - group.selecting() if unknown and group else unknown
    texts = {key: f"{key} is not read; {_remedy(key)}" for key in sorted(keys)[: annotations.MAX_SLIPS]}
    if well_known.GATHER in texts and workload.identity.kind == well_known.MARKED_GROUP:
        level, is_all = linked_groups.gathered([member.pod for member in workload.members], objects)
        if level and is_all:
            del texts[well_known.GATHER]
        elif level:
            texts[well_known.GATHER] = (
                f"of {well_known.GATHER} only MustGather in {level} is read; {_remedy('segment-size')}"
            )
    return list(texts.values())


def _is_unknown_wish(key: str) -> bool:
    domain, slash, _ = key.partition("/")
    theirs = bool(slash) and any(f".{domain}".endswith(f".{each}") for each in SCHEDULERS)
    return theirs and key not in KNOWN and not BOOKKEEPING.fullmatch(key)


def _remedy(key: str) -> str:
    return next(remedy for pattern, remedy in REMEDIES if re.search(pattern, key))
