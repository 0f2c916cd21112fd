"""Builds warnings about other schedulers' labels, annotations and PodGroup fields that Muster ignores."""

import re
from collections.abc import Iterable, Iterator, Mapping

from scheduler.core.model import annotations, names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, identities, observed_gangs, operators
from scheduler.inputs.workloads.groups import batch_pod_groups, group_labels, group_objects

REMEDY = f"to form a gang, annotate all the pods with {names.GANG_NAME} and {names.GANG_SIZE}"

INSTEAD = f"instead, Muster uses the pods' tenant, their priorityClassName and the annotations {names.PREFIX}*"

QUEUE = "spec.queue"

QUEUE_REMEDY = (
    "to give a queue a quota, create a Tenant with the queue's name that lists this namespace, and do not select "
    f"another tenant with the label {names.TENANT}"
)

LEVEL_REMEDY = (
    f"to set a topology, put a node label in the annotation {names.REQUIRED_LEVEL} or {names.PREFERRED_LEVEL}"
)

PRIORITY = "spec.priorityClassName"

PRIORITY_REMEDY = (
    f"to set a priority, use a PriorityClass that exists and does not begin with {group_objects.SYSTEM_CLASSES}"
)

SOURCES = re.compile(r".*/(group-min-member|network-topology-highest-tier-allowed|segment-size|pod-index-label)")
"""Keys that other controllers copy into PodGroup fields, through which they do take effect in Muster."""

REMEDIES = (
    ("numa|resource-spec", "the kubelet's topology manager chooses the CPUs and memory of a node"),
    ("anti-?affinity|spread", "to keep pods apart, use a podAntiAffinity or a topology spread constraint"),
    ("task-order", "to start some pods first, give them a higher priorityClassName"),
    ("topology", LEVEL_REMEDY),
    ("min-member", f"to set a minimum number of pods, use {names.MIN_MEMBER}"),
    ("segment-size", f"to set segments, use {names.SEGMENT_SIZE}"),
    ("node-pool|nodegroup|revocable-zone", "to choose nodes, use a nodeSelector"),
    ("preemption-policy", "to disable preemption, name a PriorityClass with preemptionPolicy: Never"),
    ("gpu|device", "devices are chosen by the pod's claims"),
    ("", INSTEAD),
)
"""Muster's alternative for an ignored key. The first pattern that matches the key applies."""


def of(workload: observed_gangs.ObservedGang, objects: gang_specs.Objects) -> list[str]:
    """Return warnings about recognized settings for other schedulers that have no effect on this gang.

    This includes group labels which suggest that the gang was meant to be part of a larger one.
    """
    members, operator = [member.pod for member in workload.members], operators.of(workload.identity)
    sources = [
        group_objects.Source(pod, group_labels.carriers(pod, objects), batch_pod_groups.of(pod, objects))
        for pod in members
    ]
    texts = {
        text
        for each in operators.registry().schedulers
        for text in each.warnings_for_ignored_keys(workload, sources, objects)
    }
    texts.update(text for source in without_group(sources) for text in _requests(workload, source))
    if follows_groups(workload.identity):
        texts.update(filter(None, [operator.describe_conflicting_minimums(workload, objects)]))
        texts.update(
            text
            for group in batch_pod_groups.all_named_by(members, objects)
            for text in _fields(workload, group, objects)
        )
        texts.update(text for pod in members if not pod.group for text in _ungrouped(workload, pod, objects))
    return sorted(texts)


def on_template(notes: Mapping[str, str], scheduler: str | None) -> list[str]:
    """Return a warning for each pod or template annotation that only a scheduler other than `scheduler` honors."""
    return [
        text
        for each in operators.registry().schedulers
        for text in each.warnings_for_template_annotations(notes, scheduler)
    ]


def follows_groups(identity: observed_gangs.Identity) -> bool:
    """Return whether another scheduler's pod groups can apply to a gang, because it is not explicitly defined otherwise."""
    return operators.of(identity).is_provisional or operators.of(identity).has_templates


def without_group(sources: Iterable[group_objects.Source]) -> list[group_objects.Source]:
    """Return the sources whose pod has no PodGroup with a queue field. Volcano or KAI would create one from its labels."""
    return [each for each in sources if not (each.group and each.group.has_queue)]


def _requests(workload: observed_gangs.ObservedGang, source: group_objects.Source) -> Iterator[str]:
    if (gang := workload.gang) is None:
        return
    for key, queue in group_labels.queues(source.carriers).items():
        if queue != gang.tenant:
            yield f"{key} has no effect: the tenant is {gang.tenant}, not {queue}; {QUEUE_REMEDY}"
    if not any(
        each.required or each.preferred for each in (gang.constraint, *(role.constraint for role in gang.roles))
    ):
        keys = (key for each in operators.registry().schedulers for key in each.topology_keys)
        yield from (f"{key} is not read; {LEVEL_REMEDY}" for key in keys if group_labels.value(source.carriers, key))


def _fields(
    workload: observed_gangs.ObservedGang, group: group_objects.PodGroup, objects: gang_specs.Objects
) -> Iterator[str]:
    planned = operators.of(workload.identity).of_batch_scheduler
    try:
        fields = list(group.unread(planned, [member.pod for member in workload.members]))
        if workload.share is not None and group.has_part_minimums():
            fields.append("the minimums of its parts (only their sum)")
    except ValueError:
        return  # the gang is rejected for this error elsewhere
    followed = {
        QUEUE: workload.gang is not None and workload.gang.tenant == group.queue,
        PRIORITY: bool(group.priority_class(objects)),
        "spec.minResources": any(
            each.min_resources_needs_no_warning(workload, group) for each in operators.registry().all
        ),
    }
    if fields := [field for field in fields if not followed.get(field)]:
        remedies = (PRIORITY, PRIORITY_REMEDY), (QUEUE, QUEUE_REMEDY)
        remedy = "".join(f"; {text}" for field, text in remedies if field in fields) + group.remedy(fields) * planned
        yield f"in {group.where}, Muster does not read {', '.join(fields)}; {INSTEAD}{remedy}"


def _ungrouped(workload: observed_gangs.ObservedGang, pod: pods.Pod, objects: gang_specs.Objects) -> Iterator[str]:
    """Yield a warning if a pod references a group that has no readable minimum and may be larger than the pod's gang."""
    identity, label = workload.identity, group_labels.of(pod.labels, pod.annotations)
    if (
        label is None
        or label.counted
        or batch_pod_groups.named_by(pod, objects)
        or _is_whole(workload, pod, label.name)
    ):
        return
    alone = identity.kind == identities.STANDALONE
    so = "this pod starts alone" if alone else f"{identity.where} does not wait for other pods"
    yield f"{label.key} does not form a gang in Muster, so {so}; {REMEDY}"


def _is_whole(workload: observed_gangs.ObservedGang, pod: pods.Pod, group: str) -> bool:
    """Return whether the gang certainly covers the entire pod group that one of its pods references."""
    identity = workload.identity
    try:
        least = group_labels.least(pod)
    except ValueError:
        return False
    if least is not None:
        return least <= workload.present + workload.missing
    return identity.kind != identities.STANDALONE and operators.of(identity).is_pod_group_exclusive_to_gang(
        identity, pod, group
    )


def unknown(workload: observed_gangs.ObservedGang, objects: gang_specs.Objects) -> list[str]:
    """Return warnings about unrecognized labels and annotations of other schedulers on a gang's pods, owners and PodGroups."""
    keys: set[str] = set()
    for pod in (member.pod for member in workload.members):
        group = batch_pod_groups.named_by(pod, objects)
        made = group.item if group else None
        items = (*group_labels.carriers(pod, objects), made or {})
        own = {key for item in items for key in (*gang_specs.labels(item), *gang_specs.annotations(item))} - keys
        unknown = {key for key in own if _is_unknown(key) and not (made and SOURCES.fullmatch(key))}
        keys |= unknown - group.selecting() if unknown and group else unknown
    texts = {key: f"{key} is not read; {remedy_for(key)}" for key in sorted(keys)[: annotations.MAX_REPORTED_TYPOS]}
    for scheduler in operators.registry().schedulers if texts else ():
        texts |= {
            key: text
            for key, text in scheduler.warnings_by_extra_honored_key(workload, objects).items()
            if key in texts
        }
    return list(filter(None, texts.values()))


def _is_unknown(key: str) -> bool:
    """Return whether a key has another scheduler's prefix but is neither recognized nor deliberately ignored.

    New scheduler versions keep adding keys, so Muster lists the keys that need no warning.
    """
    domain, slash, _ = key.partition("/")
    if not slash or key.startswith("internal."):
        return False
    theirs = (
        each for each in operators.registry().schedulers if each.domain and f".{domain}".endswith(f".{each.domain}")
    )
    return any(key not in each.known_keys and not re.fullmatch(each.ignored_keys, key) for each in theirs)


def remedy_for(key: str) -> str:
    """Return advice on which Muster feature replaces an ignored label or annotation."""
    return next(remedy for pattern, remedy in REMEDIES if re.search(pattern, key))
