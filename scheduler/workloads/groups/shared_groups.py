"""Gangs that have fewer pods than the group that they name needs: JobSets, or replicas of a LeaderWorkerSet, in one PodGroup.

Each stays a gang of its own, with its ranks and its topology. The control loop has them start together.
"""

from collections import defaultdict
from collections.abc import Sequence

from scheduler.objects import pods
from scheduler.workloads import identities, observed_gangs, operators, outlines, well_known
from scheduler.workloads.groups import batch_pod_groups, group_labels, group_rules


def share(
    stages: Sequence[outlines.GangOutline], members: Sequence[pods.Pod], objects: outlines.Objects
) -> observed_gangs.Share | None:
    """Return what a gang that has not started needs of others; None for nothing.

    A gang that is annotated for Muster needs only what kube-scheduler insists on.

    Raises
    ------
    BadInput
        A minimum can't be read.
    NotYet
        A PodGroup of Volcano or KAI is not there, and may be for other gangs too.
    """
    has_templates = operators.of(stages[0].identity).has_templates
    if not (has_templates or stages[0].identity.kind == identities.ANNOTATED) or any(pod.released for pod in members):
        return None
    living = [pod for pod in members if not pod.gone]
    named: dict[str, list[pods.Pod]] = defaultdict(list)
    for pod in living:
        if key := group_rules.key_of(pod) if has_templates else pod.group:
            named[key].append(pod)
    # Pods that have succeeded, and those of later stages, may be of any of its groups.
    absent = max(0, sum(stage.full for stage in stages) - len(living))
    for key, several in sorted(named.items()):
        where, least = _minimum(stages[0].identity, several, objects)
        if len(several) + absent < least:
            return observed_gangs.Share(key, where, least - len(several) - absent)
    return None


def _minimum(
    identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects
) -> tuple[str, int]:
    """Return the group of some pods as users call it, and its minimum; 0 where that is not known."""
    first = members[0]
    if first.group:
        rule = outlines.gang_rule(objects.get(well_known.POD_GROUP, first.namespace, first.group) or {})
        where = f"PodGroup {first.namespace}/{first.group}"
        return where, outlines.amount(rule.get("minCount"), 0, where, "the minimum")
    if (group := batch_pod_groups.named_by(first, objects)) is not None:
        if group_labels.by_label(first):
            return group.where, outlines.amount(group.spec.get("minMember"), 0, group.where, "the minimum")
        if group.item is None and not operators.of(identity).owns_group(identity, first, group.name):
            raise outlines.MissingGroup(group.where)
        return group.where, group.least()
    if not (name := group_labels.counted(first.labels, first.annotations)):
        return "", 0
    return f"group {first.namespace}/{name}", group_labels.needed(members, ()) or 0
