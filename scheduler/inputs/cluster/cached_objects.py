"""Implements the operators' read-only view of the cluster on top of the informer store and the gang index."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, Protocol

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.inputs.cluster import admission_facts, gang_index, informer_store
from scheduler.inputs.cluster.indexes import kueue_workloads, pod_sets
from scheduler.inputs.objects import kueue, pod_defaults, pods
from scheduler.inputs.workloads import gang_specs, observed_gangs, operators, watched_kinds, well_known

CORE_STORES = {well_known.WORKLOAD: "workloads.raw", well_known.PRIORITY_CLASS: "priorityclasses"}
"""The informer store's names for the kinds that operators read but that no operator registers."""


class Sources(Protocol):
    """The parts of the cluster cache that back the read-only view for workload integrations."""

    store: informer_store.InformerStore
    gangs: gang_index.GangIndex
    indexed: pod_sets.PodSets
    admission: admission_facts.AdmissionFacts
    queued_workloads: kueue_workloads.KueueWorkloads

    def pod_defaults(self, namespace: str) -> pod_defaults.PodDefaults: ...

    def may_name(self, namespace: str, tenant: str) -> bool: ...


class CachedObjects(gang_specs.Objects):
    """The read-only view of the live cluster cache for workload integrations.

    The optional `adjust` hook receives the kind, namespace, name and result of each `get`, and may replace the result.
    """

    def __init__(
        self, cache: Sources, adjust: Callable[[str, str, str, JsonObject | None], JsonObject | None] | None = None
    ) -> None:
        self._cache, self._adjust = cache, adjust

    def get(self, kind: str, namespace: str, name: str) -> JsonObject | None:
        watch = operators.registry().kinds.get(kind)
        store = watch.store if watch else CORE_STORES.get(kind)
        item: JsonObject | None = self._cache.store[store].get((namespace, name)) if store else None
        return self._adjust(kind, namespace, name, item) if self._adjust else item

    def projected[Value](self, kind: watched_kinds.WatchedKind[Value], name: str) -> Value | None:
        value: Value | None = self._cache.store[kind.store].get(("", name))
        return value

    def labelled(self, kind: watched_kinds.WatchedKind[JsonObject], namespace: str, value: str) -> Sequence[JsonObject]:
        return [self._cache.store[kind.store][key] for key in self._cache.gangs.labelled(kind.store, namespace, value)]

    def is_watched(self, kind: watched_kinds.WatchedKind[Any]) -> bool:
        return kind.store in self._cache.store.served

    def namespace_labels(self, name: str) -> Mapping[str, str]:
        return self._cache.store["namespaces"].get(("", name)) or {}

    def after_admission(self, namespace: str, template: JsonObject) -> JsonObject:
        admitted: JsonObject = pod_defaults.applied(template, self._cache.pod_defaults(namespace))
        return admitted

    def ordinals(self, namespace: str, name: str) -> range | None:
        if_missing = range(0) if "statefulsets" in self._cache.store.served else None
        spec = self._cache.store["statefulsets"].get((namespace, name))
        return spec.ordinals if spec else if_missing

    def tiers(self) -> Collection[tuple[int, str]]:
        return tuple(self._cache.gangs.tiers)

    def is_level(self, name: str) -> bool:
        return name in self._cache.gangs.levels

    def has_quota(self, tenant: str) -> bool:
        self._cache.admission.note_asked("", tenant)
        return tenant in self._cache.admission.with_quota

    def may_name(self, namespace: str, tenant: str) -> bool:
        return self._cache.may_name(namespace, tenant)

    def is_requeued_by_kueue(self, uid: str) -> bool:
        store = self._cache.store
        own = (store[kueue.WORKLOADS][key] for key in self._cache.queued_workloads.by_owner.get(uid, ()))
        checks = (store[kueue.CHECKS].get(("", check.name)) for workload in own for check in workload.checks)
        return any(check and check.controller == kueue.CHECK_CONTROLLER for check in checks)

    def may_suspend(self) -> bool:
        return self._cache.admission.may_suspend

    def members(self, gang: observed_gangs.Identity) -> Sequence[pods.Pod]:
        return self._cache.gangs.members(gang.key)

    def surplus(self, gang: observed_gangs.Identity) -> int:
        return len(self._cache.gangs.surplus(gang.key))

    def pods_with_label(self, label: str, value: str) -> Iterable[pods.Pod]:
        return self._cache.indexed.with_label(label, value)

    def pods_naming(self, namespace: str, group: str) -> Sequence[pods.Pod]:
        return self._cache.gangs.naming(namespace, group)

    def gangs_sharing(self, namespace: str, group: str) -> Sequence[Sequence[pods.Pod]]:
        return self._cache.gangs.sharing(namespace, group)

    def admitted_pods(self, namespace: str, uid: str) -> int:
        return self._cache.gangs.granted(namespace, uid)

    def has_standalone_pod(self, namespace: str, group: str) -> bool:
        return bool(self._cache.gangs.single(namespace, group))
