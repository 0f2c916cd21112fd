"""Looks after the services that have changed: their pods outside Muster's plans, their rollouts and their scale-downs."""

import math
from collections import defaultdict
from dataclasses import dataclass, field

from scheduler.controller.lifecycle import patience
from scheduler.controller.lifecycle.services import bypassing_pods, deletion_costs, movable_replicas, replica_positions
from scheduler.controller.messages import service_messages
from scheduler.controller.writer import kubernetes_events
from scheduler.core.model.gangs import ServiceName
from scheduler.inputs.cluster import informer_store
from scheduler.inputs.cluster.indexes import service_index
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import services
from scheduler.programs.service.loop import decisions, limit_updates

SETTLE_S = 2.0
"""How long the changes of a service's own pods are collected before its deletion costs are updated."""

NEIGHBOUR_S = 60.0
"""The same for other pods on its nodes, which come and go all the time."""

MOST_WRITES = 50
"""The most pods whose costs are written within `SETTLE_S`, so that these writes do not delay plans."""


@dataclass(slots=True, eq=False)
class ServiceUpdates:
    """The leader's work for services in each iteration of the control loop.

    Attributes
    ----------
    _changed : dict of gang name to dict of UID to Pod
        The pods that may have bypassed Muster and have to be counted again.
    _bypassing, _adopted : set of UID
        All such pods, and those of them that a plan has, because Muster has adopted their gang.
    _due : dict of service to float
        When to review each service that has changed.
    _blocked : dict of service to float
        When to report each rollout that waits for capacity.
    """

    core: decisions.Decisions
    _changed: defaultdict[str, dict[str, pods.Pod]] = field(default_factory=lambda: defaultdict(dict))
    _bypassing: set[str] = field(default_factory=set)
    _adopted: set[str] = field(default_factory=set)
    _tenants: object = None
    _touched: set[ServiceName] = field(default_factory=set)
    _unreviewed: set[ServiceName] = field(default_factory=set)
    _nodes: set[str] = field(default_factory=set)
    _due: dict[ServiceName, float] = field(default_factory=dict)
    _blocked: dict[ServiceName, float] = field(default_factory=dict)
    _poll_at: float = math.inf
    _rest_until: float = -math.inf
    _limits: limit_updates.LimitUpdates = field(init=False)

    def __post_init__(self) -> None:
        self._limits = limit_updates.LimitUpdates(self.core)

    def begin(self, now: float) -> None:
        """Count the pods that run already. Call this after the adoption of gangs, and before any is queued."""
        cache = self.core.cache
        cache.listen(self._take)
        self._bypassing = {pod.uid for pod in cache.store["pods"].values() if bypassing_pods.may_bypass(pod)}
        self._touched.update(cache.services.with_pods())
        for name in cache.services.with_pods():
            self.core.run(movable_replicas.restore(cache.services[name]), now)
        self.count(now)

    @property
    def next_due(self) -> float:
        return min(
            self._poll_at, self._limits.next_due, max(self._rest_until, min(self._due.values(), default=math.inf))
        )

    def _take(self, change: informer_store.Change) -> None:
        if change.kind == "pods":
            self._take_pod(change.before, change.after)
        elif change.kind == "namespaces":
            self._tenants = None
            self._touched.update(
                name for name in self.core.cache.services.with_pods() if name.namespace == change.key[1]
            )
        elif name := service_index.of_object(change):
            self._touched.add(name)

    def _take_pod(self, before: pods.Pod | None, after: pods.Pod | None) -> None:
        for pod in (before, after):
            if pod is None or not service_index.uses_devices(pod):
                continue
            if bypassing_pods.may_bypass(pod):
                (self._bypassing.add if pod is after else self._bypassing.discard)(pod.uid)
                self._changed[bypassing_pods.gang_name(pod)][pod.uid] = pod
            if name := service_index.of_pod(pod):
                self._touched.add(name)
            if pod.node and not (
                before
                and after
                and (before.node, before.is_finished_or_abandoned) == (after.node, after.is_finished_or_abandoned)
            ):
                self._nodes.add(pod.node)

    def count(self, now: float) -> None:
        """Charge the pods that have bypassed Muster. Call this before the machine learns that any of them has ended."""
        core, cache = self.core, self.core.cache
        adopted = cache.plans.holders.keys() & self._bypassing
        tenants = cache.admission.with_quota, cache.admission.tenant_namespaces
        again = adopted ^ self._adopted if tenants == self._tenants else self._bypassing
        if tenants != self._tenants and core.machine.config.preempt:
            self._touched.update(cache.services.with_pods())
        # No pass of this turn may move a replica of a service that has just lost another.
        for service in sorted(self._touched & core.machine.disruptions.movable.keys()):
            core.run(movable_replicas.check(core, cache.services[service]), now)
        self._adopted, self._tenants = adopted, tenants
        for pod in filter(None, map(cache.pod_of, sorted(again))):
            self._changed[bypassing_pods.gang_name(pod)][pod.uid] = pod
        changed, self._changed = self._changed, defaultdict(dict)
        # New pods come first, or a waiting gang would get the quota of the pods that they replace.
        for name in sorted({*changed, *self._vacant()}, key=lambda name: (name in core.services.bypassing, name)):
            if gang := core.run(bypassing_pods.count(core, name, list(changed[name].values()), now), now):
                subject = kubernetes_events.Subject.pod(next(iter(core.services.bypassing[name].values())))
                text = service_messages.beyond_quota(gang.tenant, core.machine.ledger)
                core.executor.recorder.record(subject, kubernetes_events.Reason.QUOTA_EXCEEDED, text)
        self._poll_at = now + patience.LOOK_S if self._vacant() else math.inf

    def _vacant(self) -> set[str]:
        return self.core.services.vacancies.keys() & self.core.services.bypassing.keys()

    def review(self, now: float) -> None:
        """Schedule a review of the services that have changed, and carry out those that are due."""
        core, cache = self.core, self.core.cache
        self._limits.review(cache.plans.holders.keys() & self._bypassing, now)
        touched, nodes, self._touched, self._nodes = self._touched, self._nodes, set(), set()
        namespaces = {name.namespace for name in touched}  # A deleted object no longer shows its lineage.
        for key, vacancy in core.services.vacancies.items():
            if vacancy.service.namespace in namespaces and key in core.registry.gangs:
                core.registry.look_at(core.registry.gangs[key], now + patience.LOOK_S)
        self._unreviewed |= touched
        for name in touched:
            self._schedule(name, now + SETTLE_S)
        for pod in (pod for node in nodes for pod in cache.indexed.on_node(node)):
            if neighbour := service_index.of_pod(pod):
                self._schedule(neighbour, now + NEIGHBOUR_S)
        writes = 0
        for _, name in sorted((at, name) for name, at in self._due.items() if max(at, self._rest_until) <= now):
            del self._due[name]
            self._schedule_partners(name, now)
            core.run(movable_replicas.check(core, cache.services[name]), now)
            self._report_rollout(cache.services[name], now)
            for pod, annotations in self._annotations(cache.services[name]):
                if writes == MOST_WRITES:
                    self._rest_until = now + SETTLE_S
                    self._schedule(name, now)
                    return
                core.executor.pod_reports.annotate_unchanged(pod, annotations)
                writes += 1

    def _annotations(self, service: services.Service) -> list[tuple[pods.Pod, dict[str, str | None]]]:
        """Return the annotations to write, in one write for each pod."""
        merged: dict[str, tuple[pods.Pod, dict[str, str | None]]] = {}
        for pod, notes in (*replica_positions.changes(self.core, service), *deletion_costs.changes(self.core, service)):
            merged.setdefault(pod.uid, (pod, {}))[1].update(notes)
        return list(merged.values())

    def _schedule(self, name: ServiceName, at: float) -> None:
        self._due[name] = min(at, self._due.get(name, math.inf))

    def _schedule_partners(self, name: ServiceName, now: float) -> None:
        """Have the other stages of a service's pool reviewed, if the service itself has changed."""
        if name in self._unreviewed:
            self._unreviewed.remove(name)
            for each in deletion_costs.partners(self.core, self.core.cache.services[name]):
                if each.replica.service:
                    self._schedule(each.replica.service, now + SETTLE_S)

    def _report_rollout(self, service: services.Service, now: float) -> None:
        """Record an Event on a service whose rollout has lacked capacity for a while, and repeat it before it expires."""
        core, name, planned = self.core, service.name, self.core.cache.plans.planned
        report_at = self._blocked.pop(name, now + patience.REPORT_S)
        if service.spec is None or not service.is_rollout_blocked(planned):
            return
        if now >= report_at:
            report_at = now + patience.RENEW_S
            waiting = filter(None, (core.gang_of(each.members[0]) for each in service.waiting_replicas(planned)))
            for gang in (gang for identity in waiting for gang in core.registry.stages(identity.key)):
                if (refusal := gang.status.about.refusal) and not refusal.permanent:
                    subject = kubernetes_events.Subject(
                        service.spec.api_version, name.kind, name.namespace, name.name, service.spec.uid
                    )
                    text = service_messages.rollout_blocked(service, refusal)
                    core.executor.recorder.record(subject, kubernetes_events.Reason.ROLLOUT_BLOCKED, text)
                    core.reporter.report_why(gang)
                    report_at = now + kubernetes_events.WINDOW_S
                    break
        self._blocked[name] = report_at
        self._schedule(name, report_at)
