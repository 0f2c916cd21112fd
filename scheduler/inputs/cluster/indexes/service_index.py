"""Collects the objects and the pods with devices of each service."""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field

from scheduler.core.model import plugin_resources
from scheduler.core.model.gangs import ServiceName
from scheduler.inputs.cluster import informer_store
from scheduler.inputs.cluster.indexes import pod_sets
from scheduler.inputs.objects import pods, service_specs
from scheduler.inputs.workloads import operators, service_lineages, services


@dataclass(slots=True, eq=False)
class ServiceIndex:
    """The one place that knows which services exist, and which replicas they want and have."""

    store: informer_store.InformerStore
    _specs: dict[ServiceName, service_specs.ServiceSpec] = field(default_factory=dict)
    _pods: dict[ServiceName, set[informer_store.Key]] = field(default_factory=dict)
    _assembled: dict[ServiceName, services.Service] = field(default_factory=dict)
    _lineages: dict[ServiceName, ServiceName] = field(default_factory=dict)
    _revisions: dict[ServiceName, set[ServiceName]] = field(default_factory=dict)

    def __getitem__(self, name: ServiceName) -> services.Service:
        """Return the service of one object, or all those of a lineage as one."""
        if name in self._revisions:
            return service_lineages.merge([self[each] for each in sorted(self._revisions[name])])
        if name not in self._pods:
            return services.Service(name, self.spec(name), (), ())
        if name not in self._assembled:
            self._assembled[name] = self._assemble(name)
        return self._assembled[name]

    def spec(self, name: ServiceName) -> service_specs.ServiceSpec | None:
        return self._specs.get(name)

    def lineage_of(self, name: ServiceName, pod: pods.Pod | None = None) -> ServiceName:
        """Return the lineage of a service, or its own name if it has none. Once the object is gone, its `pod` shows that."""
        found = service_lineages.of_pod(pod) if pod and name not in self._specs else self._lineages.get(name)
        return found or name

    def has_other_revisions(self, name: ServiceName, pod: pods.Pod | None = None) -> bool:
        """Return whether the lineage of a service has another object."""
        return any(each != name for each in self._revisions.get(self.lineage_of(name, pod), ()))

    def with_templates(self) -> list[services.Service]:
        """Return the services and lineages whose replicas have devices, also if they have none now."""
        found = {self.lineage_of(name) for name, spec in self._outermost_specs() if spec.templates}
        return [self[name] for name in sorted(found)]

    def in_namespace(self, namespace: str) -> list[services.Service]:
        """Return a namespace's services that have or would create pods with devices."""
        with_devices = (name for name, spec in self._outermost_specs() if spec.templates)
        return [self[name] for name in sorted({name for name in (*with_devices, *self._pods) if name[0] == namespace})]

    def with_pods(self) -> list[ServiceName]:
        return sorted(self._pods)

    def change(self, change: informer_store.Change) -> list[informer_store.Key]:
        """Apply a change of any kind, and return the pods whose `Replica` it changes."""
        if change.kind == "pods":
            for pod, there in ((change.before, False), (change.after, True)):
                if name := of_pod(pod):
                    pod_sets.enter(self._pods, name, change.key, there)
                    self._assembled.pop(name, None)
            return []
        if (name := of_object(change)) is None:
            return []
        before, after = self._specs.pop(name, None), change.after
        self._assembled.pop(name, None)
        if lineage := self._lineages.pop(name, None):
            pod_sets.enter(self._revisions, lineage, name, False)
        if after is None:
            return []
        if change.kind not in services.SERVICE_KINDS_BY_STORE:
            after = operators.registry().workloads[name.kind].read_service_spec(after)
        self._specs[name] = after
        if not _is_nested(after) and (lineage := service_lineages.of_spec(after)):
            self._lineages[name] = lineage
            pod_sets.enter(self._revisions, lineage, name, True)
        if after.pool != (before.pool if before else ""):
            return sorted(self._pods.get(name, ()))
        every = self._pods.get(name, ()) if after.enough != (before.enough if before else 0) else ()
        return sorted(key for key in every if (pod := self.store["pods"].get(key)) and not pod.node)

    def _outermost_specs(self) -> Iterator[tuple[ServiceName, service_specs.ServiceSpec]]:
        return ((name, spec) for name, spec in self._specs.items() if not _is_nested(spec) or name in self._pods)

    def _assemble(self, name: ServiceName) -> services.Service:
        every = [self.store["pods"][key] for key in sorted(self._pods[name])]
        members, revisions = defaultdict(list), {}
        for pod in every:
            if not pod.deleting and (own := services.service_membership_of_pod(pod)):
                members[own.replica].append(pod)
                revisions[own.replica] = own.revision
        replicas = [services.Replica(key, revisions[key], tuple(own)) for key, own in members.items()]
        return services.Service(name, self.spec(name), replicas, [pod for pod in every if pod.deleting])


def _is_nested(spec: service_specs.ServiceSpec) -> bool:
    """Return whether another service, or a leader pod, creates pods through an object. Those count for that service."""
    return spec.controller.kind in {"Pod", *(each.kind for each in operators.registry().serving)}


def uses_devices(pod: pods.Pod) -> bool:
    """Return whether a pod has claims or requests accelerators, also if kube-scheduler has turned these into a claim."""
    return bool(pod.claims or (pod.extended and plugin_resources.filter_accelerator_amounts(pod.extended)))


def of_pod(pod: pods.Pod | None) -> ServiceName | None:
    """Return the service for which a pod holds or requests devices, if any."""
    own = (
        services.service_membership_of_pod(pod)
        if pod is not None and uses_devices(pod) and not pod.is_finished_or_abandoned
        else None
    )
    return own.service if own else None


def of_object(change: informer_store.Change) -> ServiceName | None:
    """Return the service that a changed object defines, if any."""
    of_operators = (each.kind for each in operators.registry().serving if each.watches[0].store == change.kind)
    kind = services.SERVICE_KINDS_BY_STORE.get(change.kind) or next(of_operators, "")
    return services.build_service_name(change.key[0], kind, change.key[1]) if kind else None
