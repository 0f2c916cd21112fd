"""Follows holds, PriorityOverrides and QueueStops: records an Event for each use, and updates the gangs."""

from dataclasses import astuple

from scheduler.common.apiserver import timestamps
from scheduler.controller.documents import interfaces
from scheduler.controller.documents.kinds import priority_overrides, queue_stops
from scheduler.controller.lifecycle import withheld_gangs
from scheduler.controller.messages import control_messages
from scheduler.controller.writer.kubernetes_events import Reason, Subject
from scheduler.core.model import names
from scheduler.core.model.queue_controls import PriorityOverride, QueueStop, Target
from scheduler.inputs.cluster import control_targets, informer_store
from scheduler.programs.service.loop import decisions


class ControlUpdates:
    """Runs before anything in a turn can free capacity. A gang's own reconciliation would come too late."""

    def __init__(self, core: decisions.Decisions) -> None:
        self._core = core
        self._stops: tuple[QueueStop, ...] = ()
        self._overrides: dict[str, PriorityOverride] = {}
        self._tenants = core.machine.config.tenants
        self._namespaces: set[str] = set()

    def take(self, change: informer_store.Change) -> None:
        """Note that an object was held or released."""
        both = change.before, change.after
        if change.kind == "pods" and not any(pod and names.HOLD in pod.annotations for pod in both):
            return
        before, after = (control_targets.read(change.kind, change.key, each) for each in both)
        old, new = (each.hold if each else "" for each in (before, after))
        if old == new:
            return
        self._namespaces.add(change.key[0])
        self._core.cache.pending.wake.set()
        if after is None:
            return
        if new == "true":
            self._record(after.target, Reason.WORKLOAD_HELD, control_messages.put_on_hold(after.target))
        elif old == "true":
            self._record(after.target, Reason.WORKLOAD_RELEASED, control_messages.released(after.target))
        if new not in ("", "true", "false"):
            self._record(after.target, Reason.ANNOTATION_NOT_READ, control_messages.unread_hold(new))

    def update(self, now: float) -> None:
        core, tracked = self._core, self._core.registry.gangs
        if not core.leads:
            return
        self._follow_overrides()
        keys = core.registry.take_displaced()
        everywhere, spaces, self._namespaces = self._follow_stops(), self._namespaces, set()
        if everywhere or spaces:
            keys.update(
                key for key, gang in tracked.items() if everywhere or gang.workload.identity.namespace in spaces
            )
        gangs = [tracked[key] for key in sorted(keys) if key in tracked]
        for gang in gangs:
            before = gang.withheld
            withheld_gangs.observe(core, gang, gang.workload, now)
            if gang.withheld != before:
                core.registry.look_again(gang)
        core.run(withheld_gangs.withdraw(core, gangs, now), now)

    def _follow_stops(self) -> bool:
        """Return whether other gangs may be stopped now."""
        before, self._stops = self._stops, self._core.cache.admission.stops
        tenants, self._tenants = self._tenants, self._core.machine.config.tenants
        for stop in before:
            if all((each.uid, each.tenant) != (stop.uid, stop.tenant) for each in self._stops):
                self._record(_as_target(stop), Reason.QUEUE_RESUMED, control_messages.resumed(stop))
        for stop in self._stops:
            if stop not in before and self._is_new(queue_stops.RESOURCE, stop.name):
                self._record(_as_target(stop), Reason.QUEUE_STOPPED, control_messages.stopped(stop))
        return before != self._stops or (bool(before) and tenants is not self._tenants)

    def _follow_overrides(self) -> None:
        core = self._core
        before, self._overrides = self._overrides, core.cache.admission.overrides
        if before is self._overrides:
            return
        changed = {
            uid: each for uid, each in (before | self._overrides).items() if before.get(uid) != self._overrides.get(uid)
        }
        for uid, each in changed.items():
            if uid not in self._overrides:
                if not control_targets.is_deleted(core.cache, each.workload):
                    self._record(each.workload, Reason.PRIORITY_CHANGED, control_messages.restored(each))
            elif self._is_new(priority_overrides.RESOURCE, each.name):
                self._record(each.workload, Reason.PRIORITY_CHANGED, control_messages.overridden(each))
        spaces = {each.workload.namespace for each in changed.values()}
        for gang in core.registry.gangs.values():
            asked, identity = gang.workload.gang, gang.workload.identity
            given = asked.priority if asked and asked.own_priority is not None else None
            if identity.namespace in spaces and given != control_targets.priority(core.cache, identity):
                core.registry.look_again(gang)

    def _is_new(self, resource: interfaces.Resource, name: str) -> bool:
        """Return whether no leader has seen this version of an object, and so recorded its Event."""
        item = self._core.cache.store[resource.name].get(("", name))
        if item is None:
            return False
        return bool((item.get("status") or {}).get("observedGeneration") != item["metadata"].get("generation", 0))

    def _record(self, target: Target, reason: Reason, text: str) -> None:
        """Record an Event. It has the time, because most repetitions of a message are only counted in memory."""
        stamp = timestamps.timestamp(self._core.wall_clock())
        self._core.executor.recorder.record(Subject(*astuple(target)), reason, f"{stamp}: {text}")


def _as_target(stop: QueueStop) -> Target:
    return Target(names.API_VERSION, queue_stops.KIND.name, "", stop.name, stop.uid)
