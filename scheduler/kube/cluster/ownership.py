"""Whether a claim asks for devices that Muster plans, and whether those devices are kept for it by the ownership taint."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace

from scheduler.apiserver.json_objects import JsonObject
from scheduler.kube.cluster import world
from scheduler.kube.device_requests import claim_drivers, needs, passthrough_requests
from scheduler.kube.objects import claims, device_classes, pods, resource_slices, taint_rules
from scheduler.model import names
from scheduler.model.resource_slices import extended_resources, nvidia_reader


def concerns(spec: claims.Spec, known: world.World) -> bool | None:
    """Return whether a claim asks for devices of a driver that we plan; None for a class that is not known yet."""
    answers = [
        _ours(exact, known)
        for request in spec.requests
        for exact in (request.alternatives or (request,))
        if not exact.admin
    ]
    if any(answers):
        return True
    return None if None in answers else False


def _ours(request: claims.Request, known: world.World) -> bool | None:
    """Return it for one request: its selectors name a driver of ours, or select devices that one has published."""
    device_class: device_classes.DeviceClass | None = known.store["classes"].get(("", request.device_class))
    classes = {} if device_class is None else {device_class.name: device_class}
    return claim_drivers.planned(request, classes, known.live.catalog())


def planned_claims(pod: pods.Pod, known: world.World) -> list[pods.ClaimRef]:
    """Return the claims of a pod that Muster allocates, or may have to: not those that are certainly another driver's."""
    refs = []
    for ref in pod.claims:
        claim = known.claim(pod.namespace, ref.claim) if ref.claim else None
        if claim is None or concerns(claim.spec, known) is not False:
            refs.append(ref)
    return refs


OTHER_SCHEDULERS = (*names.KAI_SCHEDULERS, "volcano", "yunikorn")
"""Schedulers that place whole gangs themselves, by ``schedulerName``: their pods are neither gated nor pinned."""


def foreign(pod: pods.Pod, known: world.World) -> bool:
    """Return whether a pod is certainly not ours to place: none of its claims asks for our devices, or another scheduler does."""
    if not pod.claims or pod.scheduler in OTHER_SCHEDULERS:
        return True
    specs = []
    for ref in pod.claims:
        made = known.claim(pod.namespace, ref.claim) if ref.claim else None
        spec = made.spec if made else known.store["templates"].get((pod.namespace, ref.template))
        if spec is None:
            return False
        specs.append(spec)
    return all(concerns(spec, known) is False for spec in specs)


def backed(pod: pods.Pod, known: world.World) -> tuple[str, device_classes.DeviceClass] | None:
    """Return the extended resource of a pod for which only devices of ours can stand, with its class; None for none."""
    classes = [device_class for _, device_class in sorted(known.store["classes"].items())]
    for resource, count in pod.extended:
        own = _missed(pod, resource, known) or (None if pod.node else device_classes.of_resource(classes, resource))
        if own is None or not count or _served(pod, resource, known):
            continue
        if _ours(claims.Request(resource, own.name, count=count), known):
            return resource, own
    return None


def _served(pod: pods.Pod, resource: str, known: world.World) -> bool:
    """Return whether others than Muster may give a pod an extended resource, or have done so.

    A device plugin does on nodes that name the resource. A pod that names its node itself has only that one.
    """
    if not pod.node:
        return known.live.anywhere(resource)
    node = known.live.node(pod.node)
    return node is None or resource in dict(node.extended) or resource in pod.claimed


def _missed(pod: pods.Pod, resource: str, known: world.World) -> device_classes.DeviceClass | None:
    """Return the class of the claim that the webhook would have made of an extended resource; None where it makes none."""
    if not known.managed(pod.namespace):
        return None
    device_class: device_classes.DeviceClass | None = known.store["classes"].get(
        ("", known.options.claimed.get(resource, ""))
    )
    return device_class


def class_of(resource: str, known: world.World) -> str:
    """Return the class of the claim that an extended resource becomes although no option lists it; "" for none.

    No device plugin can offer the implicit name of a class. So a claim means the same while the class is still to come,
    whichever driver it will be for. The names of NVIDIA's plugin need the option: its nodes may be scaled to zero.
    """
    if name := device_classes.implied(resource):
        return "" if _ours(claims.Request(resource, name), known) is False else name
    own = device_classes.of_resource(known.store["classes"].values(), resource)
    if own is None or extended_resources.of_gpus(resource) or not _ours(claims.Request(resource, own.name), known):
        return ""
    return "" if known.live.anywhere(resource) else own.name


def missed(pod: pods.Pod, known: world.World) -> bool:
    """Return whether a pod can never start, since the webhook, which would make claims for it now, has made none."""
    resource_class = None if pod.node or not known.managed(pod.namespace) else backed(pod, known)
    if resource_class is None:
        return False
    return _missed(pod, resource_class[0], known) is not None or bool(class_of(resource_class[0], known))


def watched(pod: pods.Pod, known: world.World) -> Iterator[tuple[str, claims.Request]]:
    """Yield the requests for admin access to devices of ours, with the name of their claim or template.

    Such a request takes no device away: kube-scheduler allocates it.
    """
    return ((claim, request) for claim, request in _requests(pod, known) if request.admin)


def _requests(pod: pods.Pod, known: world.World) -> Iterator[tuple[str, claims.Request]]:
    """Yield the requests of a pod that mean devices of ours, alternatives one by one, with their claim or template."""
    ways = ((claim, way) for claim, request in _all_requests(pod, known) for way in request.alternatives or (request,))
    return ((claim, way) for claim, way in ways if _ours(way, known))


def _all_requests(pod: pods.Pod, known: world.World) -> Iterator[tuple[str, claims.Request]]:
    for ref in pod.claims:
        made = known.claim(pod.namespace, ref.claim) if ref.claim else None
        spec = made.spec if made else known.store["templates"].get((pod.namespace, ref.template))
        yield from ((ref.template or ref.claim, request) for request in (spec.requests if spec else ()))


def barred(pod: pods.Pod, known: world.World) -> str:
    """Say why the ownership taint keeps a pod off our devices that Muster does not place; "" for one that it lets in.

    Every scheduler respects taints, for admin access too, and the spec of a claim can't be changed.
    """
    if pod.node:
        return ""
    for claim, request in _requests(pod, known):
        elsewhere = pod.scheduler in OTHER_SCHEDULERS
        if not (request.admin or elsewhere) or any(map(_tolerates, request.tolerations)) or not _is_marked(known):
            continue
        if elsewhere:
            return (
                f"spec.schedulerName: {pod.scheduler} places pods itself, and gets none of Muster's devices, which have the "
                f"taint {TAINT}; write schedulerName: default-scheduler, since an operator may fill in an empty one, "
                "or ask for devices of another class"
            )
        return (
            f"claim {claim}, request {request.name}: adminAccess has no effect without a toleration of the taint "
            f"{TAINT}; {TOLERATE}"
        )
    for claim, request in _all_requests(pod, known):
        if all(_lacks_toleration(way, known) for way in request.alternatives or (request,)):
            return (
                f"claim {claim}, request {request.name}: kube-scheduler allocates GPUs for virtual machines, and all of "
                f"them have the taint {TAINT}; {TOLERATE}"
            )
    return ""


def _lacks_toleration(request: claims.Request, known: world.World) -> bool:
    """Return whether a request is for GPUs for virtual machines, and only the ownership taint keeps it from all of them."""
    device_class: device_classes.DeviceClass | None = known.store["classes"].get(("", request.device_class))
    classes = {device_class.name: device_class} if device_class else {}
    if not classes or not passthrough_requests.are_meant(device_classes.selectors_of(request, classes)):
        return False
    tolerant = replace(request, tolerations=(*request.tolerations, {"key": names.OWNED, "operator": "Exists"}))
    kinds = map(claim_drivers.kind_of, (request, tolerant))
    plain, tolerating = (claim_drivers.supply(kind, classes, known.live.catalog()).groups for kind in kinds)
    return bool(tolerating) and not plain


def _is_marked(known: world.World) -> bool:
    """Return whether any device of ours carries the ownership taint."""
    drivers = known.options.drivers
    slices = (part for part in known.store["slices"].values() if part.driver in drivers)
    rules = known.store["taintrules"].values()
    return any(rule.taint and _marks(rule.taint) for rule in rules) or any(
        _marks(taint) for part in slices for _, taint in part.taints
    )


def check_claims(pod: pods.Pod, known: world.World) -> None:
    """Refuse a pod that asks for GPUs otherwise than by claims, for which no plan could be written.

    So is one that kube-scheduler would bind nowhere for another claim of it: it would hold its devices for nothing.

    Raises
    ------
    RequestError
        Names the resource and the remedy.
    """
    if problem := barred(pod, known):
        raise needs.RequestError(f"pod {pod.key}", problem)
    resource_class = backed(pod, known)
    if resource_class is not None:
        resource, own = resource_class
        if _missed(pod, resource, known) is not None:
            raise needs.RequestError(
                f"pod {pod.key}: resources.requests {resource}",
                "did not become a claim, since Muster's webhook was not asked when the pod was made: delete the pod, and the "
                "next one gets its devices",
            )
        remedy = (
            f"make the pod anew in a namespace with the label {names.MANAGED}=true, where Muster's webhook gives it a claim"
            if class_of(resource, known)
            else f"have {resource}={own.name} added to the scheduler's --extended-resources for new pods of managed namespaces"
        )
        raise needs.RequestError(
            f"pod {pod.key}: resources.requests {resource}",
            f"stands for DeviceClass {own.name}, and Muster plans claims: name a ResourceClaimTemplate with a request of "
            f"class {own.name} in spec.resourceClaims instead, or {remedy}",
        )
    if pod.claims and not pod.node and dict(pod.extended).get(extended_resources.GPU_RESOURCE):
        raise needs.RequestError(
            f"pod {pod.key}: resources.requests {extended_resources.GPU_RESOURCE}",
            "GPUs of a device plugin beside claims can't be planned by Muster: ask for all of them by claims",
        )


def left_alone(pod: pods.Pod, known: world.World) -> bool:
    """Return whether an ungated pod leaves its devices to kube-scheduler: all its requests tolerate the ownership taint."""
    made = [known.claim(pod.namespace, ref.claim) for ref in pod.claims if ref.claim]
    specs = [claim.spec for claim in made if claim is not None]
    if names.GATE in pod.gates or not specs or len(specs) < len(pod.claims):
        return False
    asked = [exact for spec in specs for request in spec.requests for exact in (request.alternatives or (request,))]
    return all(any(_tolerates(item) for item in request.tolerations) for request in asked)


def _tolerates(item: JsonObject) -> bool:
    return item.get("operator") == "Exists" and item.get("key", names.OWNED) == names.OWNED


TAINT = f"{names.OWNED}:NoSchedule"

TOLERATE = f"write a claim or template with tolerations: [{{key: {names.OWNED}, operator: Exists}}] in the request"


@dataclass(slots=True, eq=False)
class Owned:
    """Which published devices lack the ownership taint; a slice is read again only where it or a rule has changed."""

    _seen: dict[str, tuple[resource_slices.ResourceSlice, tuple[str, ...]]] = field(default_factory=dict)
    _rules: list[taint_rules.Rule] = field(default_factory=list)

    def missing(self, known: world.World) -> dict[str, tuple[str, ...]]:
        """Return the devices of ours that neither their slice nor a taint rule marks, by node, both sorted."""
        rules = [rule for rule in known.store["taintrules"].values() if rule.taint and _marks(rule.taint)]
        seen = self._seen if rules == self._rules else {}
        self._seen, self._rules = {}, rules
        bare: dict[str, list[str]] = {}
        for (_, name), part in known.store["slices"].items():
            if part.driver in known.options.drivers and part.node:
                last = seen.get(name)
                last = last if last and last[0] is part else (part, tuple(_left(part, _bare(part), rules)))
                self._seen[name] = last
                if last[1]:
                    bare.setdefault(part.node, []).extend(last[1])
        return {node: tuple(sorted(devices)) for node, devices in sorted(bare.items())}


def _bare(part: resource_slices.ResourceSlice) -> Iterator[str]:
    """Yield the devices that their slice does not mark; GPUs for virtual machines need no mark."""
    marked = {name for name, taint in part.taints if _marks(taint)}
    bare = (entry["name"] for entry in part.content.entries() if entry["name"] not in marked)
    return (name for name in bare if not nvidia_reader.is_passthrough(part.driver, name))


def _left(part: resource_slices.ResourceSlice, devices: Iterable[str], rules: list[taint_rules.Rule]) -> Iterator[str]:
    """Yield those of some devices that no rule marks either."""
    return (name for name in devices if not any(rule.selects(part.driver, part.pool, name) for rule in rules))


def _marks(taint: resource_slices.DeviceTaint) -> bool:
    return taint.key == names.OWNED
