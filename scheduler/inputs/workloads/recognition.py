"""Derives `ObservedGang` values from pods and their owner objects.

The entry point is `recognize`. Pods with the same identity (`identities.of`) form one gang, or several if their owner
starts them in stages. Recognition is stateless and uses only the objects that currently exist.

A gang is planned only when all its pods exist, even if it may start with fewer, because controllers are still creating
the rest. ``min-member`` only lets a gang start with fewer pods when capacity is short.
"""

import itertools
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from scheduler.common import bad_input
from scheduler.core.model import annotations, names, reasons, requests
from scheduler.inputs.claims import needs
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import (
    follower_templates,
    gang_builder,
    gang_specs,
    identities,
    kueue_domains,
    observed_gangs,
    operators,
    pod_quorums,
    ranks,
    roles,
    well_known,
)
from scheduler.inputs.workloads.groups import group_rules, shared_groups

type RequestOf = Callable[[pods.Pod], requests.PodRequest]
"""Computes a pod's request. It raises `NotYet` while the pod's claims are missing, and ValueError if they are invalid."""


NOTHING_LEFT = "nothing: all pods have finished"


def recognize(
    identity: observed_gangs.Identity,
    members: Sequence[pods.Pod],
    objects: gang_specs.Objects,
    request_of: RequestOf,
    foresee: follower_templates.Foresee | None = None,
    hopeless: roles.Hopeless | None = None,
) -> tuple[observed_gangs.ObservedGang, ...]:
    """Derive the gang, or one gang per startup stage, from the pods that share an identity.

    Parameters
    ----------
    identity : Identity
        The result of `identities.of` for the pods.
    members : sequence of Pod
        All pods with that identity, including finished and terminating pods, in any order.
    foresee : callable, optional
        Predicts requests from templates. Without it, no capacity is reserved for followers that have their own
        template.
    hopeless : callable, optional
        Detects groups that can never fit. Without it, a gang that needs only some of its groups always requires the
        smallest.

    Returns
    -------
    tuple of ObservedGang
        At least one stage, the first named by `identities.base`. Errors are reported in the stages, and a stage can be
        planned if it is `ObservedGang.complete`.
    """
    identity = identities.base(identity)
    ordered = sorted(members, key=lambda pod: (pod.name, pod.uid))
    try:
        stages = _build_gang_specs(identity, ordered, objects)
        share = shared_groups.share(stages, ordered, objects)
    except ValueError as error:
        return (_failed(observed_gangs.ObservedGang(identity, pods.Owner(), None, _present(ordered)), error),)
    if any(stage.suspended for stage in stages):
        waits = f"{stages[0].where} to be resumed (spec.suspend)"
        return (observed_gangs.ObservedGang(identity, stages[0].owner, None, _present(ordered), waiting_for=waits),)
    if not any(part.slots for stage in stages for part in stage.parts):
        left = _present(ordered)
        return (observed_gangs.ObservedGang(identity, stages[0].owner, None, left, waiting_for=NOTHING_LEFT),)
    everyone = [indexed.pod for stage in stages for part in stage.parts for indexed in part.indexed_pods]
    seen = [_workload(stage, everyone, objects, request_of, foresee, hopeless) for stage in stages]
    seen = _with_kept_ranks(stages, seen)
    if share is not None:
        seen[0] = replace(seen[0], share=share)
    behind = operators.of(identity).stages_waiting_for_first(stages)
    leaders = {stage.identity: (stage.leader or identity).name for stage in stages if stage.identity in behind}
    return tuple(
        replace(stage, waiting_for=f"the start of the first stage, {leaders[stage.identity]}", unbindable=True)
        if stage.complete and stage.identity in leaders
        else stage
        for stage in seen
    )


def expected(
    identity: observed_gangs.Identity, objects: gang_specs.Objects, request_of: RequestOf
) -> tuple[observed_gangs.ObservedGang, ...]:
    """Predict an owner's gangs from its pod templates, even while it is suspended.

    The result equals the gangs of the real pods if these match their templates, so the pods find the devices reserved
    for their Kueue Workload. `request_of` is called with template pods, which have no UID. Priorities come from the
    templates as `objects` returns them.

    Raises
    ------
    ValueError
        The owner is missing (`NotYet`), is invalid or has no templates.
    """
    return tuple(stage for stage, _ in with_templates(identity, objects, request_of))


def with_templates(
    identity: observed_gangs.Identity, objects: gang_specs.Objects, request_of: RequestOf
) -> Iterator[tuple[observed_gangs.ObservedGang, dict[str, pods.Pod]]]:
    """Predict an owner's gangs from its templates, and yield each with a template pod for every role."""
    for gang_spec in _build_gang_specs(identities.base(identity), (), objects):
        several = [roles.expected(part, gang_spec.identity, request_of) for part in gang_spec.parts if part.slots]
        several = [role for role in several if role.request and roles.has_devices(role.request)] or several
        several = [follower_templates.foreseen(role, gang_spec.identity, request_of) for role in several]
        if several:
            ordered = roles.in_order(several, gang_specs.annotations(gang_spec.item), gang_spec)
            gang, made = gang_builder.of(gang_spec, ordered, objects), {role.name for role in several}
            apart = tuple(rule for rule in gang_spec.roles_apart if made.issuperset(rule.roles))
            gang = gang and replace(gang, roles_apart=apart)
            gang = gang and follower_templates.with_later_stages(gang, gang_spec, objects, request_of)
            stage = observed_gangs.ObservedGang(gang_spec.identity, gang_spec.owner, gang, within=gang_spec.within)
            yield stage, {role.name: pod for role in ordered for pod in role.by_position.values()}


def _build_gang_specs(
    identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
) -> list[gang_specs.GangSpec]:
    stages = operators.of(identity).build_gang_specs(identity, members, objects)
    return [group_rules.with_topology(stage, objects) for stage in stages]


def _with_kept_ranks(
    stages: Sequence[gang_specs.GangSpec], seen: Sequence[observed_gangs.ObservedGang]
) -> list[observed_gangs.ObservedGang]:
    """Renumber a workload's gangs so that running pods keep their ranks. Gangs that share a rank sequence must be adjacent."""
    pairs = zip(stages, seen, strict=True)
    together = itertools.groupby(pairs, key=lambda pair: pair[0].ranked_with or pair[0].identity.name)
    return [stage for _, run in together for stage in ranks.kept([stage for _, stage in run])]


def _present(members: Sequence[pods.Pod]) -> tuple[observed_gangs.Member, ...]:
    """Return the unfinished pods as members with provisional ranks. They may hold devices while real ranks are unknown."""
    living = [member for member in members if not member.is_finished_or_abandoned]
    return tuple(observed_gangs.Member(rank, "", rank, member) for rank, member in enumerate(living))


def _workload(
    gang_spec: gang_specs.GangSpec,
    everyone: Sequence[pods.Pod],
    objects: gang_specs.Objects,
    request_of: RequestOf,
    foresee: follower_templates.Foresee | None,
    hopeless: roles.Hopeless | None,
) -> observed_gangs.ObservedGang:
    """Derive the current state of one gang, which may be one startup stage of a workload, from its owner and pods.

    Errors are reported in the result, so they do not affect other stages.

    `everyone` lists the pods of all stages, because a PodGroup may span them.
    """
    gang_spec = roles.without_refused(gang_spec, request_of)
    listed_pods = [indexed.pod for part in gang_spec.parts for indexed in part.indexed_pods]
    bare = observed_gangs.ObservedGang(
        gang_spec.identity, gang_spec.owner, None, _present(listed_pods), min_member=gang_spec.min_member
    )
    try:
        group_rules.check_alike(listed_pods, objects)
        foreseen = [
            follower_templates.foreseen(role, gang_spec.identity, foresee)
            for role in roles.of(gang_spec, request_of, hopeless)
        ]
        gang_roles = kueue_domains.without_followers(foreseen, objects)
        members = tuple(_members(gang_roles))
        by_kueue = tuple(kueue_domains.assigned(gang_roles, objects, staged=True))
        near = () if by_kueue and gang_spec.leader else _of_roles(gang_spec.within, gang_roles)
        bare = replace(bare, members=members, within=(*near, *by_kueue))
        if not gang_roles:
            return replace(bare, waiting_for=NOTHING_LEFT)
        size, present = sum(role.count for role in gang_roles), len(members) + objects.surplus(gang_spec.identity)
        short = tuple(roles.below_minimums(gang_roles))
        short += (gang_spec.lacks,) if gang_spec.lacks and present >= size else ()
        waits = "; ".join(dict.fromkeys(_waiting(gang_spec, gang_roles, size, present, short)))
        gated = (member.pod for member in members if names.GATE in member.pod.gates)
        lacks = pod_quorums.lacking(gated, everyone, objects)
        if (
            waits
            and lacks
            and not operators.of(gang_spec.identity).has_uniform_pods
            and any(map(gang_specs.has_succeeded, listed_pods))
        ):
            waits = lacks  # the missing pods succeeded and will not be recreated
        lacks = "" if waits else lacks
        gang = gang_builder.of(gang_spec, gang_roles, objects)
        return replace(
            bare,
            gang=gang and follower_templates.with_later_stages(gang, gang_spec, objects, foresee),
            missing=size - present,
            waiting_for=waits or lacks,
            unbindable=bool(lacks),
            role_is_short=bool(short),
            of_jobs=frozenset(role.name for role in gang_roles if role.of_jobs),
        )
    except gang_specs.NotYet as missing:
        return replace(_failed(bare, missing), role_is_short=isinstance(missing, gang_specs.Unfilled))
    except bad_input.BadInput as problem:
        gated_by_kueue = [
            pod
            for pod in listed_pods
            if well_known.KUEUE_TOPOLOGY_GATE in pod.gates and not pod.is_finished_or_abandoned
        ]
        if gated_by_kueue and any(
            pod.nodes != gated_by_kueue[0].nodes
            for pod in listed_pods
            if well_known.KUEUE_TOPOLOGY_GATE not in pod.gates
        ):
            # The pods differ only temporarily, while Kueue adds their node selectors one by one.
            return replace(bare, waiting_for=_gate_of(gated_by_kueue[0]))
        return _failed(bare, problem)
    except ValueError as problem:
        named = any(path.startswith(gang_spec.where) for path in _paths(problem))
        return replace(_failed(bare, problem), problem=str(problem) if named else f"{gang_spec.where}: {problem}")


def _paths(error: ValueError) -> list[str]:
    """Return the object or field paths that an error refers to."""
    if isinstance(error, annotations.InvalidAnnotationsError):
        return [fault.file for fault in error.faults]
    return [error.where] if isinstance(error, needs.RequestError) else []


def _failed(bare: observed_gangs.ObservedGang, error: ValueError) -> observed_gangs.ObservedGang:
    """Record an error on a gang: as `waiting_for` if something does not exist yet, and otherwise as the validation `problem`."""
    error = error.with_traceback(None)  # its frames would keep every pod of the gang in memory
    if isinstance(error, gang_specs.NotYet):
        return replace(bare, waiting_for=str(error), error=error)
    return replace(bare, problem=str(error), error=error)


def _of_roles(
    within: Sequence[observed_gangs.AssignedDomain], gang_roles: Sequence[roles.Role]
) -> Iterator[observed_gangs.AssignedDomain]:
    """Yield a copy of each assigned domain for every role into which its template's pods were split."""
    for domain in within:
        yield from (replace(domain, role=role.name) for role in gang_roles if role.part.role == domain.role)


def _members(gang_roles: Sequence[roles.Role]) -> Iterator[observed_gangs.Member]:
    first = 0
    for role in gang_roles:
        for index in sorted(role.by_position):
            number = role.numbers[index] if role.numbers else -1
            yield observed_gangs.Member(first + index, role.name, index, role.by_position[index], number)
        first += role.count


def _waiting(
    gang_spec: gang_specs.GangSpec, gang_roles: Sequence[roles.Role], size: int, present: int, short: Sequence[str]
) -> Iterator[str]:
    """Yield a description of each thing that a gang waits for. `short` describes roles below their own minimums."""
    if present < size:
        yield (gang_spec.lacks or f"{size - present} of {reasons.format_count(size, 'pod')}") + _in_turn(
            gang_spec, gang_roles
        )
    for role in gang_roles:
        if role.unread:
            yield role.unread
        leaving = [pod for pod in role.by_position.values() if pod.deleting]
        if leaving:
            yield f"the replacement of pod {leaving[0].key}, which is being deleted"
    yield from short
    yield from _gates(gang_roles)
    if any(not (where.domain or where.node) for where in gang_spec.within):
        yield "a node for the leader"


def _in_turn(gang_spec: gang_specs.GangSpec, gang_roles: Sequence[roles.Role]) -> str:
    """Return a message suffix if a StatefulSet may be waiting for its one unbound pod before creating the next, else ""."""
    members = [pod for role in gang_roles for pod in role.by_position.values()]
    waiting = [pod for pod in members if pod.owner.kind == "StatefulSet" and not pod.node]
    if len(waiting) != 1 or operators.of(gang_spec.identity).has_templates:  # these create all pods at once
        return ""
    [pod] = waiting
    rule = f"creates the next one when {pod.name} is ready, unless its podManagementPolicy is Parallel"
    return f" (StatefulSet {pod.namespace}/{pod.owner.name} {rule})"


def _gates(gang_roles: Sequence[roles.Role]) -> Iterator[str]:
    """Yield a message for the first pod that has another controller's scheduling gate. Its devices would sit idle.

    Kueue removes its topology gate when it adds a host selector to the pod. Only then is the pod's host certain,
    because Kueue assigns hosts in arbitrary order if it cannot read ranks.
    """
    for role in gang_roles:
        for pod in role.by_position.values():
            if foreign_gate(pod):
                yield _gate_of(pod)
                return


def _gate_of(pod: pods.Pod) -> str:
    return f"the gate {foreign_gate(pod)} of pod {pod.key} to be removed by its owner"


def foreign_gate(pod: pods.Pod) -> str:
    """Return the pod's first scheduling gate that is not Muster's, or ""."""
    return next((gate for gate in pod.gates if gate != names.GATE), "")


def strange_gate(pod: pods.Pod) -> str:
    """Return the pod's first scheduling gate other than Muster's and Kueue's short-lived topology gate, or ""."""
    return next((gate for gate in pod.gates if gate not in (names.GATE, well_known.KUEUE_TOPOLOGY_GATE)), "")
