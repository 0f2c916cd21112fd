"""Builds a `gangs.Gang` from a gang's spec and its roles, including constraints, minimum, priority and tenant."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import annotations, gangs, names, reasons
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import (
    gang_divisions,
    gang_families,
    gang_specs,
    identities,
    operators,
    roles,
    services,
    survival,
    topology_requests,
    well_known,
)
from scheduler.inputs.workloads.groups import batch_pod_groups, group_rules

Constraint = gangs.TopologyConstraint


def of(
    gang_spec: gang_specs.GangSpec, gang_roles: Sequence[roles.Role], objects: gang_specs.Objects
) -> gangs.Gang | None:
    """Build the schedulable `Gang` from its owner's description and its roles, or None while a role's request is unknown.

    Raises
    ------
    ValueError
        The gang's settings contradict each other.
    """
    owner = gang_specs.annotations(gang_spec.item)
    _check_name(gang_spec, owner)
    if any(role.request is None and not role.part.role for role in gang_roles):
        return None  # the unnamed role may still split into several, whose annotations need not agree
    asked = [
        topology_requests.of_role(topology_requests.notes(role.part, _pods(role)), owner, role.part, role.count)
        for role in gang_roles
    ]
    above = annotations.parse_and_validate(owner, gang_spec.where, includes_owner=False)
    constraint, lifted = _constraint(gang_spec, above, asked, gang_roles)
    if any(role.request is None for role in gang_roles):
        return None
    members = [pod for role in gang_roles for pod in _pods(role)]
    latest = gang_specs.latest(members)
    newest = sorted(range(len(gang_roles)), key=lambda index: latest not in gang_roles[index].by_position.values())
    everyone = [above, *(asked[index].wishes for index in newest)]
    topology_requests.agreed(
        filter(None, (each.expected_s for each in everyone)), gang_spec.where, names.EXPECTED_S, latest is not None
    )
    topology_requests.agreed(
        filter(None, (each.alike for each in everyone)), gang_spec.where, names.ALIKE, latest is not None
    )
    bare_gang = gangs.Gang(
        name=gang_spec.identity.key,
        roles=tuple(_role(role, each, lifted) for role, each in zip(gang_roles, asked, strict=True)),
        constraint=constraint,
        min_member=_minimum(gang_spec, everyone, gang_roles, latest is not None),
        movable=gang_spec.movable
        if operators.of(gang_spec.identity).has_templates
        else all(map(is_replaceable, members)),
    )
    gang = _described(bare_gang, gang_spec, members, everyone, objects, gang_roles)
    return _with_eviction_risk(gang, gang_spec.item, members, objects, gang_spec.owner)


def as_foreseen(
    gang: gangs.Gang, gang_spec: gang_specs.GangSpec, members: Sequence[pods.Pod], objects: gang_specs.Objects
) -> gangs.Gang:
    """Fill in tenant, priority, preemption settings and limits for a gang that was built from Kueue pod sets.

    Unlike `of`, this does not require the annotations to agree, because the pod sets may belong to different stages.

    Raises
    ------
    ValueError
        The pods name several tenants, or an annotation is malformed.
    """
    notes = (gang_specs.annotations(gang_spec.item), *(pod.annotations for pod in members))
    everyone = [annotations.parse_and_validate(each, gang_spec.where, includes_owner=False) for each in notes]
    gang = _described(gang, gang_spec, members, everyone, objects)
    return _with_eviction_risk(gang, gang_spec.item, members, objects, gang_spec.owner)


def _described(
    bare_gang: gangs.Gang,
    gang_spec: gang_specs.GangSpec,
    members: Sequence[pods.Pod],
    everyone: Sequence[annotations.GangAnnotations],
    objects: gang_specs.Objects,
    gang_roles: Sequence[roles.Role] = (),
) -> gangs.Gang:
    """Return `bare_gang` with its tenant, priority, preemption settings, time limits and cross-gang rules filled in.

    `everyone` holds the parsed annotations, with the owner's first.
    """
    latest = gang_specs.latest(members)
    least = min((pod.priority for pod in members), default=0)
    priority = _priority(gang_spec, members, least, objects)
    living = [
        indexed.pod
        for part in gang_spec.parts
        for indexed in part.indexed_pods
        if not indexed.pod.is_finished_or_abandoned
    ] or members
    most = max((least, *(pod.priority for pod in living), *batch_pod_groups.kept_priorities(members, objects)))
    planned = {pod.uid for pod in members}
    unplanned = [pod for pod in living if pod.uid not in planned]  # they would be evicted with the gang
    protected = _is_protected(gang_spec.item, [*members, *unplanned], objects)
    guaranteed = _is_guaranteed(gang_spec.item, [*members, *unplanned], objects, protected)
    allowed = all(each.preemptible is not False for each in everyone) and _may_leave(unplanned)
    by_pod = protected and allowed and not guaranteed
    stated = (each.communicates for each in everyone if each.communicates is not None)
    return replace(
        bare_gang,
        parents=_parents(gang_spec),
        division=gang_divisions.of(gang_spec, bare_gang, gang_roles) if gang_roles else bare_gang.division,
        tenant=_tenant(gang_spec, [latest, *members] if latest else members, objects),
        priority=priority,
        pod_priority=least if members and priority != least else None,
        binds_directly=any(pod.binds_directly for pod in members),
        top_priority=most if most > least else None,
        preemptible=allowed and not protected,
        protected_pods=_protected_pods(gang_spec.item, gang_roles, objects) if by_pod else 0,
        guaranteed=guaranteed,
        stateful=any(pod.mounts and pod.owner.kind == "StatefulSet" for pod in members),
        waits_in_place=batch_pod_groups.grace_s(members, objects, gang_spec.item) > 0,
        apart=gang_spec.apart,
        preempts=_may_preempt(gang_spec.item, members, objects),
        balances=_balances(members),
        expected_s=next(filter(None, (each.expected_s for each in everyone)), 0.0),
        time_limit_s=next(filter(None, (each.time_limit_s for each in everyone)), 0.0),
        soft_limit_s=next(filter(None, (each.soft_limit_s for each in everyone)), 0.0),
        notice_s=next(filter(None, (each.notice_s for each in everyone)), 0.0),
        resumable=annotations.combine_resumable_values(each.resumable for each in everyone),
        decision_id=next(_decisions(everyone[0], members), ""),
        template=gang_families.of(gang_spec.identity),
        serves=_serve(members, objects, operators.of(gang_spec.identity).is_service),
        resident=_is_resident(members),
        alike=next(filter(None, (each.alike for each in everyone)), ()),
        separate_gpus=any(each.separate_gpus for each in everyone),
        communicates=next(stated, gang_spec.communicates),
        mixes_models=any(each.mixes_models for each in everyone),
        policy=next(filter(None, (each.policy for each in everyone)), ""),
    )


def _parents(gang_spec: gang_specs.GangSpec) -> tuple[str, ...]:
    if gang_spec.leader is None:
        return identities.parents(gang_spec.identity)
    return () if gang_spec.leader == gang_spec.identity else (gang_spec.leader.key,)


def with_standing(
    gang: gangs.Gang, owner: JsonObject, members: Sequence[pods.Pod], objects: gang_specs.Objects = gang_specs.NOTHING
) -> gangs.Gang:
    """Apply the priority, preemption settings and time limits of the owner and all pods to a gang rebuilt from running pods.

    A limit on the owner overrides that of the pods even if it is invalid, because it may be meant to extend theirs. A
    limit of zero counts as unset, as in `of`.
    """
    living = [pod for pod in members if not pod.is_finished_or_abandoned]
    with_devices = [pod for pod in living if pod.has_devices]
    own = group_rules.priority(owner)
    own = batch_pod_groups.priority(with_devices, objects) if own is None else own
    most = max((pod.priority for pod in living), default=gang.priority)
    most = max((most, *batch_pod_groups.kept_priorities(with_devices, objects)))
    written = gang_specs.annotations(owner)
    above, protected = annotations.parse_ignoring_errors(written), _is_protected(owner, living, objects)

    def limit_s(key: str, of_owner: float, of_pods: float) -> float:
        return 0.0 if annotations.is_invalid_duration(written, key) else of_owner or of_pods

    gang = replace(
        gang,
        priority=gang.priority if own is None else own,
        pod_priority=None if own in (None, gang.priority) else gang.priority,
        top_priority=most if most > gang.priority else None,
        preemptible=gang.preemptible
        and above.preemptible is not False
        and _may_leave([pod for pod in living if not pod.has_devices])
        and not protected,
        guaranteed=_is_guaranteed(owner, living, objects, protected),
        preempts=_may_preempt(owner, with_devices, objects),
        waits_in_place=batch_pod_groups.grace_s(with_devices, objects, owner) > 0,
        serves=_serve(with_devices, objects),
        resident=_is_resident(living),
        time_limit_s=limit_s(names.TIME_LIMIT, above.time_limit_s, gang.time_limit_s),
        soft_limit_s=limit_s(names.SOFT_TIME_LIMIT, above.soft_limit_s, gang.soft_limit_s),
        notice_s=above.notice_s or gang.notice_s,
        resumable=annotations.combine_resumable_values((above.resumable, gang.resumable)),
    )
    return _with_eviction_risk(gang, owner, with_devices, objects)


def _with_eviction_risk(
    gang: gangs.Gang,
    settings: JsonObject,
    members: Sequence[pods.Pod],
    objects: gang_specs.Objects,
    owner: pods.Owner | None = None,
) -> gangs.Gang:
    """Keep a gang that may not survive an eviction within its quota, unless an annotation says whether it may borrow."""
    if not (risk := survival.find_risk(gang, members, objects, owner)):
        return gang
    notes = (gang_specs.annotations(settings), *(pod.annotations for pod in members))
    is_stated = gang.guaranteed or any(map(annotations.has_valid_may_borrow_annotation, notes))
    return replace(gang, eviction_risk=risk, avoids_borrowing=not is_stated)


def _may_leave(members: Sequence[pods.Pod]) -> bool:
    return not any(annotations.is_preemption_forbidden(pod.annotations) for pod in members)


def _is_protected(owner: JsonObject, members: Sequence[pods.Pod], objects: gang_specs.Objects) -> bool:
    """Return whether another scheduler's labels or annotations forbid evicting any pod of the gang."""
    return any(batch_pod_groups.protects(pod, objects, owner) for pod in gang_families.one_of_each(members))


def _protected_pods(owner: JsonObject, gang_roles: Sequence[roles.Role], objects: gang_specs.Objects) -> int:
    """Return the number of leading ranks up to the last non-preemptible pod, or 0 if that covers the whole gang.

    A missing pod counts as protected if another pod of its role is. If only pods without devices are protected, the
    first rank represents them.
    """
    protected: list[bool] = []
    for role in gang_roles:
        protects = {
            position: batch_pod_groups.protects(pod, objects, owner) for position, pod in role.by_position.items()
        }
        coming = any(protects.values())
        protected += (protects.get(position, coming) for position in range(role.count))
    ranks = max((rank + 1 for rank, stays in enumerate(protected) if stays), default=1)
    return ranks if ranks < len(protected) else 0


def _is_guaranteed(
    owner: JsonObject, members: Sequence[pods.Pod], objects: gang_specs.Objects, protected: bool
) -> bool:
    """Return whether a gang may not borrow: by Muster's annotation, or as part of another scheduler's protection."""
    if any(
        map(annotations.is_borrowing_forbidden, (gang_specs.annotations(owner), *(pod.annotations for pod in members)))
    ):
        return True
    return protected and any(batch_pod_groups.guarantees(pod, objects, owner) for pod in members)


def _serve(members: Sequence[pods.Pod], objects: gang_specs.Objects, by_kind: bool = False) -> bool:
    """Return whether a gang has no end. One annotated template decides for all its pods."""
    declared = {services.is_declared_as_service(pod) for pod in members} - {None}
    if declared or by_kind:
        return False not in declared
    return bool(members) and all(services.is_serving_pod(pod, objects) for pod in members)


def _is_resident(members: Sequence[pods.Pod]) -> bool:
    return any(pod.owner.kind == "DaemonSet" for pod in members)


def _may_preempt(owner: JsonObject, members: Sequence[pods.Pod], objects: gang_specs.Objects) -> bool:
    """Return whether a gang may preempt others. Its owner, any pod or any PodGroup's PriorityClass can forbid that."""
    allowed = (owner.get("spec") or {}).get("preemptionPolicy") != "Never"
    return allowed and all(pod.preempts for pod in members) and batch_pod_groups.preempts(members, objects)


def _priority(
    gang_spec: gang_specs.GangSpec, members: Sequence[pods.Pod], least: int, objects: gang_specs.Objects
) -> int:
    """Return a gang's priority: the owner's, else a PodGroup's, else the lowest pod priority `least`.

    Warm-pool sandbox pods get one less, so that they rank last within their class.
    """
    given = batch_pod_groups.priority(members, objects) if gang_spec.priority is None else gang_spec.priority
    if given is not None:
        return given
    return least - 1 if members and all(well_known.SANDBOX_POOL in pod.labels for pod in members) else least


def is_replaceable(pod: pods.Pod) -> bool:
    """Return whether a pod has a controller that is expected to continue its work with another pod."""
    if not pod.owner.uid or pod.owner.kind in well_known.ONE_ATTEMPT:
        return False
    return not any(operator.is_pod_irreplaceable(pod) for operator in operators.registry().all)


def _balances(members: Sequence[pods.Pod]) -> tuple[gangs.Balance, ...]:
    """Return the anti-affinity and spread rules that all the pods have in common. Their levels are still node label keys."""
    return tuple(sorted(set.intersection(*(set(pod.shared_rules) for pod in members)))) if members else ()


def _check_name(gang_spec: gang_specs.GangSpec, owner: Mapping[str, str]) -> None:
    """Raise `BadInput` if the gang name annotation is on the owner object. It only has an effect on pods."""
    if names.GANG_NAME in owner:
        raise bad_input.BadInput(
            "is set on the owner object, but the pods do not carry it",
            file=gang_spec.where,
            field=f"metadata.annotations[{names.GANG_NAME}]",
            value=owner[names.GANG_NAME],
            remedy="set it, and the gang's size, on the pod template",
        )


def _pods(role: roles.Role) -> list[pods.Pod]:
    return [role.by_position[position] for position in sorted(role.by_position)]


def _role(role: roles.Role, each: topology_requests.TopologyRequest, lifted: bool) -> gangs.Role:
    if role.request is None:
        raise gang_specs.NotYet(f"the request of role {role.name}")
    constraint = Constraint() if lifted else replace(each.constraint, together=each.together or role.group)
    followers = role.part.followers
    return gangs.Role(role.name, role.count, role.request, constraint, each.segment, each.spread, followers=followers)


def _constraint(
    gang_spec: gang_specs.GangSpec,
    above: annotations.GangAnnotations,
    asked: Sequence[topology_requests.TopologyRequest],
    gang_roles: Sequence[roles.Role],
) -> tuple[Constraint, bool]:
    """Return the gang-wide topology constraint, and whether the roles' constraints were merged into it.

    They are merged if all roles have the same constraint and must share one domain: pods of an annotated gang without
    named roles, or pod sets in a single Kueue pod set group.
    """
    required = topology_requests.same(
        (gang_spec.required, "the owner's topology"), (above.required, names.REQUIRED_LEVEL), gang_spec.where
    )
    whole = Constraint(required, above.preferred)
    shared = {each.constraint for each in asked}
    if not _together(gang_spec, asked, gang_roles) or len(shared) != 1:
        return whole, False
    [inner] = shared
    return Constraint(
        topology_requests.same((required, gang_spec.where), (inner.required, "the pods"), gang_spec.where),
        topology_requests.same((above.preferred, gang_spec.where), (inner.preferred, "the pods"), gang_spec.where),
    ), True


def _together(
    gang_spec: gang_specs.GangSpec, asked: Sequence[topology_requests.TopologyRequest], gang_roles: Sequence[roles.Role]
) -> bool:
    """Return whether the roles' topology requests mean one domain for the whole gang instead of one per role.

    Raises
    ------
    BadInput
        One of several Kueue pod set groups contains pod sets that request different levels.
    """
    sets = {each.together for each in asked}
    for group in sorted(sets - {""}) if len(sets) > 1 else ():
        if len({each.constraint for each in asked if each.together == group}) > 1:
            raise bad_input.BadInput(
                "groups pod sets that request different levels",
                file=gang_spec.where,
                field=f"metadata.annotations[{well_known.KUEUE_SET_GROUP}]",
                value=group,
                remedy="set the same required or preferred level on all pod templates of the group",
            )
    written = {pod.annotations.get(names.ROLE, "") for role in gang_roles for pod in _pods(role)}
    parted = any(indexed.neighbours for part in gang_spec.parts for indexed in part.indexed_pods)
    alike = len(written) < 2 and all(not part.role for part in gang_spec.parts) and not parted
    return (len(sets) == 1 and sets != {""}) or alike or _split(gang_spec, gang_roles)


def _split(gang_spec: gang_specs.GangSpec, gang_roles: Sequence[roles.Role]) -> bool:
    """Return whether all roles come from one template whose pods have different requests, so that its topology spans them.

    Raises
    ------
    BadInput
        Such a split template has its own topology constraint, and the gang also has other templates.
    """
    parts = [role.name if role.group else role.part.role for role in gang_roles]
    several = next((part for part in parts if part and parts.count(part) > 1), "")
    if several and len(set(parts)) > 1:
        role = next(role for role in gang_roles if role.part.role == several)
        notes = topology_requests.notes(role.part, _pods(role))
        if any(key in notes for key in (names.REQUIRED_LEVEL, well_known.KUEUE_REQUIRED, names.SPREAD_LEVEL)):
            raise bad_input.BadInput(
                "has its own topology constraint, but its pods have different resource requests",
                file=role.part.where,
                field="metadata.annotations",
                remedy=(
                    "set the level on the owner object, or make sure that admission webhooks change all these pods "
                    "in the same way"
                ),
            )
    return bool(several) and len(set(parts)) == 1


def _minimum(
    gang_spec: gang_specs.GangSpec,
    everyone: Sequence[annotations.GangAnnotations],
    gang_roles: Sequence[roles.Role],
    updated: bool,
) -> int:
    """Return how many pods must be placed for the gang to start, or 0 for all. `everyone` starts with the owner."""
    size, spare = sum(role.count for role in gang_roles), sum(role.spare for role in gang_roles)
    on_pods = any(role.own_minimum for role in gang_roles)
    by_role = on_pods or (
        operators.of(gang_spec.identity).has_role_minimums and any(part.least for part in gang_spec.parts)
    )
    wishes = filter(None, (each.min_member for each in (everyone[:1] if by_role else everyone)))
    minimum = topology_requests.agreed(wishes, gang_spec.where, names.MIN_MEMBER, updated) or 0
    _check_within_size(minimum, gang_spec, size)
    if updated and gang_spec.min_member > 1:
        minimum = 0  # once the group has started, its own minimum tracks its pods
    _check_matches_group(minimum, gang_spec, gang_roles)
    if any(part.least for part in gang_spec.parts):
        return min(max(minimum, size - spare, 1), size) if minimum or spare else 0
    if gang_spec.later:
        return 0  # the later pods are created only once all of these are ready
    if not minimum and gang_spec.min_member:
        without_devices = sum(len(part.slots) for part in gang_spec.parts) - size  # the owner's minimum includes them
        minimum = max(1, gang_spec.min_member - without_devices)
    by_task = any(part.task_minimums for part in gang_spec.parts)
    if on_pods or by_task:
        minimum = max(minimum, size - spare)
    return min(minimum, size)


def _check_within_size(minimum: int, gang_spec: gang_specs.GangSpec, size: int) -> None:
    """Raise `BadInput` if the min-member annotation of an unstarted gang exceeds its number of pods."""
    most = (
        gang_spec.in_all_stages if gang_spec.in_all_stages > gang_spec.full else size
    )  # a smaller stage needs all pods
    # A started gang may shrink as pods succeed or its owner scales down, and continues with the remaining pods.
    started = any(indexed.pod.ungated for part in gang_spec.parts for indexed in part.indexed_pods)
    if minimum > max(most, gang_spec.full) and not started:
        raise bad_input.BadInput(
            f"is more than the gang's {reasons.format_count(most, 'pod')}",
            file=gang_spec.where,
            field=f"metadata.annotations[{names.MIN_MEMBER}]",
            value=str(minimum),
            remedy=f"write at most {most}",
        )


def _check_matches_group(minimum: int, gang_spec: gang_specs.GangSpec, gang_roles: Sequence[roles.Role]) -> None:
    """Raise `BadInput` if the min-member annotation contradicts the minimum of the gang's pod group."""
    if minimum and gang_spec.min_member > 1 and minimum != gang_spec.min_member:
        named = any(names.ROLE in pod.annotations for role in gang_roles for pod in _pods(role))
        may_wait = named and minimum < gang_spec.min_member and not any(part.role for part in gang_spec.parts)
        of_role = (
            "if it is meant as the minimum of one role, it applies once pods of another role exist; otherwise "
            if may_wait
            else ""
        )
        raise bad_input.BadInput(
            f"is {minimum}, but the group's own minimum is {gang_spec.min_member}",
            file=gang_spec.where,
            field=f"metadata.annotations[{names.MIN_MEMBER}]",
            remedy=f"{of_role}remove the annotation",
        )


def _tenant(gang_spec: gang_specs.GangSpec, members: Sequence[pods.Pod], objects: gang_specs.Objects) -> str:
    tenant = topology_requests.agreed(
        filter(None, (pod.labels.get(names.TENANT, "") for pod in members)),
        gang_spec.where,
        f"metadata.labels[{names.TENANT}]",
        gang_specs.latest(members) is not None,
    )
    above = gang_specs.labels(gang_spec.item).get(names.TENANT)
    above = above or batch_pod_groups.tenant(gang_families.one_of_each(members), objects, gang_spec.item)
    return gang_specs.tenant(objects, gang_spec.identity.namespace, tenant or "", above)


def _decisions(above: annotations.GangAnnotations, members: Sequence[pods.Pod]) -> Iterator[str]:
    """Yield the IDs that correlate a gang's placement and traces, from the owner's annotation and then from its pods' by rank."""
    yield from filter(None, (above.decision_id, *(pod.annotations.get(names.DECISION, "") for pod in members)))
