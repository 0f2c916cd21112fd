"""The pod webhook's logic, without I/O: add a scheduling gate and gang labels to new pods.

A pod is gated if it requests device plugin accelerators, or if a claim requests Muster's devices or is not cached yet,
as when a template is applied together with its pods. The leader removes the gate if all claims turn out to be for other
devices. Not gating would be worse: without device taints, kube-scheduler would allocate Muster's devices to the pod. If
the webhook is down, pods get no gate or labels; the taint keeps them pending until Muster adopts them. Pods without
devices get only a gate, and only if their gang may have to wait for capacity.

The logic is stateless and idempotent, because of webhook reinvocation and dry runs.
"""

import functools
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Protocol

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.common.http import admission_review, extender_messages
from scheduler.core.model import names, other_owners
from scheduler.core.model.annotations import (
    InvalidAnnotationsError,
    find_misspelled_keys,
    parse_and_validate,
    warnings_about_ignored_annotations,
)
from scheduler.endpoints.webhook.pod_rules import (
    former_places,
    ineffective_annotations,
    limit_ranges,
    marker_resources,
    model_servers,
    pinned_spreads,
)
from scheduler.inputs.objects import extended_claims, pods
from scheduler.inputs.workloads import operators
from scheduler.inputs.workloads.groups import unread_keys

CLAIM = "ResourceClaim"
TEMPLATE = "ResourceClaimTemplate"

GROUPING_KEYS = operators.registry().grouping_keys
"""Label and annotation keys that group pods. For speed, a pod without claims is checked for a gang only if it has one."""

type PatchOperation = dict[str, Any]

type Trace = Callable[[str, str], str]
"""Maps (decision id, existing traceparent) to the pod's traceparent, or to "" to leave it unchanged."""

type Warn = Callable[[JsonObject], Iterable[str]]
"""Maps a pod spec to the warnings about its `schedulerName`."""

type ClaimReferences = Sequence[tuple[str, str]]
"""The kind and name of each of a pod's claims or templates. They are looked up together, as they share one budget."""


class ClusterLookup(Protocol):
    """The webhook's read-only view of the cluster cache. No method does I/O."""

    def requests_muster_devices(self, namespace: str, references: ClaimReferences) -> bool | None:
        """Return whether any of a pod's claims requests Muster's devices, or None if unknown."""

    def gang_name_of_pod(self, pod: JsonObject) -> str:
        """Return the name of the pod's GangPlacement, or "" if it cannot be determined yet.

        `pod` is the object under review, with `metadata.namespace` set. Its name is "" if it uses `generateName`.

        Raises
        ------
        InvalidAnnotationsError
            The annotations of the pod and its owner conflict. The pod is denied.
        ValueError
            The pod is malformed. The webhook's failure policy admits it without a gate.
        """

    def tenant_of_namespace(self, namespace: str) -> str:
        """Return a namespace's default tenant: the configured one, or else the namespace's name."""

    def decision_id(self, pod: JsonObject, gang: str) -> str:
        """Return the ID that correlates the logs and traces of a pod's gang: that of its owner or gang, else a new one."""

    def resources_to_convert_to_claims(self, node: str = "") -> Mapping[str, str]:
        """Return the extended resources that the webhook converts to claims, mapped to their DeviceClasses.

        `node` is the pod's `nodeName`, if set. Resources that a device plugin serves there are not converted.
        """

    def applicable_conversions(self, spec: JsonObject, classes: Mapping[str, str]) -> Mapping[str, str]:
        """Return the conversions without those of NICs that the pod should get from a device plugin."""

    def requests_muster_only_devices(self, namespace: str, references: ClaimReferences) -> bool:
        """Return whether any of a pod's claims certainly requests devices that only Muster may allocate."""

    def may_use_muster_driver_gpus(self, namespace: str, references: ClaimReferences) -> bool | None:
        """Return whether any of a pod's claims may take GPUs of Muster's own driver, or None if unknown."""

    def must_wait_for_gang(self, pod: JsonObject) -> bool:
        """Return whether a pod without claims must wait for its gang to fit."""

    def enforced_tenant_of_namespace(self, namespace: str) -> str:
        """Return the tenant that overrides the labels of a namespace's pods, or an empty string."""

    def class_for_unconfigured_resource(self, resource: str) -> str:
        """Return the DeviceClass to claim for an extended resource that is not configured, or "" for no claim."""

    def opts_out_of_claim_conversion(self, namespace: str, resource: str) -> bool:
        """Return whether a namespace has opted out of having an extended resource converted to claims."""

    def schedules_plugin_resource(self, resource: str, scheduler: str) -> bool:
        """Return whether Muster places a pod that requests `resource` from a device plugin and uses `scheduler`."""

    def limit_ranges(self, namespace: str) -> Sequence[JsonObject]:
        """Return the LimitRanges of a namespace."""


@dataclass(frozen=True, slots=True)
class GangMembership:
    """The gang name, log correlation ID and traceparent ("" without tracing) that the webhook assigns to a gated pod."""

    where: str
    gang: str
    decision_id: str
    traceparent: str = ""


@dataclass(frozen=True, slots=True)
class AdmissionVerdict:
    """The webhook's decision about a pod.

    Attributes
    ----------
    denied : str
        The reason for denying the pod, or "" if it is admitted.
    patch : tuple of dict
        JSON patch operations.
    waits_for_gang : bool
        Whether the pod has no claims, and is gated only to wait for its gang.
    """

    denied: str = ""
    patch: tuple[PatchOperation, ...] = ()
    warnings: tuple[str, ...] = ()
    membership: GangMembership | None = None
    waits_for_gang: bool = False

    @property
    def outcome(self) -> str:
        """The outcome label for metrics: `denied`, `gated` or `left` (not gated)."""
        if self.denied:
            return "denied"
        return "gated" if self.membership or self.waits_for_gang else "left"


def no_traceparent(decision_id: str, pod_traceparent: str) -> str:
    """Return an empty traceparent. This is the `Trace` callback when tracing is off."""
    return ""


def review_pod(
    lookup: ClusterLookup,
    body: bytes | bytearray,
    make_traceparent: Trace = no_traceparent,
    warnings_for_pod_spec: Warn = lambda _: (),
) -> tuple[bytes, AdmissionVerdict]:
    """Handle a pod's AdmissionReview: convert extended resources to claims, then gate and label it, or deny it.

    Returns the encoded response and the verdict. Raises `BadRequest` if the body is not a review of a pod.
    """
    asked = admission_review.read(body)
    if asked.operation != "CREATE" or asked.sub_resource:
        return admission_review.allowed(asked.uid), AdmissionVerdict()
    if asked.dry_run and (asked.kind.group, asked.kind.kind) == (names.GROUP, names.KIND):
        notes = admission_review.whole(asked)["metadata"].get("annotations")
        answered = tuple(_metadata_merge_patch("annotations", notes, {names.WEBHOOK_ANSWERED: "true"}))
        return admission_review.allowed(asked.uid, answered), AdmissionVerdict()
    patch: tuple[PatchOperation, ...] = ()
    pod, whole = admission_review.pod(asked), functools.partial(admission_review.whole, asked)
    if resources := _resources_to_convert_to_claims(lookup, asked.namespace, pod.spec):
        try:
            limited = limit_ranges.named(lookup.limit_ranges(asked.namespace), pod, resources)
            written = whole()
            resources = lookup.applicable_conversions(written["spec"], resources)
            pod, changed, patch = _convert_resources_to_claims(written, resources, limited)
        except (extended_claims.Unclaimable, limit_ranges.Forbidden) as error:
            return admission_review.denied(asked.uid, str(error)), AdmissionVerdict(denied=str(error))
        whole = functools.partial(dict, changed)
    verdict = decide_pod_admission(lookup, asked.namespace, pod, whole, make_traceparent)
    if verdict.denied:
        return admission_review.denied(asked.uid, verdict.denied), verdict
    if shares := unread_keys.on_template(pod.metadata.annotations or {}, pod.spec.scheduler_name):
        verdict = replace(verdict, warnings=(*shares, *verdict.warnings))
    if pod.spec.scheduler_name not in (None, pods.DEFAULT_SCHEDULER):
        verdict = replace(verdict, warnings=(*warnings_for_pod_spec(whole()["spec"]), *verdict.warnings))
    patch = (*patch, *verdict.patch, *_driver_upgrade_marker_patch(lookup, asked.namespace, pod))
    return admission_review.allowed(asked.uid, patch, verdict.warnings), verdict


def _driver_upgrade_marker_patch(
    lookup: ClusterLookup, namespace: str, pod: admission_review.Pod
) -> Iterator[PatchOperation]:
    """Yield the JSON patch that marks a pod for eviction in GPU driver upgrades, only if it may use Muster's GPUs.

    The mark is the resource `other_owners.UPGRADE_MARKER`, and it is removed from any other pod. A DaemonSet gets
    no benefit of the doubt: the GPU Operator cannot evict its pods, so the upgrade would fail.
    """
    uses = _may_use_muster_driver_gpus(lookup, namespace, pod.spec)
    if uses is None:
        uses = all(owner.kind != "DaemonSet" for owner in pod.metadata.owner_references or ())
    change = marker_resources.add if uses else marker_resources.remove
    return change(pod.spec.containers or (), other_owners.UPGRADE_MARKER)


def _may_use_muster_driver_gpus(lookup: ClusterLookup, namespace: str, spec: admission_review.Spec) -> bool | None:
    return bool(spec.resource_claims) and lookup.may_use_muster_driver_gpus(
        namespace, _claim_references(spec.resource_claims or ())
    )


def _claim_references(claims: Sequence[extender_messages.PodClaim]) -> ClaimReferences:
    """Return what the entries of `spec.resourceClaims` refer to. A newer kind of reference has the name ""."""
    return [
        (CLAIM, each.resource_claim_name)
        if each.resource_claim_name
        else (TEMPLATE, each.resource_claim_template_name or "")
        for each in claims
    ]


def _extended_resource_requests(spec: admission_review.Spec) -> Iterator[tuple[str, object]]:
    """Yield the extended resources that the containers of a pod name, with their amounts."""
    return (
        (resource, amount)
        for container in (*(spec.containers or ()), *(spec.init_containers or ()))
        if container.resources is not None
        for amounts in (container.resources.limits or {}, container.resources.requests or {})
        for resource, amount in amounts.items()
        if "/" in resource
    )


def _resources_to_convert_to_claims(
    lookup: ClusterLookup, namespace: str, spec: admission_review.Spec
) -> Mapping[str, str]:
    """Return the convertible extended resources with their DeviceClasses, or {} if the pod requests none of them."""
    asked = {resource for resource, _ in _extended_resource_requests(spec)}
    classes = dict(lookup.resources_to_convert_to_claims(spec.node_name))
    classes |= {
        resource: name for resource in sorted(asked) if (name := lookup.class_for_unconfigured_resource(resource))
    }
    classes = {
        resource: name
        for resource, name in classes.items()
        if not lookup.opts_out_of_claim_conversion(namespace, resource)
    }
    return {} if asked.isdisjoint(classes) else classes


def _requests_managed_plugin_resource(lookup: ClusterLookup, spec: admission_review.Spec) -> bool:
    """Return whether a pod without `nodeName` requests a device plugin resource for which Muster does the scheduling."""
    if spec.node_name:
        return False
    # The API server has written the amounts in their canonical form.
    asked = (resource for resource, amount in _extended_resource_requests(spec) if str(amount) != "0")
    return any(lookup.schedules_plugin_resource(resource, spec.scheduler_name or "") for resource in asked)


def _convert_resources_to_claims(
    pod: JsonObject, class_by_resource: Mapping[str, str], resources_in_limit_ranges: Collection[str]
) -> tuple[admission_review.Pod, JsonObject, tuple[PatchOperation, ...]]:
    """Convert a pod's extended resources to claims. Return the new pod as a struct and as JSON, and the patch."""
    spec, patch = extended_claims.rewritten(pod["spec"], class_by_resource, resources_in_limit_ranges)
    changed = {**pod, "spec": spec}
    return admission_review.from_whole(changed), changed, patch


def review_unmanaged_pod(lookup: ClusterLookup, body: bytes | bytearray) -> tuple[bytes, AdmissionVerdict]:
    """Handle the AdmissionReview of a pod in an unmanaged namespace, opting it in to the extender if it uses Muster.

    The patch requests 0 of `names.SCORED`. kube-scheduler calls the extender only for pods that name this resource, so
    other pods cost nothing. Every node satisfies a request for 0, even without an extender. A pod that uses the GPUs
    of Muster's driver also gets `other_owners.UPGRADE_MARKER`.

    Returns the encoded response and the verdict. Raises `BadRequest` if the body is not a review of a pod.
    """
    asked = admission_review.read(body)
    pod = admission_review.pod(asked)
    if asked.operation != "CREATE" or asked.sub_resource:
        return admission_review.allowed(asked.uid), AdmissionVerdict()
    markers = [names.SCORED] if _should_extender_score_pod(lookup, asked.namespace, pod.spec) else []
    markers += [other_owners.UPGRADE_MARKER] if _may_use_muster_driver_gpus(lookup, asked.namespace, pod.spec) else []
    verdict = AdmissionVerdict(patch=tuple(marker_resources.add(pod.spec.containers or (), *markers)))
    return admission_review.allowed(asked.uid, verdict.patch), verdict


def _should_extender_score_pod(lookup: ClusterLookup, namespace: str, spec: admission_review.Spec) -> bool:
    """Return whether the extender should score a pod of an unmanaged namespace.

    The pod must claim devices that Muster owns or, if it names Muster's kube-scheduler, devices that may be Muster's.
    """
    if spec.node_name or spec.scheduler_name == names.SCHEDULER:
        return False
    claims = spec.resource_claims or ()
    if spec.scheduler_name == names.KUBE_SCHEDULER:
        return _may_request_muster_devices(lookup, namespace, claims)
    return bool(claims) and lookup.requests_muster_only_devices(namespace, _claim_references(claims))


def decide_pod_admission(
    lookup: ClusterLookup,
    namespace: str,
    pod: admission_review.Pod,
    decode_full_pod: Callable[[], JsonObject],
    make_traceparent: Trace = no_traceparent,
) -> AdmissionVerdict:
    """Decide whether to deny a new pod, gate and label it, or admit it unchanged.

    `decode_full_pod` is called only when needed. Raises `BadRequest` for a malformed pod.
    """
    if not (
        _may_request_muster_devices(lookup, namespace, pod.spec.resource_claims or ())
        or _requests_managed_plugin_resource(lookup, pod.spec)
    ):
        verdict = _verdict_for_pod_without_devices(namespace, pod.metadata, decode_full_pod)
        waits = not verdict.denied and _must_wait_for_gang(lookup, pod, decode_full_pod)
        return (
            replace(verdict, patch=tuple(_scheduling_gate_patch(pod.spec)), waits_for_gang=True) if waits else verdict
        )
    if pod.spec.node_name:  # the API server rejects a gate together with nodeName
        return AdmissionVerdict(
            warnings=(f"this pod sets spec.nodeName ({pod.spec.node_name[:40]}), so Muster chooses only its devices",)
        )
    where = _pod_display_name(namespace, pod.metadata)
    annotations = pod.metadata.annotations or {}
    try:
        _validate_annotations(pod.metadata, where)
        entire = former_places.without(before := decode_full_pod())
        if group := model_servers.gang(entire):
            metadata = entire["metadata"]
            entire = {
                **entire,
                "metadata": {**metadata, "annotations": {**(metadata.get("annotations") or {}), **group}},
            }
        stamp = _determine_gang_membership(lookup, where, pod.metadata, entire, make_traceparent)
        stamps = _gang_metadata_patch(_resolve_pod_tenant(lookup, namespace, pod.metadata), pod.metadata, stamp, group)
        patch = (
            *_patch_removing_old_placement(before, entire),
            *_scheduling_gate_patch(pod.spec),
            *_spread_ignores_affinity_patch(entire["spec"]),
            *stamps,
        )
    except InvalidAnnotationsError as error:
        return AdmissionVerdict(denied=str(error))
    except ValueError as error:
        raise extender_messages.BadRequest(f"{where}: {error}") from error
    return AdmissionVerdict(patch=patch, warnings=warnings_about_ignored_annotations(annotations), membership=stamp)


def _pod_display_name(namespace: str, metadata: admission_review.Metadata) -> str:
    return f"pod {namespace}/{metadata.name or metadata.generate_name + '*'}"


def _verdict_for_pod_without_devices(
    namespace: str, metadata: admission_review.Metadata, decode_full_pod: Callable[[], JsonObject]
) -> AdmissionVerdict:
    """Deny a device-less pod with misspelt or ineffective Muster annotations, or only warn if a controller owns it."""
    annotations = metadata.annotations or {}
    if not any(key.startswith(names.PREFIX) for key in annotations):
        return AdmissionVerdict()
    where, labels = _pod_display_name(namespace, metadata), metadata.labels or {}
    faults = find_misspelled_keys(annotations, labels, where)
    if not ineffective_annotations.may_have_devices({**labels, **annotations}, decode_full_pod()["spec"]):
        faults += ineffective_annotations.faults(annotations, where)
    texts = tuple(map(str, faults))
    return AdmissionVerdict(warnings=texts) if _has_controller(metadata) else AdmissionVerdict(denied="; ".join(texts))


def _must_wait_for_gang(
    lookup: ClusterLookup, pod: admission_review.Pod, decode_full_pod: Callable[[], JsonObject]
) -> bool:
    """Return whether a pod without claims must be gated with its gang."""
    marked = {*(pod.metadata.labels or ()), *(pod.metadata.annotations or ())}
    if pod.spec.node_name or pod.spec.resource_claims or marked.isdisjoint(GROUPING_KEYS):
        return False
    try:
        return bool(lookup.must_wait_for_gang(decode_full_pod()))
    except ValueError:
        return False  # the API server's validation will report it


def _has_controller(metadata: admission_review.Metadata) -> bool:
    return any(owner.controller for owner in metadata.owner_references or ())


def _validate_annotations(metadata: admission_review.Metadata, pod_display_name: str) -> None:
    """Raise `InvalidAnnotationsError` for invalid annotations and, unless a controller owns the pod, for misspelt ones.

    A controller's template already exists, so denying its pods would break a running workload.
    """
    annotations = metadata.annotations or {}
    parse_and_validate(annotations, pod_display_name, includes_owner=False)
    faults = (
        () if _has_controller(metadata) else find_misspelled_keys(annotations, metadata.labels or {}, pod_display_name)
    )
    if faults:
        raise InvalidAnnotationsError(faults)


def _may_request_muster_devices(
    lookup: ClusterLookup, namespace: str, claims: Sequence[extender_messages.PodClaim]
) -> bool:
    """Return whether any of the claims may request Muster's devices, so that the pod must be gated."""
    return bool(claims) and lookup.requests_muster_devices(namespace, _claim_references(claims)) is not False


def _scheduling_gate_patch(spec: admission_review.Spec) -> Iterator[PatchOperation]:
    """Yield the JSON patch that adds Muster's scheduling gate, unless the pod has it or Muster binds the pod."""
    gates = spec.scheduling_gates or ()
    if spec.scheduler_name != names.SCHEDULER and all(gate.name != names.GATE for gate in gates):
        gate = {"name": names.GATE}
        yield (
            _json_patch_add(("spec", "schedulingGates", "-"), gate)
            if gates
            else _json_patch_add(("spec", "schedulingGates"), [gate])
        )


def _patch_removing_old_placement(before: JsonObject, after: JsonObject) -> Iterator[PatchOperation]:
    """Yield JSON patch operations that strip Muster's placement annotations and node affinity from a copy of an older pod."""
    notes = before["metadata"].get("annotations") or {}
    for key in former_places.PLANNED:
        if key in notes and key not in after["metadata"]["annotations"]:
            yield {"op": "remove", "path": _json_pointer(("metadata", "annotations", key))}
    if names.PLANNED_RANK in notes and "affinity" in after["spec"]:
        yield _json_patch_add(("spec", "affinity"), after["spec"]["affinity"])


def _spread_ignores_affinity_patch(spec: JsonObject) -> Iterator[PatchOperation]:
    """Yield the JSON patch that makes spread constraints ignore the node affinity with which Muster pins the pod."""
    for index in pinned_spreads.to_ignore(spec) if spec.get("schedulerName") != names.SCHEDULER else ():
        yield _json_patch_add(("spec", "topologySpreadConstraints", str(index), "nodeAffinityPolicy"), "Ignore")


def _determine_gang_membership(
    lookup: ClusterLookup,
    pod_display_name: str,
    metadata: admission_review.Metadata,
    full_pod: JsonObject,
    make_traceparent: Trace,
) -> GangMembership:
    """Determine a pod's gang, log correlation ID and traceparent, reusing the ID and trace in its annotations."""
    annotations, gang = metadata.annotations or {}, lookup.gang_name_of_pod(full_pod)
    decision_id = annotations.get(names.DECISION) or lookup.decision_id(full_pod, gang)
    given = annotations.get(names.TRACEPARENT, "")
    return GangMembership(pod_display_name, gang, decision_id, make_traceparent(decision_id, given) or given)


def _resolve_pod_tenant(lookup: ClusterLookup, namespace: str, metadata: admission_review.Metadata) -> str:
    """Return a pod's tenant: the one that its namespace enforces, else its label, else the namespace's default."""
    only = lookup.enforced_tenant_of_namespace(namespace)
    return only or (metadata.labels or {}).get(names.TENANT) or lookup.tenant_of_namespace(namespace)


def _gang_metadata_patch(
    tenant: str,
    metadata: admission_review.Metadata,
    membership: GangMembership,
    extra_annotations: Mapping[str, str],
) -> Iterator[PatchOperation]:
    """Yield JSON patch operations for a pod's gang and tenant labels, and its decision and trace annotations.

    A user-supplied gang label is overwritten or removed, so that a pod cannot join someone else's gang.
    """
    labels = metadata.labels or {}
    wanted = {names.GANG: membership.gang} if membership.gang else {}
    wanted[names.TENANT] = tenant
    if not membership.gang and names.GANG in labels:
        yield {"op": "remove", "path": _json_pointer(("metadata", "labels", names.GANG))}
    yield from _metadata_merge_patch("labels", metadata.labels, wanted)
    notes = {names.DECISION: membership.decision_id, **extra_annotations}
    if membership.traceparent:
        notes[names.TRACEPARENT] = membership.traceparent
    yield from _metadata_merge_patch("annotations", metadata.annotations, notes)


def _metadata_merge_patch(
    field: str, current_entries: Mapping[str, str] | None, new_entries: Mapping[str, str]
) -> Iterator[PatchOperation]:
    """Yield JSON patch operations that merge `new_entries` into a metadata map, creating it if `current_entries` is None."""
    if current_entries is None and new_entries:
        yield _json_patch_add(("metadata", field), dict(new_entries))
        return
    for key, value in new_entries.items():
        if current_entries is None or current_entries.get(key) != value:
            yield _json_patch_add(("metadata", field, key), value)


def _json_patch_add(path: Sequence[str], value: Any) -> PatchOperation:
    return {"op": "add", "path": _json_pointer(path), "value": value}


def _json_pointer(path: Sequence[str]) -> str:
    """Return a JSON pointer (RFC 6901), in which ~ and / of a key are written ~0 and ~1."""
    return "".join("/" + part.replace("~", "~0").replace("/", "~1") for part in path)
