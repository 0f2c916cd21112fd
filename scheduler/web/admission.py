"""What the gating webhook does to a pod at its creation, pure: a gate until there is a plan, and the labels to find it by.

A pod is gated when it asks a device plugin for accelerators, when one of its claims is ours, or when that is not known yet:
a claim template that was applied together with its pods has not reached our cache. The leader takes such a gate off as soon as
all claims turn out to be foreign. The other way round would be worse: on servers without device taints, a pod that comes
without a gate gets our devices from kube-scheduler. If the webhook does not answer at all, pods come without gate and labels;
they wait for the taint, and are adopted. Pods without devices get only a gate, where their gang may have to wait for room.

The same pod may be asked about twice (another webhook changed it) or never be kept (dry run): nothing is remembered, and
what is right already is left alone.
"""

import functools
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Protocol

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.common.http import admission_review, extender_messages
from scheduler.model import names
from scheduler.model.annotations import Contradiction, misspelt, read, unread
from scheduler.objects import extended_claims
from scheduler.web.pod_rules import (
    former_places,
    idle_annotations,
    limit_ranges,
    model_servers,
    pinned_spreads,
)
from scheduler.workloads import operators
from scheduler.workloads.groups import unread_keys

CLAIM = "ResourceClaim"
TEMPLATE = "ResourceClaimTemplate"

GROUPED = operators.registry().grouping_keys
"""Only pods with one of these are read whole for their gang, if they have no claims: all others are to cost nothing."""

Operation = dict[str, Any]

Trace = Callable[[str, str], str]
"""Returns the traceparent for a pod, by its decision id and the traceparent that it has; "" to leave it as it is."""


class ClusterLookup(Protocol):
    """What is known of the cluster. Every method answers from memory at once, and changes nothing."""

    def ours(self, namespace: str, kind: str, name: str) -> bool | None:
        """Return whether a ResourceClaim or ResourceClaimTemplate asks for our devices; None where it is not known.

        A lookup may have `owned` too, with the same arguments: whether it is known to ask for devices that were handed over.
        """

    def gang(self, pod: JsonObject) -> str:
        """Return the name of the pod's GangPlacement, "" if only a later look can decide it.

        `pod` is the object as it came, with ``metadata.namespace`` set; ``metadata.name`` is "" where the API server is
        going to make it from ``generateName``.

        Raises
        ------
        Contradiction
            Annotations of pod and owner together that cannot be followed; the pod is refused.
        ValueError
            The pod can't be read; it comes ungated, as the webhook's failure policy says.

        Notes
        -----
        A lookup may have `accompanies` too: whether a pod without claims waits until its gang has room.
        """

    def tenant(self, namespace: str) -> str:
        """Return the tenant of pods that name none: the namespace's, or else the namespace's name.

        A lookup may have `only_tenant` too: the tenant of all pods of a namespace whatever they name, "" for none.
        """

    def decision_id(self, pod: JsonObject, gang: str) -> str:
        """Return the decision id of the pod's owner or gang where there is one, else a new one."""

    def claimed_resources(self, node: str = "") -> Mapping[str, str]:
        """Return the extended resources that become claims, with their device classes.

        `node` is the one that a pod names itself. What a device plugin gives out there becomes no claim.

        A lookup may have `class_of` too: the class of the claim that any other resource becomes, "" for none. And
        `keeps_resource`: whether a namespace has opted out. And `plans_on_plugin`: whether a pod is gated for a resource
        that it keeps.
        """

    def limit_ranges(self, namespace: str) -> Sequence[JsonObject]:
        """Return the LimitRanges of a namespace."""


@dataclass(frozen=True, slots=True)
class GangMembership:
    """What ties a gated pod to the rest of its gang, as the pod has it afterwards.

    Attributes
    ----------
    traceparent : str
        "" where nothing is traced.
    """

    where: str
    gang: str
    decision_id: str
    traceparent: str = ""


@dataclass(frozen=True, slots=True)
class AdmissionVerdict:
    """What becomes of a pod.

    Attributes
    ----------
    denied : str
        Why it may not be created; "" where it may.
    patch : tuple of dict
        Operations of a JSON patch.
    accompanies : bool
        Whether it has no claims, and waits for a gang that may have some.
    """

    denied: str = ""
    patch: tuple[Operation, ...] = ()
    warnings: tuple[str, ...] = ()
    stamp: GangMembership | None = None
    accompanies: bool = False

    @property
    def outcome(self) -> str:
        """Return the word for it: ``denied``, ``gated`` or ``left``."""
        return "denied" if self.denied else "gated" if self.stamp or self.accompanies else "left"


def untraced(decision_id: str, given: str) -> str:
    """Return no traceparent for a pod: nothing is traced."""
    return ""


def decided(known: ClusterLookup, body: bytes | bytearray, trace: Trace = untraced) -> tuple[bytes, AdmissionVerdict]:
    """Answer one review, and return what was decided.

    Raises
    ------
    BadRequest
        Not a review of a pod.
    """
    asked = admission_review.read(body)
    if asked.operation != "CREATE" or asked.sub_resource:
        return admission_review.allowed(asked.uid), AdmissionVerdict()
    if asked.dry_run and (asked.kind.group, asked.kind.kind) == (names.GROUP, names.KIND):
        notes = admission_review.whole(asked)["metadata"].get("annotations")
        answered = tuple(_entries("annotations", notes, {names.WEBHOOK_ANSWERED: "true"}))
        return admission_review.allowed(asked.uid, answered), AdmissionVerdict()
    patch: tuple[Operation, ...] = ()
    pod, whole = admission_review.pod(asked), functools.partial(admission_review.whole, asked)
    if resources := _claimed(known, asked.namespace, pod.spec):
        try:
            limited = limit_ranges.named(known.limit_ranges(asked.namespace), pod, resources)
            pod, changed, patch = _with_claims(whole(), resources, limited)
        except (extended_claims.Unclaimable, limit_ranges.Forbidden) as error:
            return admission_review.denied(asked.uid, str(error)), AdmissionVerdict(denied=str(error))
        whole = functools.partial(dict, changed)
    verdict = judged(known, asked.namespace, pod, whole, trace)
    if verdict.denied:
        return admission_review.denied(asked.uid, verdict.denied), verdict
    if shares := unread_keys.on_template(pod.metadata.annotations or {}, pod.spec.scheduler_name):
        verdict = replace(verdict, warnings=(*shares, *verdict.warnings))
    return admission_review.allowed(asked.uid, (*patch, *verdict.patch), verdict.warnings), verdict


def _extended(spec: admission_review.Spec) -> Iterator[tuple[str, object]]:
    """Yield the extended resources that the containers of a pod name, with their amounts."""
    return (
        (resource, amount)
        for container in (*(spec.containers or ()), *(spec.init_containers or ()))
        if container.resources is not None
        for amounts in (container.resources.limits or {}, container.resources.requests or {})
        for resource, amount in amounts.items()
        if "/" in resource
    )


def _claimed(known: ClusterLookup, namespace: str, spec: admission_review.Spec) -> Mapping[str, str]:
    """Return the extended resources that become claims, with their classes; none if the pod asks for none of them."""
    asked = {resource for resource, _ in _extended(spec)}
    classes = dict(known.claimed_resources(spec.node_name))
    if hasattr(known, "class_of"):  # lookups that programs wrote for 0.1.0 have none
        classes |= {resource: name for resource in sorted(asked) if (name := known.class_of(resource))}
    if hasattr(known, "keeps_resource"):
        classes = {
            resource: name for resource, name in classes.items() if not known.keeps_resource(namespace, resource)
        }
    return {} if asked.isdisjoint(classes) else classes


def _asks_plugin(known: ClusterLookup, spec: admission_review.Spec) -> bool:
    """Return whether a pod without a node waits for a plan on the nodes of a device plugin."""
    if spec.node_name or not hasattr(known, "plans_on_plugin"):
        return False
    # The API server has written the amounts in their canonical form.
    asked = (resource for resource, amount in _extended(spec) if str(amount) != "0")
    return any(known.plans_on_plugin(resource, spec.scheduler_name) for resource in asked)


def _with_claims(
    pod: JsonObject, resources: Mapping[str, str], limited: Collection[str]
) -> tuple[admission_review.Pod, JsonObject, tuple[Operation, ...]]:
    """Return a pod with claims in the place of extended resources, twice, and the patch that makes it."""
    spec, patch = extended_claims.rewritten(pod["spec"], resources, limited)
    changed = {**pod, "spec": spec}
    return admission_review.from_whole(changed), changed, patch


def marked(known: ClusterLookup, body: bytes | bytearray) -> tuple[bytes, AdmissionVerdict]:
    """Answer a review of a pod that kube-scheduler places itself, and return what was decided.

    kube-scheduler asks its extender only about pods that request `names.SCORED`, so that all others cost nothing. It looks
    for the name alone: a request for 0 is fulfilled by every node, also where no extender is configured.

    Raises
    ------
    BadRequest
        Not a review of a pod.
    """
    asked = admission_review.read(body)
    pod = admission_review.pod(asked)
    if asked.operation != "CREATE" or asked.sub_resource or pod.spec.node_name or not pod.spec.containers:
        return admission_review.allowed(asked.uid), AdmissionVerdict()
    if not _is_scored(known, asked.namespace, pod.spec):
        return admission_review.allowed(asked.uid), AdmissionVerdict()
    verdict = AdmissionVerdict(patch=tuple(_mark(pod.spec.containers[0].resources)))
    return admission_review.allowed(asked.uid, verdict.patch), verdict


def _is_scored(known: ClusterLookup, namespace: str, spec: admission_review.Spec) -> bool:
    """Return whether a pod of an unmanaged namespace has asked for Muster: by its devices, or by its scheduler's name."""
    claims = spec.resource_claims or ()
    if spec.scheduler_name == names.KUBE_SCHEDULER or not hasattr(known, "owned"):
        return _waits(known, namespace, claims)
    return any(
        known.owned(namespace, CLAIM, claim.resource_claim_name)
        if claim.resource_claim_name
        else known.owned(namespace, TEMPLATE, claim.resource_claim_template_name)
        for claim in claims
    )


def _mark(resources: extender_messages.Resources | None) -> Iterator[Operation]:
    """Yield what has a container request 0 of the resource; of an extended resource the limit has to be the same."""
    place = ("spec", "containers", "0", "resources")
    if resources is None:
        yield _add(place, {"limits": {names.SCORED: "0"}, "requests": {names.SCORED: "0"}})
        return
    for field, amounts in (("limits", resources.limits), ("requests", resources.requests)):
        if amounts is None:
            yield _add((*place, field), {names.SCORED: "0"})
        elif names.SCORED not in amounts:
            yield _add((*place, field, names.SCORED), "0")


def judged(
    known: ClusterLookup,
    namespace: str,
    pod: admission_review.Pod,
    whole: Callable[[], JsonObject],
    trace: Trace = untraced,
) -> AdmissionVerdict:
    """Decide about a pod; `whole` gives all its fields, and is called only for pods that are gated.

    Raises
    ------
    BadRequest
        A pod that `known` can't read.
    """
    if not (_waits(known, namespace, pod.spec.resource_claims or ()) or _asks_plugin(known, pod.spec)):
        verdict = _without_devices(namespace, pod.metadata, whole)
        waits = not verdict.denied and _accompanies(known, pod, whole)
        return replace(verdict, patch=tuple(_gate(pod.spec)), accompanies=True) if waits else verdict
    if pod.spec.node_name:  # the API server refuses a gate beside a node
        return AdmissionVerdict(
            warnings=(
                f"Muster chooses only the devices of a pod that names its node itself ({pod.spec.node_name[:40]})",
            )
        )
    where = _where(namespace, pod.metadata)
    annotations = pod.metadata.annotations or {}
    try:
        _check(pod.metadata, where)
        entire = former_places.without(before := whole())
        if group := model_servers.gang(entire):
            metadata = entire["metadata"]
            entire = {
                **entire,
                "metadata": {**metadata, "annotations": {**(metadata.get("annotations") or {}), **group}},
            }
        stamp = _stamp(known, where, pod.metadata, entire, trace)
        stamps = _stamps(_tenant(known, namespace, pod.metadata), pod.metadata, stamp, group)
        patch = (*_freed(before, entire), *_gate(pod.spec), *_spreads(entire["spec"]), *stamps)
    except Contradiction as error:
        return AdmissionVerdict(denied=str(error))
    except ValueError as error:
        raise extender_messages.BadRequest(f"{where}: {error}") from error
    return AdmissionVerdict(patch=patch, warnings=unread(annotations), stamp=stamp)


def _where(namespace: str, metadata: admission_review.Metadata) -> str:
    return f"pod {namespace}/{metadata.name or metadata.generate_name + '*'}"


def _without_devices(
    namespace: str, metadata: admission_review.Metadata, whole: Callable[[], JsonObject]
) -> AdmissionVerdict:
    """Refuse a pod that asks Muster for a place and not for devices; one that a controller made is only warned of."""
    annotations = metadata.annotations or {}
    if not any(key.startswith(names.PREFIX) for key in annotations):
        return AdmissionVerdict()
    where, labels = _where(namespace, metadata), metadata.labels or {}
    faults = misspelt(annotations, labels, where)
    if not idle_annotations.may_have_devices({**labels, **annotations}, whole()["spec"]):
        faults += idle_annotations.faults(annotations, where)
    texts = tuple(map(str, faults))
    return AdmissionVerdict(warnings=texts) if _is_controlled(metadata) else AdmissionVerdict(denied="; ".join(texts))


def _accompanies(known: ClusterLookup, pod: admission_review.Pod, whole: Callable[[], JsonObject]) -> bool:
    """Return whether a pod without claims waits for its gang; lookups that programs wrote for 0.1.0 let none wait."""
    marked = {*(pod.metadata.labels or ()), *(pod.metadata.annotations or ())}
    if (
        pod.spec.node_name
        or pod.spec.resource_claims
        or marked.isdisjoint(GROUPED)
        or not hasattr(known, "accompanies")
    ):
        return False
    try:
        return bool(known.accompanies(whole()))
    except ValueError:
        return False  # the API server will say what is wrong with it


def _is_controlled(metadata: admission_review.Metadata) -> bool:
    return any(owner.controller for owner in metadata.owner_references or ())


def _check(metadata: admission_review.Metadata, where: str) -> None:
    """Refuse annotations that can't be followed, and misspelt ones where a person reads the answer.

    The pods of a controller come from a template that exists: to refuse them would end what ran until now.

    Raises
    ------
    Contradiction
    """
    annotations = metadata.annotations or {}
    read(annotations, where, whole=False)
    faults = () if _is_controlled(metadata) else misspelt(annotations, metadata.labels or {}, where)
    if faults:
        raise Contradiction(faults)


def _waits(known: ClusterLookup, namespace: str, claims: Sequence[extender_messages.PodClaim]) -> bool:
    """Return whether a pod with these claims has to wait for a plan."""
    return any(_may_be_ours(known, namespace, claim) for claim in claims)


def _may_be_ours(known: ClusterLookup, namespace: str, claim: extender_messages.PodClaim) -> bool:
    if claim.resource_claim_name:
        return known.ours(namespace, CLAIM, claim.resource_claim_name) is not False
    if claim.resource_claim_template_name:
        return known.ours(namespace, TEMPLATE, claim.resource_claim_template_name) is not False
    return True  # a kind of reference that is newer than this version


def _gate(spec: admission_review.Spec) -> Iterator[Operation]:
    gates = spec.scheduling_gates or ()
    if all(gate.name != names.GATE for gate in gates):
        gate = {"name": names.GATE}
        yield _add(("spec", "schedulingGates", "-"), gate) if gates else _add(("spec", "schedulingGates"), [gate])


def _freed(before: JsonObject, after: JsonObject) -> Iterator[Operation]:
    """Yield what takes a former place off a pod."""
    notes = before["metadata"].get("annotations") or {}
    for key in former_places.PLANNED:
        if key in notes and key not in after["metadata"]["annotations"]:
            yield {"op": "remove", "path": _pointer(("metadata", "annotations", key))}
    if names.PLANNED_RANK in notes:
        yield _add(("spec", "affinity"), after["spec"]["affinity"])


def _spreads(spec: JsonObject) -> Iterator[Operation]:
    for index in pinned_spreads.to_ignore(spec):
        yield _add(("spec", "topologySpreadConstraints", str(index), "nodeAffinityPolicy"), "Ignore")


def _stamp(
    known: ClusterLookup, where: str, metadata: admission_review.Metadata, whole: JsonObject, trace: Trace
) -> GangMembership:
    """Return the pod's gang, decision id and trace; those that it has already are kept."""
    annotations, gang = metadata.annotations or {}, known.gang(whole)
    decision_id = annotations.get(names.DECISION) or known.decision_id(whole, gang)
    given = annotations.get(names.TRACEPARENT, "")
    return GangMembership(where, gang, decision_id, trace(decision_id, given) or given)


def _tenant(known: ClusterLookup, namespace: str, metadata: admission_review.Metadata) -> str:
    """Return whose a pod is; the lookups that programs wrote for release 0.1.0 know of no only tenant."""
    only = known.only_tenant(namespace) if hasattr(known, "only_tenant") else ""
    return only or (metadata.labels or {}).get(names.TENANT) or known.tenant(namespace)


def _stamps(
    tenant: str,
    metadata: admission_review.Metadata,
    stamp: GangMembership,
    group: Mapping[str, str],
) -> Iterator[Operation]:
    """Yield the labels and the annotations.

    The gang label is ours alone: a pod that names another's gang would otherwise be taken for its member.
    """
    labels = metadata.labels or {}
    wanted = {names.GANG: stamp.gang} if stamp.gang else {}
    wanted[names.TENANT] = tenant
    if not stamp.gang and names.GANG in labels:
        yield {"op": "remove", "path": _pointer(("metadata", "labels", names.GANG))}
    yield from _entries("labels", metadata.labels, wanted)
    notes = {names.DECISION: stamp.decision_id, **group}
    if stamp.traceparent:
        notes[names.TRACEPARENT] = stamp.traceparent
    yield from _entries("annotations", metadata.annotations, notes)


def _entries(field: str, there: Mapping[str, str] | None, wanted: Mapping[str, str]) -> Iterator[Operation]:
    """Yield what brings entries into a map of the metadata that may be missing, null, or right already."""
    if there is None and wanted:
        yield _add(("metadata", field), dict(wanted))
        return
    for key, value in wanted.items():
        if there is None or there.get(key) != value:
            yield _add(("metadata", field, key), value)


def _add(path: Sequence[str], value: Any) -> Operation:
    return {"op": "add", "path": _pointer(path), "value": value}


def _pointer(path: Sequence[str]) -> str:
    """Return a JSON pointer (RFC 6901), in which ~ and / of a key are written ~0 and ~1."""
    return "".join("/" + part.replace("~", "~0").replace("/", "~1") for part in path)
