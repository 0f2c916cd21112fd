"""Converts a Kueue Workload to the gang that its future pods will form, for the admission check."""

import functools
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.controller.kueue import admission_check, annotated_sets, plain_pods, unannotated_pods
from scheduler.controller.lifecycle.views import gang_views, workload_priorities
from scheduler.core.model import annotations, gangs, names, node_constraints, requests
from scheduler.inputs.cluster import cached_objects, caches, fleet, ownership, webhook_lookup
from scheduler.inputs.node_rules import dynamic_resources, registry
from scheduler.inputs.objects import kueue, node_selection, pod_defaults, pods
from scheduler.inputs.workloads import (
    gang_builder,
    gang_specs,
    identities,
    kueue_domains,
    observed_gangs,
    operators,
    recognition,
    roles,
    topology_requests,
    well_known,
)
from scheduler.inputs.workloads.groups import batch_pod_groups

PLAIN = (well_known.KUEUE_POD_GROUP, "Pod")
"""The gang kinds whose pods exist before their Workload."""


POD_SET = plain_pods.POD_SET

WISHES = (
    names.REQUIRED_LEVEL,
    names.PREFERRED_LEVEL,
    names.MIN_MEMBER,
    well_known.KUEUE_REQUIRED,
    well_known.KUEUE_PREFERRED,
)
"""Annotations that are read from the templates of pod sets."""


class NoGang(ValueError):
    """The Workload needs no reservation: its pods are placed when they are created, or not by Muster."""


class Outdated(ValueError):
    """The Workload cannot be placed as Kueue currently admits it, but a later admission may succeed."""


def of(asked: kueue.Workload, view: gang_views.GangView, compiled: fleet.Compiled) -> observed_gangs.ObservedGang:
    """Return the gang that a Workload's pods will form.

    Raises
    ------
    NotYet
        The unparsed Workload, or an object that it needs, is not cached yet.
    NoGang, Outdated
    ValueError
        The Workload can never be planned. The message names the pod set and the remedy.
    """
    raw = _raw(asked, view)
    if raw is None:
        raise gang_specs.NotYet(f"Workload {asked.key}")
    try:
        return _gang(asked, raw, view, compiled)
    except bad_input.BadInput as problem:
        whole = _whole(asked, raw)
        if whole == asked:
            raise
        _gang(whole, raw, view, compiled)  # raises if the job is also invalid at its full size
        admitted, wanted = (sum(podset.count for podset in each.podsets) for each in (asked, whole))
        raise Outdated(
            f"Kueue has admitted {admitted} of {wanted} pods, which is not a valid gang: {problem}"
        ) from problem


def key(asked: kueue.Workload, view: gang_views.GangView) -> str:
    """Return the key of a Workload's gang, or of the first if its parts are scheduled separately; "" for none."""
    raw = _raw(asked, view)
    identity = identities.of_workload(raw) if raw is not None else None
    return identity.key if identity is not None else ""


def runs(asked: kueue.Workload, view: gang_views.GangView) -> bool:
    """Return whether a Workload's job has a bound, Muster-planned pod that is neither finished nor terminating."""
    name = key(asked, view)
    members = view.cache.gangs.members(name) if name else ()
    return any(
        pod.node and names.PLANNED_RANK in pod.annotations and not (pod.is_finished_or_abandoned or pod.deleting)
        for pod in members
    )


def annotated(asked: kueue.Workload, view: gang_views.GangView) -> tuple[str, frozenset[str]]:
    """Return the gang name that the check has to annotate, and the pod sets that get it, without resolving their claims."""
    raw = _raw(asked, view)
    identity = identities.of_workload(raw) if raw is not None else None
    if raw is None or identity is None or identity.kind != identities.ANNOTATED:
        return "", frozenset()
    asked = _completed(asked, raw, view)
    podsets = tuple(podset for podset in asked.podsets if podset.count and podset.template.has_devices)
    return identity.owner, frozenset(podset.name for podset in _of_gang(identity, podsets, asked))


def _raw(asked: kueue.Workload, view: gang_views.GangView) -> JsonObject | None:
    """Return the unparsed Workload, or None while its watch lags behind.

    A prebuilt Workload gets its future owner added.

    Kueue may admit a prebuilt Workload long before it reconciles the job and sets the owner.
    """
    raw: JsonObject | None = view.cache.store["workloads.raw"].get((asked.namespace, asked.name))
    if raw is None or not kueue.is_unclaimed(raw["metadata"]):
        return raw
    if not asked.unclaimed:
        return None
    owner = _naming(asked, view)
    return raw if owner is None else {**raw, "metadata": {**raw["metadata"], "ownerReferences": [owner]}}


def _naming(asked: kueue.Workload, view: gang_views.GangView) -> JsonObject | None:
    """Find the job that references a prebuilt Workload, and return an owner reference to it, or None."""
    for watch in (each.watches[0] for each in operators.registry().workloads.values() if each.is_job):
        for (namespace, name), item in view.cache.store[watch.store].items():
            named = gang_specs.annotations(item).get(kueue.PREBUILT) or gang_specs.labels(item).get(kueue.PREBUILT)
            if (namespace, named) == (asked.namespace, asked.name) and "deletionTimestamp" not in item["metadata"]:
                uid = item["metadata"]["uid"]
                return {
                    "apiVersion": watch.api_version,
                    "kind": watch.kind,
                    "name": name,
                    "uid": uid,
                    "controller": True,
                }
    return None


def _whole(asked: kueue.Workload, raw: JsonObject) -> kueue.Workload:
    """Return the Workload with its partially admitted pod sets restored to their full counts, without their assignments."""
    counts = {podset["name"]: podset["count"] for podset in raw["spec"]["podSets"] if podset.get("minCount")}
    podsets = (
        replace(podset, count=counts[podset.name], assignment=None)
        if podset.count < counts.get(podset.name, 0)
        else podset
        for podset in asked.podsets
    )
    return replace(asked, podsets=tuple(podsets))


def _gang(
    asked: kueue.Workload, raw: JsonObject, view: gang_views.GangView, compiled: fleet.Compiled
) -> observed_gangs.ObservedGang:
    """Predict a Workload's gang from the best source: its owner object, its existing plain pods, or its pod sets."""
    asked = _completed(asked, raw, view)
    every = asked.podsets
    identity, asked = _reservable(asked, raw, view, compiled)
    # A MultiKueue copy has no owner UID: its job is created only in the cluster that admits it.
    first, operator = None, operators.registry().workloads.get(identity.kind)
    if operator and asked.owner.uid:
        unfinished = operator.pod_sets_without_finished_pods(identity, asked.podsets, view.objects)
        asked = replace(asked, podsets=tuple(podset for podset in unfinished if podset.count) or asked.podsets)
        first = _of_owner(identity, asked, view, compiled)
    _check_shared_claims(identity, asked, view)
    if first is not None:
        return _bound(*first, asked, view, compiled)
    if identity.kind in PLAIN and (seen := _of_pods(identity, replace(asked, podsets=every), view, compiled)):
        return seen
    return _of_pod_sets(identity, asked, view, compiled)


def _reservable(
    asked: kueue.Workload, raw: JsonObject, view: gang_views.GangView, compiled: fleet.Compiled
) -> tuple[observed_gangs.Identity, kueue.Workload]:
    """Return a Workload's gang identity, and the Workload reduced to the pod sets that can use a device reservation.

    Raise `NoGang` if there are no such pod sets.
    """
    identity = identities.of_workload(raw)
    if identity is not None:
        _check_annotated(identity, asked, view)
        asked = _with_pod_details(identity, asked, view)
    podsets = tuple(podset for podset in asked.podsets if _has_devices(podset, asked, view, compiled))
    if not podsets:
        raise NoGang(f"the pods of Workload {asked.key} request no devices that Muster manages")
    _check_queue(asked, view)
    if identity is not None:
        asked = replace(asked, podsets=_of_gang(identity, podsets, asked))
        if asked.podsets and not _started_singly(asked, raw, view) and not _of_other_gangs(identity, asked, raw, view):
            return identity, asked
    raise NoGang(
        f"the pods of {asked.owner.kind or 'Workload'} {asked.owner.name or asked.key} are placed when they are created"
    )


def _check_annotated(identity: observed_gangs.Identity, asked: kueue.Workload, view: gang_views.GangView) -> None:
    """Raise if the job's existing pods lack the gang annotation: `NotYet` before admission, and `NoGang` after it."""
    if message := unannotated_pods.text(view.cache, identity, asked):
        raise NoGang(message) if asked.admitted else gang_specs.NotYet(message)


def _with_pod_details(
    identity: observed_gangs.Identity, asked: kueue.Workload, view: gang_views.GangView
) -> kueue.Workload:
    """Correct the templates of a plain pod group's Workload from its real pods. Return other Workloads unchanged."""
    if identity.kind != well_known.KUEUE_POD_GROUP:
        return asked
    members = view.cache.gangs.members(identity.key)
    asked = _without_old_pins(asked, members)
    asked = _with_preferences(asked, members)
    return _with_common_volumes(asked, members, view)


def _of_pod_sets(
    identity: observed_gangs.Identity, asked: kueue.Workload, view: gang_views.GangView, compiled: fleet.Compiled
) -> observed_gangs.ObservedGang:
    """Build a Workload's gang directly from its pod sets, with one role for each."""
    parts = tuple(_role(asked, podset, view, compiled) for podset in asked.podsets)
    gang = gangs.Gang(
        name=identity.key,
        roles=parts,
        min_member=min(_minimum(asked), sum(part.count for part in parts)),
    )
    sets = {podset.name: podset for podset in asked.podsets}
    operator = operators.registry().workloads.get(identity.kind)
    item = operator.find_owner_object(identity, view.objects) if operator else None
    if identity.kind == identities.ANNOTATED:
        item = operators.of(identity).object_with_gang_settings(identity, view.objects)
        above = annotations.parse_and_validate(
            gang_specs.annotations(item), f"{asked.owner.kind} {asked.owner.name}", includes_owner=False
        )
        gang = annotated_sets.as_planned(gang, sets)
        if above.required or above.preferred:
            gang = replace(gang, constraint=gangs.TopologyConstraint(above.required, above.preferred))
    owner = asked.owner if asked.owner.uid else pods.Owner()
    gang_spec = gang_specs.GangSpec(identity, owner, f"Workload {asked.key}", (), item or {})
    # Kueue copies only the specs of plain pods.
    plain = view.cache.gangs.members(identity.key) if identity.kind in PLAIN else ()
    coming = [pod for pod in plain if pod.has_devices and not (pod.is_finished_or_abandoned or pod.deleting)]
    gang = gang_builder.as_foreseen(gang, gang_spec, coming or [each.template for each in asked.podsets], view.objects)
    templates = {role.name: (sets.get(role.name) or sets[roles.origin(role.name)]).template for role in gang.roles}
    return _bound(observed_gangs.ObservedGang(identity, owner, gang), templates, asked, view, compiled)


def _of_pods(
    identity: observed_gangs.Identity, asked: kueue.Workload, view: gang_views.GangView, compiled: fleet.Compiled
) -> observed_gangs.ObservedGang | None:
    """Build the gang of a plain-pod Workload from the real pods, each with its own labels and volumes.

    Return None if the pods do not define a gang, or if its roles do not map one-to-one to Kueue's topology assignments.
    """
    coming = plain_pods.coming(identity, asked, view.cache)
    if not coming:
        return None
    members = [replace(pod, nodes=_flavored(pod.nodes, podset, asked, view)) for podset, pod in coming]
    wanted = functools.partial(view.wanted, compiled=compiled)
    with view.cache.unchanged():
        by_name = {pod.name: wanted(pod) for pod in members}  # errors propagate and become the check's answer
    [seen] = recognition.recognize(identity, members, view.objects, lambda pod: by_name[pod.name])
    sets = {pod.name: podset for podset, pod in coming}
    pairs = {(member.role, sets[member.pod.name].name) for member in seen.members}
    one_to_one = len(pairs) == len(dict(pairs)) == len({name for _, name in pairs})
    if seen.gang is None or (any(podset.assignment for podset in asked.podsets) and not one_to_one):
        return None
    within = _assigned(seen.gang, {member.role: sets[member.pod.name] for member in seen.members}, asked)
    gang = workload_priorities.given(seen.gang, asked, view.cache.queued_workloads.admission(asked))
    gang = gang_views.spelled(gang, compiled.spellings)
    owner = asked.owner if asked.owner.uid else pods.Owner()
    ruled = registry.with_inter_pod_constraints(
        observed_gangs.ObservedGang(identity, owner, gang, seen.members, within=within), view.context(compiled)
    )
    if ruled.problem:
        raise Outdated(ruled.problem)
    return replace(ruled, members=())


def is_promised(asked: kueue.Workload, cache: caches.ClusterCache) -> bool:
    """Return whether one of Muster's admission checks is Ready on a Workload."""
    return any(check.state == "Ready" for check in own_checks(asked, cache))


def has_started(asked: kueue.Workload, view: gang_views.GangView) -> bool:
    """Return whether an admitted Workload has no use for a reservation, because its pods started without Muster.

    Kueue adds a check to running jobs too, for example at the end of a bypass.
    """
    if not asked.admitted:
        return False
    members = view.cache.gangs.members(key(asked, view))
    if living := [pod for pod in members if pod.has_devices and not (pod.is_finished_or_abandoned or pod.deleting)]:
        return all(pod.node for pod in living)
    return not is_promised(asked, view.cache)


def own_checks(asked: kueue.Workload, cache: caches.ClusterCache) -> list[kueue.Check]:
    """Return a Workload's entries for Muster's admission checks."""
    checks = cache.store[kueue.CHECKS]
    ours = {name for (_, name), check in checks.items() if check.controller == admission_check.CONTROLLER}
    return [check for check in asked.checks if check.name in ours]


def _check_queue(asked: kueue.Workload, view: gang_views.GangView) -> None:
    """Raise `Outdated` if the pods would hold Kueue quota while they wait for a Volcano Queue to open."""
    if asked.admitted or runs(asked, view):
        return
    coming = [replace(podset.template, namespace=asked.namespace) for podset in asked.podsets]
    coming += (
        pod for pod in view.cache.gangs.members(key(asked, view)) if not (pod.is_finished_or_abandoned or pod.deleting)
    )
    if queue := batch_pod_groups.closed_queue(coming, view.objects):
        raise Outdated(f"waiting for {queue}")


def _check_shared_claims(identity: observed_gangs.Identity, asked: kueue.Workload, view: gang_views.GangView) -> None:
    """Raise `Outdated` if a shared claim cannot accept all the pods as consumers. They would hold quota and devices idle."""
    if asked.admitted:  # after admission, the pods themselves wait
        return

    def coming(workload: kueue.Workload) -> dynamic_resources.Coming:
        return ((replace(each.template, namespace=workload.namespace), each.count) for each in workload.podsets)

    promised = (
        (key(other, view), coming(other))
        for other in view.cache.store[kueue.WORKLOADS].values()
        if other.namespace == asked.namespace and other.uid != asked.uid and other.reserved
        if is_promised(other, view.cache) and not runs(other, view)
    )
    if claim_problem := dynamic_resources.full_for(identity.key, coming(asked), promised, view.cache):
        raise Outdated(f"waiting for {claim_problem}")


def _started_singly(asked: kueue.Workload, raw: JsonObject, view: gang_views.GangView) -> bool:
    """Return whether it is too late to add the gang annotation to a job that depends on the admission check for it.

    The check became Ready before a prebuilt Workload had its job, or under a Muster version that did not annotate.
    """
    if asked.owner.kind not in operators.registry().unwatched_jobs or not (
        asked.admitted or is_promised(asked, view.cache)
    ):
        return False
    updates = [update for check in raw["status"]["admissionChecks"] for update in check.get("podSetUpdates") or ()]
    notes = [update.get("annotations") or {} for update in updates]
    notes += [{**podset.template.annotations, **podset.template.labels} for podset in asked.podsets]
    return not any(names.GANG_NAME in each for each in notes)


def _of_other_gangs(
    identity: observed_gangs.Identity, asked: kueue.Workload, raw: JsonObject, view: gang_views.GangView
) -> bool:
    """Return whether a Workload's pods belong to a gang other than `identity`, and so could not use its reservation.

    Kueue does not copy the labels, annotations or owners of plain pods into their Workload.
    """
    if (operator := operators.of(identity)).has_uniform_pods:
        pod = replace(asked.podsets[0].template, namespace=asked.namespace, owner=asked.owner)
        nested = any(each is not operator for each in operators.owning(pod))
        return (
            nested
            or operator.is_owner_part_of_larger_gang(pod, view.objects)
            or operator.is_pod_independent_of_siblings(pod, view.objects)
        )
    if identity.kind not in PLAIN:
        return False
    owners = (owner["name"] for owner in raw["metadata"].get("ownerReferences") or () if owner.get("kind") == "Pod")
    theirs = (view.cache.gangs.gang_of((identity.namespace, name)) for name in owners)
    return any(gang is not None and gang.key != identity.key for gang in theirs)


def _of_gang(
    identity: observed_gangs.Identity, podsets: tuple[kueue.PodSet, ...], asked: kueue.Workload
) -> tuple[kueue.PodSet, ...]:
    """Return the pod sets whose pods will join this gang. Reserving for other sets would block their own pods."""
    written = {podset.name: identities.written_name(podset.template) for podset in podsets}
    named = identity.kind == identities.ANNOTATED and identity.owner in written.values()
    gang_name = identity.owner if named else ""
    own = tuple(podset for podset in podsets if written[podset.name] == gang_name)
    only_late = not named and all(podset.name == identities.late_pod_set(asked.owner.kind) for podset in own)
    return () if only_late else own


def _has_devices(
    podset: kueue.PodSet, asked: kueue.Workload, view: gang_views.GangView, compiled: fleet.Compiled
) -> bool:
    """Return whether a pod set is non-empty and requests devices that Muster places. kube-scheduler places other pods."""
    pod = replace(podset.template, namespace=asked.namespace)
    ungated = not ownership.has_opted_in_to_muster(pod, view.cache) or pod.scheduler in ownership.OTHER_SCHEDULERS
    if ungated and pod.plugin_devices and not pod.claims:
        return False  # without the gate, the pod could not be pinned to the reserved nodes
    return bool(podset.count) and roles.has_devices(view.wanted(pod, compiled))


def _completed(asked: kueue.Workload, raw: JsonObject, view: gang_views.GangView) -> kueue.Workload:
    """Return the Workload with its owner resolved and admission defaults, which also need capacity, applied to its templates."""
    whole = kueue.read_workload(pod_defaults.applied(raw, view.cache.pod_defaults(asked.namespace)))
    templates = {podset.name: podset.template for podset in whole.podsets}
    podsets = (replace(podset, template=templates.get(podset.name, podset.template)) for podset in asked.podsets)
    return replace(asked, podsets=tuple(podsets), owner=identities.owner_of_workload(raw["metadata"]))


def _without_old_pins(asked: kueue.Workload, members: Iterable[pods.Pod]) -> kueue.Workload:
    """Remove the node affinities that Muster added (pins) from the templates of a pod group's Workload.

    Kueue copies each template from an existing pod. If that pod was already placed, its pin does not apply to new pods.
    """
    wished = {pod.pinned for pod in members if not pod.ungated}

    def free(template: pods.Pod) -> pods.Pod:
        if not template.pinned or template.pinned in wished:
            return template
        return replace(template, nodes=node_selection.unpinned(template.nodes))

    return replace(asked, podsets=tuple(replace(podset, template=free(podset.template)) for podset in asked.podsets))


def _with_preferences(asked: kueue.Workload, members: Iterable[pods.Pod]) -> kueue.Workload:
    """Copy the pods' topology and minimum annotations into a pod group's Workload templates. Kueue copies only pod specs."""
    living_last = sorted(members, key=lambda pod: not (pod.is_finished_or_abandoned or pod.deleting))
    notes = {pod.annotations.get(POD_SET): pod.annotations for pod in living_last}

    def wishing(podset: kueue.PodSet) -> kueue.PodSet:
        declared = {key: value for key, value in notes.get(podset.name, {}).items() if key in WISHES}
        return replace(
            podset, template=replace(podset.template, annotations={**declared, **podset.template.annotations})
        )

    return replace(asked, podsets=tuple(map(wishing, asked.podsets)))


def _with_common_volumes(
    asked: kueue.Workload, members: Sequence[pods.Pod], view: gang_views.GangView
) -> kueue.Workload:
    """Remove per-pod volumes from a pod group's Workload templates. Kueue uses one pod's spec for the whole pod set."""

    def common(podset: kueue.PodSet) -> kueue.PodSet:
        own = [
            pod for pod in members if pod.annotations.get(POD_SET) == podset.name and not pod.is_finished_or_abandoned
        ]
        template = plain_pods.with_common_volumes(podset.template, own, view.cache)
        return replace(podset, template=template) if podset.count > 1 else podset

    return replace(asked, podsets=tuple(map(common, asked.podsets)))


def _bound(
    workload: observed_gangs.ObservedGang,
    templates: Mapping[str, pods.Pod],
    asked: kueue.Workload,
    view: gang_views.GangView,
    compiled: fleet.Compiled,
) -> observed_gangs.ObservedGang:
    """Constrain a gang to the flavors and topology domains that Kueue assigned, and apply its priority and node rules.

    Raises
    ------
    Outdated
        The assignment is for a different number of pods, or the node rules cannot be met.
    """
    assert workload.gang is not None
    named = {role.name: _pod_set(role.name, asked) for role in workload.gang.roles}
    flavored, by_role = [], {}
    for role in workload.gang.roles:
        podset, template = named[role.name], templates[role.name]
        add = functools.partial(_flavored, podset=podset, workload=asked, view=view)
        flavored.append(replace(role, request=role.request.map_node_constraints(add)))
        by_role[role.name] = replace(template, nodes=add(template.nodes))
    gang = replace(
        workload.gang, roles=tuple(flavored), decision_id=workload.gang.decision_id or _decision(workload, asked)
    )
    later = []
    for role in gang.later_stage_roles:
        add = functools.partial(_flavored, podset=_pod_set(role.name, asked), workload=asked, view=view)
        later.append(replace(role, request=role.request.map_node_constraints(add)))
    gang = workload_priorities.given(gang, asked, view.cache.queued_workloads.admission(asked))
    gang = gang_views.spelled(gangs.with_later_stage_roles(gang, later), compiled.spellings)
    within = (*workload.within, *_assigned(gang, named, asked))
    kept = registry.with_constraints_from_templates(
        replace(workload, gang=gang, within=within), by_role, view.context(compiled)
    )
    if kept.problem:
        raise Outdated(kept.problem)
    return kept


def _pod_set(role: str, asked: kueue.Workload) -> kueue.PodSet | None:
    sets = {podset.name: podset for podset in asked.podsets}
    renamed = (each.pod_set_names.get(role) for each in operators.registry().workloads.values())
    only = asked.podsets[0] if len(asked.podsets) == 1 else None
    return sets.get(next(filter(None, renamed), role)) or sets.get(roles.origin(role), only)


def _wanted(
    template: pods.Pod, role: str, asked: kueue.Workload, view: gang_views.GangView, compiled: fleet.Compiled
) -> requests.PodRequest:
    """Return the request of a role's future pods. Topology spread counts only the domains that their flavors allow."""
    if template.spreads_of_others:
        template = replace(template, nodes=_flavored(template.nodes, _pod_set(role, asked), asked, view))
    return view.wanted(template, compiled)


def _assigned(
    gang: gangs.Gang, sets: Mapping[str, kueue.PodSet | None], asked: kueue.Workload
) -> tuple[observed_gangs.AssignedDomain, ...]:
    """Return the topology domains that Kueue assigned to a gang's roles. `sets` maps each role to its pod set."""
    places: list[observed_gangs.AssignedDomain] = []
    for podset in {each.name: each for each in sets.values() if each is not None}.values():
        if podset.assignment is None:
            continue
        _check_slices(podset, podset.assignment, asked)
        together = podset.count > 1 and roles.shares_devices(podset.template)
        own = (role for role in gang.roles if sets[role.name] is podset)
        sharing = [kueue_domains.RoleRanks(role.name, role.count, together=together) for role in own]
        try:
            places += kueue_domains.places(podset.assignment, sharing, f"Workload {asked.key}, pod set {podset.name}")
        except ValueError as problem:
            raise Outdated(str(problem)) from problem
    return tuple(places)


def _check_slices(podset: kueue.PodSet, assignment: kueue.Assignment, asked: kueue.Workload) -> None:
    """Raise `Outdated` if Kueue's assignment omits the pods after the last full slice. Kueue would never ungate them."""
    places = assignment.count
    if places < podset.count and (podset.request.slice_size or podset.request.layers):
        raise Outdated(
            f"Workload {asked.key}, pod set {podset.name}: Kueue assigns nodes only to whole slices, which cover "
            f"{places} of {podset.count} pods, but the gang needs all of them; recreate the job with a pod count "
            "that is a multiple of the slice size"
        )


def _decision(workload: observed_gangs.ObservedGang, asked: kueue.Workload) -> str:
    """Return the decision ID that the webhook will give the Workload's pods, or "" if their owner is not a job."""
    owned = operators.of(workload.identity).is_job
    name = identities.base(workload.identity).name
    return webhook_lookup.shared_id(asked.owner.uid, asked.namespace, name) if owned else ""


def _flavored(
    own: node_constraints.NodeConstraints,
    podset: kueue.PodSet | None,
    workload: kueue.Workload,
    view: gang_views.GangView,
) -> node_constraints.NodeConstraints:
    """Add to a pod's node constraints the selectors and tolerations that Kueue will inject for flavors and checks.

    Raises
    ------
    NotYet
        A ResourceFlavor is not cached yet.
    """
    if podset is None:
        return own
    added = [nodes for name, nodes in workload.additions if name == podset.name]
    for name in podset.flavors:
        flavor: kueue.Flavor | None = view.cache.store[kueue.FLAVORS].get(("", name))
        if flavor is None:
            raise gang_specs.NotYet(f"ResourceFlavor {name}")
        added.append(flavor.nodes)
    return functools.reduce(node_selection.both, added, own)


def _of_owner(
    identity: observed_gangs.Identity, asked: kueue.Workload, view: gang_views.GangView, compiled: fleet.Compiled
) -> tuple[observed_gangs.ObservedGang, dict[str, pods.Pod]] | None:
    """Predict a gang from the Workload's owner object.

    Return its first separately scheduled part with devices, and each role's template. Return None if Kueue admitted
    different pod counts, or spread leaders and their followers over several domains or flavors. Capacity is then
    reserved for all pod sets as assigned, until the leaders exist.
    """
    defaults = view.cache.pod_defaults(asked.namespace)

    def complete(kind: str, namespace: str, name: str, stored: JsonObject | None) -> JsonObject | None:
        item: JsonObject | None = pod_defaults.applied(stored, defaults)
        return operator.owner_after_kueue_admission(item, asked) if item is not None and kind == identity.kind else item

    completed, operator = (
        cached_objects.CachedObjects(view.cache, complete),
        operators.registry().workloads[identity.kind],
    )

    def wanted(template: pods.Pod) -> requests.PodRequest:
        return _wanted(template, template.name.removeprefix(f"{identity.owner}-"), asked, view, compiled)

    stages = [
        (stage, templates)
        for stage, templates in recognition.with_templates(identity, completed, wanted)
        if stage.gang is not None and any(roles.has_devices(role.request) for role in stage.gang.roles)
    ]
    size = sum(stage.gang.size for stage, _ in stages if stage.gang)
    counts = (
        min(podset.count, 1) if roles.shares_devices(podset.template) else podset.count for podset in asked.podsets
    )
    if not stages or size != sum(counts):
        return None
    stage, _ = stages[0]
    first = stage.gang.roles if stage.gang else ()
    flavors, assignments = [each.flavors for each in asked.podsets], [each.assignment for each in asked.podsets]
    spread = any(kueue_domains.has_spread(role.followers, flavors, assignments) for role in first)
    return None if spread else stages[0]


def _minimum(asked: kueue.Workload) -> int:
    """Return the largest min-member annotation on the Workload's templates, or 0 if all pods are required.

    Kueue's ``minCount`` is ignored. It only limits partial admission, and all admitted pods form one gang.
    """
    declared = (
        annotations.parse_and_validate(podset.template.annotations, f"Workload {asked.key}", includes_owner=False)
        for podset in asked.podsets
    )
    return max(each.min_member or 0 for each in declared)


def _role(
    asked: kueue.Workload, podset: kueue.PodSet, view: gang_views.GangView, compiled: fleet.Compiled
) -> gangs.Role:
    where = f"Workload {asked.key}, pod set {podset.name}"
    declared = annotations.parse_and_validate(podset.template.annotations, where, includes_owner=False)
    notes = podset.template.annotations  # Kueue ignores these unless its topology feature gate is on
    constraint = gangs.TopologyConstraint(
        declared.required or podset.request.required or notes.get(well_known.KUEUE_REQUIRED, ""),
        declared.preferred or podset.request.preferred or notes.get(well_known.KUEUE_PREFERRED, ""),
        podset.request.group or notes.get(well_known.KUEUE_SET_GROUP, ""),
    )
    pod = replace(podset.template, namespace=asked.namespace)
    slices = podset.request.layers
    if podset.request.slice_size:
        slices = ((podset.request.slice_level, podset.request.slice_size),)
    count, request = roles.together(pod, podset.count, lambda pod: _wanted(pod, podset.name, asked, view, compiled))
    role = gangs.Role(
        podset.name, count, request, constraint, gangs.build_nested_segment(slices) if count > 1 else None
    )
    if (
        asked.owner.kind not in operators.registry().unwatched_jobs or count < 2
    ):  # for other owners, a segment may span pod sets
        return role
    own = topology_requests.of_role(pod.annotations, {}, gang_specs.RoleSpec(podset.name, where, (), ()), count)
    return replace(role, segment=role.segment or own.segment, spread=own.spread)
