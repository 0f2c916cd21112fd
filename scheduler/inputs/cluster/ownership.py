"""Applies `ownership_rules` to decide which pods and claims Muster handles, and why other pods cannot get its devices."""

import functools
import operator
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import NamedTuple

from scheduler.core.model import names
from scheduler.core.model.claims import DRIVER
from scheduler.inputs.claims import claim_drivers, needs, passthrough_requests, plugin_requests, selector_costs
from scheduler.inputs.cluster import caches, claimed_resources, ownership_rules
from scheduler.inputs.objects import claims, device_classes, extended_claims, namespaces, node_selection, pods
from scheduler.inputs.workloads import operators

NON_GPU_DEVICE_CLASSES = ("nic.muster.dev", "host-nic.muster.dev", "accelerator.muster.dev")
"""The DeviceClasses of Muster's driver whose devices do not need the GPU driver."""

MIRROR_POD = "kubernetes.io/config.mirror"
"""The annotation of a static pod. A user gains nothing by forging it, unlike an owner: no kubelet starts such a pod."""


def requests_muster_devices(spec: claims.Spec, cache: caches.ClusterCache) -> bool | None:
    """Return whether a claim requests devices that Muster allocates, or None if that depends on a missing DeviceClass."""
    answers = [
        _is_request_for_muster_devices(exact, cache)
        for exact in _requests_stripped_of_costly_selectors(spec, cache)
        if not exact.admin
    ]
    if any(answers):
        return True
    return None if None in answers else False


def merge_claim_specs(specs: Iterable[claims.Spec]) -> claims.Spec:
    """Return the requests of a pod's claims as one claim, so that one limit on evaluation cost covers all selectors."""
    return claims.Spec(tuple(request for spec in specs for request in spec.requests))


def request_options_of_pod(pod: pods.Pod, cache: caches.ClusterCache) -> list[claims.Request]:
    """Return the requests and alternatives of all of a pod's claims, whose selectors share one budget."""
    return list(selector_costs.request_options(spec for _, spec in _claim_specs_of_pod(pod, cache)))


def _requests_stripped_of_costly_selectors(spec: claims.Spec, cache: caches.ClusterCache) -> list[claims.Request]:
    """Return all of a claim's requests and alternatives, stripped of selectors that are too costly to evaluate.

    Only the DeviceClass of such a request counts.
    """
    options = list(selector_costs.request_options([spec]))
    has_selectors = any(option.selectors for option in options)
    return selector_costs.affordable(spec, cache.device_classes(), cache.live.catalog()) if has_selectors else options


def _is_request_for_muster_devices(request: claims.Request, cache: caches.ClusterCache) -> bool | None:
    """Return whether a request's selectors name a driver that Muster allocates for, or match such a driver's devices.

    Return None if the DeviceClass does not exist yet.
    """
    device_class: device_classes.DeviceClass | None = cache.store["classes"].get(("", request.device_class))
    classes = {} if device_class is None else {device_class.name: device_class}
    return claim_drivers.planned(request, classes, cache.live.catalog())


def may_use_muster_driver_gpus(spec: claims.Spec, cache: caches.ClusterCache) -> bool | None:
    """Return whether a claim may take GPUs of Muster's own driver, or None if that depends on a missing DeviceClass."""
    options = _requests_stripped_of_costly_selectors(spec, cache)
    answers = {
        _is_request_for_muster_driver(option, cache)
        for option in options
        if not option.admin and option.device_class not in NON_GPU_DEVICE_CLASSES
    }
    return True in answers or (None if None in answers else False)


def _is_request_for_muster_driver(request: claims.Request, cache: caches.ClusterCache) -> bool | None:
    """Return whether a request may select devices of Muster's own DRA driver, or None if its DeviceClass is missing."""
    if not (is_ours := _is_request_for_muster_devices(request, cache)):
        return is_ours
    selectors = " ".join((*cache.store["classes"]["", request.device_class].selectors, *request.selectors))
    return DRIVER in selectors or not any(driver in selectors for driver in cache.options.drivers)


def claims_muster_may_allocate(pod: pods.Pod, cache: caches.ClusterCache) -> list[pods.ClaimRef]:
    """Return a pod's claims that Muster may have to allocate, omitting claims that are certainly for other drivers."""
    made = [cache.claim(pod.namespace, ref.claim) if ref.claim else None for ref in pod.claims]
    ours = {
        name
        for name, option in _requests_and_alternatives(pod, cache)
        if not option.admin and _is_request_for_muster_devices(option, cache) is not False
    }
    return [
        ref for ref, claim in zip(pod.claims, made, strict=True) if claim is None or (ref.template or ref.claim) in ours
    ]


OTHER_SCHEDULERS = tuple(name for each in operators.registry().schedulers for name in each.scheduler_names)
"""The ``schedulerName`` values of other gang schedulers. Muster neither gates nor pins their pods."""


def is_left_to_other_scheduler(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether Muster leaves the placement of this pod to another scheduler.

    It does if it allocates none of the pod's claims, unless the pod requests device-plugin accelerators and has
    opted in to Muster, or has been planned or ungated by it.
    """
    on_plugin = requests_plugin_accelerators(pod, cache) and (
        has_opted_in_to_muster(pod, cache) or pod.ungated or pod.uid in cache.plans.planned
    )
    return not on_plugin and muster_allocates_no_claim_of_pod(pod, cache)


def requests_plugin_accelerators(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a pod requests device-plugin accelerators and does not use another gang scheduler."""
    if not pod.plugin_devices or pod.scheduler in OTHER_SCHEDULERS:
        return False
    if pod.place:
        return True
    classes, catalog = cache.device_classes(), cache.live.catalog()
    return any(plugin_requests.is_left_to_plugin(name, classes, catalog) for name, _ in pod.plugin_devices)


def is_managed_device_plugin_pod(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a pod requests device-plugin accelerators and Muster manages it.

    Muster manages a pod that it has gated, ungated or planned, or that was bound without it in a managed namespace.
    Only gated pods can be pinned to a node, so others count once they are bound.
    """
    is_ours = names.GATE in pod.gates or pod.ungated or pod.uid in cache.plans.planned or has_bypassed_queue(pod, cache)
    return is_ours and requests_plugin_accelerators(pod, cache)


def was_created_in_managed_namespace(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a pod that names no other gang scheduler was created in a namespace that was already managed."""
    return pod.scheduler not in OTHER_SCHEDULERS and _is_newer_than_managed_label(pod, cache)


def has_bypassed_queue_with_other_scheduler(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a running pod names another gang scheduler, although its namespace was already managed.

    Muster does not adopt such a pod, but its tenant's limit applies to it.
    """
    is_running = bool(pod.node) and not (pod.ungated or pod.finished)
    return pod.scheduler in OTHER_SCHEDULERS and is_running and _is_newer_than_managed_label(pod, cache)


def _is_newer_than_managed_label(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a pod's namespace was managed when the pod was created. Static pods belong to their kubelet."""
    if not cache.managed(pod.namespace) or MIRROR_POD in pod.annotations:
        return False
    labels: namespaces.Labels = cache.store["namespaces"]["", pod.namespace]
    since = cache.admission.managed_since.get(labels.uid)
    return since is not None and pod.created > since


def has_bypassed_queue(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a pod that Muster should have scheduled was bound without it, for example during an outage."""
    return bool(pod.node) and not (pod.ungated or pod.finished) and was_created_in_managed_namespace(pod, cache)


def muster_allocates_no_claim_of_pod(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether Muster allocates none of the pod's claims. This is also true for a pod without claims.

    Either the pod requests no devices of Muster's, or it has neither opted in to Muster nor been adopted from an
    unmanaged namespace.
    """
    return requests_no_muster_devices(pod, cache) or not (
        has_opted_in_to_muster(pod, cache) or _is_adopted_from_unmanaged_namespace(pod, cache)
    )


def requests_no_muster_devices(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether none of a pod's claims requests devices that Muster allocates, or it uses another gang scheduler."""
    if not pod.claims or pod.scheduler in OTHER_SCHEDULERS:
        return True
    specs = []
    for ref in pod.claims:
        made = cache.claim(pod.namespace, ref.claim) if ref.claim else None
        spec = made.spec if made else cache.store["templates"].get((pod.namespace, ref.template))
        if spec is None:
            return False
        specs.append(spec)
    return requests_muster_devices(merge_claim_specs(specs), cache) is False


def has_opted_in_to_muster(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a pod opted in to Muster, through a managed namespace or Muster's scheduling gate."""
    return names.GATE in pod.gates or cache.managed(pod.namespace)


def _is_adopted_from_unmanaged_namespace(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether Muster allocates, or has allocated, the devices of a pod in an unmanaged namespace."""
    if pod.ungated or pod.uid in cache.plans.planned:
        return True
    made = [
        cache.claim(pod.namespace, ref.claim) if ref.claim else None for ref in claims_muster_may_allocate(pod, cache)
    ]
    allocated = [claim for claim in made if claim is not None and claim.rows is not None]
    if allocated and len(allocated) == len(made):
        return any(claim.uuids or names.TERM in (claim.annotations or ()) for claim in allocated)
    wanted = device_requests_muster_allocates(pod, cache)
    nodes = find_nodes_with_matching_devices(
        (request for request in wanted if not ownership_rules.tolerates(request)), cache
    )
    if pod.node:  # a pod with `nodeName` bypasses scheduling and can only use that node
        return pod.node in nodes.owned
    if nodes.owned and nodes.unowned:
        nodes = ownership_rules.Candidates(
            filter_nodes_by_pod_affinity(nodes.owned, pod, cache),
            filter_nodes_by_pod_affinity(nodes.unowned, pod, cache),
        )
    return ownership_rules.adopts(nodes, bool(pod.unbound) and _is_whole_gang_unschedulable(pod, cache))


def _is_whole_gang_unschedulable(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether every pod with claims in this pod's gang is unschedulable for kube-scheduler or was ungated by Muster."""
    gang = cache.gang_of(pod)
    if gang is None:
        return True

    def find() -> bool:
        members = (
            other for other in cache.gangs.members(gang.key) if other.claims and not other.is_finished_or_abandoned
        )
        return all(other.unbound or other.ungated for other in members)

    return cache.once(("unschedulable", gang.key), find)


def find_nodes_with_matching_devices(
    device_requests: Iterable[claims.Request], cache: caches.ClusterCache
) -> ownership_rules.Candidates:
    """Return the nodes with devices that match any of the requests, split by whether a taint reserves them for Muster."""
    each = [
        cache.live.candidates(device_classes.selectors_of(request, {device_class.name: device_class}))
        for request in device_requests
        if (device_class := cache.store["classes"].get(("", request.device_class)))
    ]
    return functools.reduce(operator.or_, each) if each else ownership_rules.Candidates()


def filter_nodes_by_pod_affinity(nodes: frozenset[str], pod: pods.Pod, cache: caches.ClusterCache) -> frozenset[str]:
    """Return the subset of `nodes` that matches the pod's node selector and required node affinity."""
    if not (terms := node_selection.asked_by(pod.nodes)):
        return nodes
    present = filter(None, map(cache.live.node, nodes))
    return frozenset(node.name for node in present if node_selection.selects(terms, node.name, dict(node.labels)))


def requests_muster_only_devices(spec: claims.Spec, cache: caches.ClusterCache) -> bool:
    """Return whether a claim matches devices that a taint reserves for Muster, or that come from Muster's driver."""
    nodes = find_nodes_with_matching_devices(
        (option for option in _requests_stripped_of_costly_selectors(spec, cache) if not option.admin), cache
    )
    machines = map(cache.live.machine, nodes.unowned)
    return bool(nodes.owned) or any(machine is not None and machine.driver == DRIVER for machine in machines)


class DraResource(NamedTuple):
    """An extended resource, and the DeviceClass whose devices provide it."""

    resource: str
    device_class: device_classes.DeviceClass


def find_dra_only_extended_resource(pod: pods.Pod, cache: caches.ClusterCache) -> DraResource | None:
    """Return an extended resource of the pod that only a claim of Muster's can provide, with its DeviceClass, or None."""
    if not pod.extended:
        return None
    classes = [device_class for _, device_class in sorted(cache.store["classes"].items())]
    for resource, count in pod.extended:
        configured = _configured_class_of_resource(pod, resource, cache)
        own = configured or (None if pod.node else device_classes.of_resource(classes, resource))
        if own is None or not count or _is_resource_available_without_muster(pod, resource, cache):
            continue
        request = claims.Request(resource, own.name, count=count)
        # Only the webhook can give a pod the devices of another driver under a name that their class does not declare.
        needs_conversion = configured is not None and configured.extended != resource
        if (needs_conversion or _is_request_for_muster_devices(request, cache)) and (
            has_opted_in_to_muster(pod, cache) or find_nodes_with_matching_devices((request,), cache).only_owned
        ):
            return DraResource(resource, own)
    return None


def _is_resource_available_without_muster(pod: pods.Pod, resource: str, cache: caches.ClusterCache) -> bool:
    """Return whether a pod can get, or already got, an extended resource without Muster.

    A device plugin serves the resource on nodes that advertise it. For a pod with `nodeName`, only that node counts.
    """
    if not pod.node:
        return cache.live.anywhere(resource)
    node = cache.live.node(pod.node)
    return node is None or resource in dict(node.extended) or resource in pod.claimed


def _configured_class_of_resource(
    pod: pods.Pod, resource: str, cache: caches.ClusterCache
) -> device_classes.DeviceClass | None:
    """Return the DeviceClass that the webhook is configured to claim for a pod's extended resource, or None."""
    if not cache.managed(pod.namespace) or cache.keeps_resource(pod.namespace, resource):
        return None
    configured = cache.options.claimed
    if extended_claims.is_for_nics(resource, configured.get(resource, "")):
        asked = frozenset(name for name, count in pod.extended if count)
        facts = claimed_resources.PodFacts(asked, bool(pod.claims), pod.nodes, pod.node)
        configured = claimed_resources.applicable(cache.live, facts, configured)
    device_class: device_classes.DeviceClass | None = cache.store["classes"].get(
        ("", extended_claims.class_of(configured.get(resource, "")))
    )
    return device_class


def class_of_unconfigured_resource(resource: str, cache: caches.ClusterCache) -> str:
    """Return the DeviceClass to claim for an extended resource that is not configured, or "" if it is not converted."""
    return claimed_resources.unlisted_class(resource, cache.store["classes"], cache.live)


def is_stuck_without_claim_conversion(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a pod can never start because the webhook failed to convert its extended resources to claims."""
    resource_class = (
        None if pod.node or not cache.managed(pod.namespace) else find_dra_only_extended_resource(pod, cache)
    )
    if resource_class is None:
        return False
    return _configured_class_of_resource(pod, resource_class.resource, cache) is not None or bool(
        class_of_unconfigured_resource(resource_class.resource, cache)
    )


def admin_access_requests(pod: pods.Pod, cache: caches.ClusterCache) -> Iterator[tuple[str, claims.Request]]:
    """Yield (claim or template name, request) for a pod's admin-access requests for devices that Muster allocates.

    Such a request does not consume the device, and kube-scheduler allocates it.
    """
    return ((claim, request) for claim, request in _requests_for_muster_devices(pod, cache) if request.admin)


def device_requests_muster_allocates(pod: pods.Pod, cache: caches.ClusterCache) -> list[claims.Request]:
    """Return a pod's non-admin requests for devices that Muster allocates, with `firstAvailable` lists flattened."""
    return [request for _, request in _requests_for_muster_devices(pod, cache) if not request.admin]


def _requests_for_muster_devices(pod: pods.Pod, cache: caches.ClusterCache) -> Iterator[tuple[str, claims.Request]]:
    """Yield (claim or template name, request) for each request or alternative for devices that Muster allocates."""
    return (
        (claim, option)
        for claim, option in _requests_and_alternatives(pod, cache)
        if _is_request_for_muster_devices(option, cache)
    )


def _requests_and_alternatives(pod: pods.Pod, cache: caches.ClusterCache) -> Iterator[tuple[str, claims.Request]]:
    """Yield (claim or template name, request) for each of a pod's device requests or their alternatives.

    Selectors that are too costly to evaluate are left out.
    """
    specs = list(_claim_specs_of_pod(pod, cache))
    claim_names = (name for name, spec in specs for _ in selector_costs.request_options([spec]))
    return zip(
        claim_names,
        _requests_stripped_of_costly_selectors(merge_claim_specs(spec for _, spec in specs), cache),
        strict=True,
    )


def all_device_requests(pod: pods.Pod, cache: caches.ClusterCache) -> Iterator[tuple[str, claims.Request]]:
    """Yield (claim or template name, request) for every device request of a pod."""
    return ((claim, request) for claim, spec in _claim_specs_of_pod(pod, cache) for request in spec.requests)


def _claim_specs_of_pod(pod: pods.Pod, cache: caches.ClusterCache) -> Iterator[tuple[str, claims.Spec]]:
    """Yield (claim or template name, spec) for each of a pod's claims whose claim or template is in the cache."""
    for ref in pod.claims:
        made = cache.claim(pod.namespace, ref.claim) if ref.claim else None
        if spec := made.spec if made else cache.store["templates"].get((pod.namespace, ref.template)):
            yield ref.template or ref.claim, spec


def describe_blocking_device_taint(pod: pods.Pod, cache: caches.ClusterCache) -> str:
    """Return a message if a taint reserves all matching devices for Muster but another scheduler must allocate them, else "".

    kube-scheduler respects taints for admin access too, and the spec of a claim is immutable.
    """
    if pod.node:
        return ""
    elsewhere = pod.scheduler in OTHER_SCHEDULERS
    # An admission policy adds the toleration to the claims that are generated from templates.
    coming = {ref.template for ref in pod.claims if not (ref.claim and cache.claim(pod.namespace, ref.claim))}
    for claim, request in _requests_and_alternatives(pod, cache):
        is_watching = request.admin and claim not in coming
        if (
            not (is_watching or elsewhere)
            or ownership_rules.tolerates(request)
            or not _is_request_for_muster_devices(request, cache)
        ):
            continue
        if not find_nodes_with_matching_devices((request,), cache).only_owned:
            continue
        if elsewhere:
            return (
                f"spec.schedulerName: {pod.scheduler} places pods itself and may ignore the taint {TAINT} on "
                f"Muster's devices: the ValidatingAdmissionPolicy {names.OWNED_POLICY} refuses its allocations, and "
                "without that policy it can take devices that Muster is allocating, or faulty ones; write "
                "schedulerName: default-scheduler, since an operator may fill in an empty one, or request devices "
                "of another class"
            )
        return (
            f"claim {claim}, request {request.name}: adminAccess has no effect without a toleration of the taint "
            f"{TAINT}; {TOLERATION_REMEDY}"
        )
    whole = merge_claim_specs(spec for _, spec in _claim_specs_of_pod(pod, cache))
    if _requests_stripped_of_costly_selectors(whole, cache) != list(selector_costs.request_options([whole])):
        return ""
    for claim, request in all_device_requests(pod, cache):
        if all(_passthrough_lacks_toleration(option, cache) for option in request.alternatives or (request,)):
            return (
                f"claim {claim}, request {request.name}: kube-scheduler allocates GPUs for virtual machines, and all of "
                f"them have the taint {TAINT}; {TOLERATION_REMEDY}"
            )
    return ""


def _passthrough_lacks_toleration(request: claims.Request, cache: caches.ClusterCache) -> bool:
    """Return whether a passthrough GPU request fails only for not tolerating the taint that reserves devices for Muster."""
    device_class: device_classes.DeviceClass | None = cache.store["classes"].get(("", request.device_class))
    classes = {device_class.name: device_class} if device_class else {}
    if not classes or not passthrough_requests.are_meant(device_classes.selectors_of(request, classes)):
        return False
    tolerant = replace(request, tolerations=(*request.tolerations, {"key": names.OWNED, "operator": "Exists"}))
    kinds = map(claim_drivers.kind_of, (request, tolerant))
    plain, tolerating = (claim_drivers.supply(kind, classes, cache.live.catalog()).groups for kind in kinds)
    return bool(tolerating) and not plain


def validate_device_requests(pod: pods.Pod, cache: caches.ClusterCache) -> None:
    """Reject a pod that requests Muster's DRA devices as an extended resource, because plans can only allocate claims.

    Also reject a pod with a claim that kube-scheduler can never allocate, because it would hold its other devices
    without running.

    Raises
    ------
    RequestError
        Names the resource and the remedy.
    """
    if problem := describe_blocking_device_taint(pod, cache):
        raise needs.RequestError(f"pod {pod.key}", problem)
    resource_class = find_dra_only_extended_resource(pod, cache)
    if resource_class is not None:
        resource, own = resource_class
        if _configured_class_of_resource(pod, resource, cache) is not None:
            raise needs.RequestError(
                f"pod {pod.key}: resources.requests {resource}",
                "did not become a claim, since Muster's webhook did not answer when the pod was created. Muster replaces the "
                "pod when the webhook answers again, if its controller allows that; otherwise delete the pod or recreate its job",
            )
        remedy = (
            f"recreate the pod in a namespace with the label {names.MANAGED}=true, where Muster's webhook gives it a "
            "claim"
            if class_of_unconfigured_resource(resource, cache)
            else f"have {resource}={own.name} added to the scheduler's --extended-resources for new pods of managed namespaces"
        )
        raise needs.RequestError(
            f"pod {pod.key}: resources.requests {resource}",
            f"is provided by DeviceClass {own.name}, whose devices Muster allocates only through claims: name a "
            f"ResourceClaimTemplate with a request of class {own.name} in spec.resourceClaims instead, or {remedy}",
        )


def leaves_allocation_to_kube_scheduler(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether an ungated pod leaves the allocation of its devices to kube-scheduler.

    It does if all its requests tolerate the taint that reserves devices for Muster.
    """
    made = [cache.claim(pod.namespace, ref.claim) for ref in pod.claims if ref.claim]
    specs = [claim.spec for claim in made if claim is not None]
    if names.GATE in pod.gates or not specs or len(specs) < len(pod.claims):
        return False
    asked = [exact for spec in specs for request in spec.requests for exact in (request.alternatives or (request,))]
    return all(map(ownership_rules.tolerates, asked))


TAINT = f"{names.OWNED}:NoSchedule"

TOLERATION_REMEDY = (
    f"write a claim or template with tolerations: [{{key: {names.OWNED}, operator: Exists}}] in the request"
)
