"""The admission webhook's queries against the cluster cache: who allocates a claim, and which gang a pod belongs to."""

import uuid
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names, plugin_resources
from scheduler.inputs.claims import plugin_requests, selector_costs
from scheduler.inputs.cluster import caches, claimed_resources, ownership
from scheduler.inputs.objects import claims, device_classes, extended_claims, pods
from scheduler.inputs.workloads import gang_specs, identities, operators

CLAIM = "ResourceClaim"

type References = Sequence[tuple[str, str]]

IDS = uuid.UUID("6f0d3c9e-6f2b-5d0e-9d5a-0f1f6f5f9a11")
"""The UUID namespace for decision IDs (RFC 9562, version 5)."""


@dataclass(frozen=True, slots=True)
class _Claimed:
    """A membership test for the extended resources that Muster schedules.

    They cannot be enumerated, because a DeviceClass may not exist yet.
    """

    holds: Callable[[str], bool]

    def __contains__(self, resource: object) -> bool:
        return isinstance(resource, str) and self.holds(resource)


@dataclass(slots=True, eq=False)
class WebhookLookup:
    """Answers the admission webhook's queries from the in-memory cache, without side effects.

    Parameters
    ----------
    cache : callable
        Returns the cluster cache, or None until it has synced.
    classes : mapping
        The DeviceClass of each extended resource that is converted to a claim.
    """

    cache: Callable[[], caches.ClusterCache | None]
    classes: Mapping[str, str] = field(default_factory=dict)

    def resources_to_convert_to_claims(self, node: str = "") -> Mapping[str, str]:
        """Return the DeviceClass of each extended resource to convert, except resources that a device plugin serves on `node`."""
        cache = self.cache()
        return self.classes if cache is None else claimed_resources.listed(self.classes, node, cache.live)

    def applicable_conversions(self, spec: JsonObject, classes: Mapping[str, str]) -> Mapping[str, str]:
        """Return the conversions without those of NICs that the pod should get from a device plugin."""
        cache = self.cache()
        return claimed_resources.applicable_to_spec(cache.live if cache else None, spec, classes)

    def may_suspend(self) -> bool:
        """Return whether the scheduler may suspend Jobs. Until the cache has synced, assume the chart's default."""
        cache = self.cache()
        return cache is None or cache.admission.may_suspend

    def class_for_unconfigured_resource(self, resource: str) -> str:
        """Return the DeviceClass to claim for a resource that is not listed in `classes`, or "" if listed or not converted."""
        cache = self.cache()
        if resource in self.classes:
            return ""
        return (
            device_classes.implied(resource)
            if cache is None
            else ownership.class_of_unconfigured_resource(resource, cache)
        )

    def opts_out_of_claim_conversion(self, namespace: str, resource: str) -> bool:
        """Return whether a namespace opts out of converting this extended resource to a claim."""
        cache = self.cache()
        return cache is not None and cache.keeps_resource(namespace, resource)

    def schedules_plugin_resource(self, resource: str, scheduler: str) -> bool:
        """Return whether Muster chooses the node for a pod that requests `resource` from a device plugin and uses `scheduler`."""
        cache = self.cache()
        if scheduler in ownership.OTHER_SCHEDULERS or not plugin_resources.is_accelerator_resource(resource):
            return False
        return cache is None or plugin_requests.is_left_to_plugin(
            resource, cache.device_classes(), cache.live.catalog()
        )

    def _is_planned(self, resource: str) -> bool:
        if plugin_resources.is_accelerator_resource(resource):
            return True
        target = (
            self.classes.get(resource) or ("/" in resource and self.class_for_unconfigured_resource(resource)) or ""
        )
        return bool(target) and not extended_claims.is_for_nics(resource, target)

    def limit_ranges(self, namespace: str) -> Sequence[JsonObject]:
        cache = self.cache()
        return () if cache is None else cache.limit_ranges(namespace)

    def requests_muster_devices(self, namespace: str, references: References) -> bool | None:
        """Return whether any claim or claim template requests devices that Muster allocates, or None if that is unknown."""
        if (cache := self.cache()) is None:
            return None
        return _any(ownership.requests_muster_devices, [_spec(cache, namespace, *each) for each in references], cache)

    def requests_muster_only_devices(self, namespace: str, references: References) -> bool:
        """Return whether any cached claim or claim template matches devices that only Muster may allocate."""
        if (cache := self.cache()) is None:
            return False
        return bool(
            _any(ownership.requests_muster_only_devices, [_spec(cache, namespace, *each) for each in references], cache)
        )

    def may_use_muster_driver_gpus(self, namespace: str, references: References) -> bool | None:
        """Return whether any claim or claim template may take GPUs of Muster's own driver, or None if that is unknown."""
        if (cache := self.cache()) is None:
            return None
        specs = [_spec(cache, namespace, *each) or _generated(*each) for each in references]
        return _any(ownership.may_use_muster_driver_gpus, specs, cache)

    def gang_name_of_pod(self, pod: Mapping[str, Any]) -> str:
        """Return the name of the pod's GangPlacement, or "" if the pod is standalone or its gang cannot be determined yet."""
        cache = self.cache()
        objects = gang_specs.NOTHING if cache is None else cache.gangs.objects
        identity = identities.gang_of(pods.read(pod), objects) if pod["metadata"].get("name") is not None else None
        return identity.name if identity is not None and identity.kind != "Pod" else ""

    def must_wait_for_gang(self, pod: Mapping[str, Any]) -> bool:
        """Return whether a pod without claims should be gated until the rest of its gang gets devices."""
        cache, read = self.cache(), pods.read(pod)
        # kube-scheduler already holds back the pods of a native PodGroup.
        if cache is None or read.scheduler in ownership.OTHER_SCHEDULERS or read.group:
            return False
        objects, claimed = cache.gangs.objects, _Claimed(self._is_planned)
        identity = identities.gang_of(read, objects)
        return identity is not None and operators.of(identity).should_gate_pod_without_claims(
            identity, read, claimed, objects
        )

    def tenant_of_namespace(self, namespace: str, named: str = "") -> str:
        """Resolve a pod's tenant from its namespace and the tenant that it requests in `named`, if any."""
        cache = self.cache()
        return named or namespace if cache is None else cache.tenant(namespace, named)

    def enforced_tenant_of_namespace(self, namespace: str) -> str:
        """Return the tenant that a namespace's label forces on all of its pods, or "" if there is none."""
        cache = self.cache()
        labels = cache.store["namespaces"].get(("", namespace)) if cache is not None else None
        return str((labels or {}).get(names.ONLY_TENANT, ""))

    def decision_id(self, pod: Mapping[str, Any], gang: str) -> str:
        """Return the ID that links a gang's placement and traces.

        It is the same for all its pods on every webhook replica.

        A standalone pod gets a random ID.

        The ID is derived from the owner's UID and the gang's name, because a gang's pods are created before any of them
        reaches the cache. An ownerless gang that reuses a name gets the old ID, unless the user supplies one.
        """
        if not gang:
            return uuid.uuid4().hex
        metadata = pod["metadata"]
        labelled = (
            each.owner_uid_from_labels(metadata.get("labels") or {}) for each in operators.registry().gangs.values()
        )
        owner = next(filter(None, labelled), "") or pods.controller(metadata).uid
        return shared_id(owner, metadata.get("namespace", ""), gang)


def _any(
    question: Callable[[claims.Spec, caches.ClusterCache], bool | None],
    specs: Sequence[claims.Spec | None],
    cache: caches.ClusterCache,
) -> bool | None:
    """Return whether something holds for any of a pod's claims, or None if that depends on one that is missing.

    The webhook shares its thread with the control loop, so it answers for costly selectors by their DeviceClass alone.
    """
    whole = ownership.merge_claim_specs(filter(None, specs))
    options = list(selector_costs.request_options([whole]))
    is_costly = any(option.selectors for option in options) and (
        selector_costs.try_within(selector_costs.QUICK_STEPS, options, cache.device_classes(), cache.live.catalog())
        is None
    )
    if is_costly:
        whole = claims.Spec(tuple(replace(option, selectors=()) for option in options))
    answer = question(whole, cache)
    return None if not answer and (is_costly or None in specs) else answer


def _generated(kind: str, name: str) -> claims.Spec | None:
    """Return the spec of a template that Muster will create for an extended resource."""
    template = extended_claims.template(name) if kind != CLAIM else None
    return caches.read_template(template) if template else None


def _spec(cache: caches.ClusterCache, namespace: str, kind: str, name: str) -> claims.Spec | None:
    if kind != CLAIM:
        template: claims.Spec | None = cache.store["templates"].get((namespace, name))
        return template
    claim: claims.Claim | None = cache.store["claims"].get((namespace, name))
    return claim.spec if claim else None


def shared_id(owner: str, namespace: str, gang: str) -> str:
    """Derive the ID that correlates a gang's placement and traces from its namespace, its name and its owner's UID."""
    return uuid.uuid5(IDS, f"{owner}/{namespace}/{gang}").hex
