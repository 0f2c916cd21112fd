"""Handles gangs that are smaller than the minimum of a PodGroup they share, such as JobSets or LeaderWorkerSet replicas.

Each remains a separate gang with its own ranks and topology. The control loop starts them together.
"""

from collections import defaultdict
from collections.abc import Sequence

from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, identities, observed_gangs, operators, well_known
from scheduler.inputs.workloads.groups import batch_pod_groups, group_labels, group_rules


def share(
    stages: Sequence[gang_specs.GangSpec], members: Sequence[pods.Pod], objects: gang_specs.Objects
) -> observed_gangs.Share | None:
    """Return how many pods an unstarted gang needs from other gangs to reach its pod group's minimum, or None if none.

    For a gang defined by Muster's annotations, only native PodGroups count, because kube-scheduler enforces them.

    Raises
    ------
    BadInput
        A minimum is malformed.
    NotYet
        A Volcano or KAI PodGroup that other gangs might share does not exist yet.
    """
    has_templates = operators.of(stages[0].identity).has_templates
    if not (has_templates or stages[0].identity.kind == identities.ANNOTATED) or any(pod.ungated for pod in members):
        return None
    living = [pod for pod in members if not pod.is_finished_or_abandoned]
    named: dict[str, list[pods.Pod]] = defaultdict(list)
    for pod in living:
        key = group_rules.key_of(pod) if has_templates else pod.group
        if key:
            named[key].append(pod)
    # Succeeded pods and the pods of later stages could belong to any of the gang's groups.
    missing_count = max(0, sum(stage.full for stage in stages) - len(living))
    for key, several in sorted(named.items()):
        where, least = _minimum(stages[0].identity, several, objects)
        if len(several) + missing_count < least:
            return observed_gangs.Share(key, where, least - len(several) - missing_count)
    return None


def _minimum(
    identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
) -> tuple[str, int]:
    """Return the display name and the minimum of the pods' group. The minimum is 0 if it is unknown."""
    first = members[0]
    if first.group:
        rule = gang_specs.gang_rule(objects.get(well_known.POD_GROUP, first.namespace, first.group) or {})
        where = f"PodGroup {first.namespace}/{first.group}"
        return where, gang_specs.amount(rule.get("minCount"), 0, where, "the minimum")
    if (group := batch_pod_groups.named_by(first, objects)) is not None:
        if group_labels.by_label(first):
            return group.where, gang_specs.amount(group.spec.get("minMember"), 0, group.where, "the minimum")
        if group.item is None and not operators.of(identity).is_pod_group_exclusive_to_gang(
            identity, first, group.name
        ):
            raise gang_specs.MissingGroup(group.where)
        return group.where, group.least()
    if not (name := group_labels.counted(first.labels, first.annotations)):
        return "", 0
    return f"group {first.namespace}/{name}", group_labels.needed(members, ()) or 0
