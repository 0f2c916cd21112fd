"""Keeps gangs out of the life cycle while they are quarantined, or depend on something that Muster cannot read.

Their pods and claims count like those of another scheduler, so they keep their devices and nobody preempts them.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field

from scheduler.controller.documents import registry
from scheduler.controller.documents.kinds import tenants
from scheduler.controller.lifecycle.services import bypassing_pods
from scheduler.controller.lifecycle.views import allocated_devices
from scheduler.controller.messages import step_messages
from scheduler.controller.writer import gang_placement, kubernetes_events, status_reasons
from scheduler.core.gang import events
from scheduler.core.model import names
from scheduler.core.model.causes import Cause
from scheduler.inputs.cluster import foreign_usage, informer_gaps, quarantines
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import identities, observed_gangs
from scheduler.programs.service.loop import decisions

TENANTS = registry.RESOURCES[tenants.KIND].name


@dataclass(slots=True, eq=False)
class Suspensions:
    """The suspended gangs of one term.

    Attributes
    ----------
    reported : dict of gang key to (Identity, Cause)
        Those that are Muster's.
    """

    core: decisions.Decisions
    reported: dict[str, tuple[observed_gangs.Identity, Cause]] = field(default_factory=dict)
    _resumed: set[str] = field(default_factory=set)

    def cause(self, identity: observed_gangs.Identity) -> Cause | None:
        """Return why a gang is suspended, or None. A gang that the life cycle already tracks is not."""
        store, quarantine = self.core.cache.store, self.core.cache.quarantine
        if not (quarantine.entries or store.unavailable or store.left_out):
            return None
        identity = identities.base(identity)
        if any(self.core.registry.stages(identity.key)):
            return None
        if site := quarantine.exception_behind_quarantine(quarantines.GANGS, identity.namespace, identity.name):
            return Cause.from_facts("GangQuarantined", site=site)
        if site := quarantine.exception_behind_quarantine(quarantines.ALL_GANGS, identity.namespace):
            return Cause.from_facts("NamespaceQuarantined", site=site)
        members = self.core.members(identity.key)
        return informer_gaps.find_missing_input_for_gang(store, identity, members) or self._lost_tenant(members)

    def step(self, identity: observed_gangs.Identity, now: float) -> bool:
        """Count and report a changed gang if it is suspended, and return whether it is."""
        core, cause = self.core, self.cause(identity)
        members = [pod for pod in core.members(identity.key) if _is_ours(pod)] if cause else []
        if cause and members:
            self._count(identity, members, now)
            if self.reported.get(identity.key) != (identity, cause):
                self.reported[identity.key] = identity, cause
                self._report(identity, members, cause)
        elif self.reported.pop(identity.key, None):
            self._resumed.add(identity.key)
            if cause:
                self.settle(identity, now)
            elif any(
                pod.ungated and pod.has_devices and not pod.is_finished_or_abandoned
                for pod in core.members(identity.key)
            ):
                self._later(identity, "", "")
        return cause is not None

    def settle(self, identity: observed_gangs.Identity, now: float) -> None:
        """End the charge of a resumed gang unless its adoption has taken it over. Any earlier, others could use the quota."""
        if (key := identity.key) in self._resumed:
            self._resumed.remove(key)
            machine, gang = self.core.machine, self.core.registry.gangs.get(key)
            if key in machine.gang_history.untracked_gangs and not (
                machine.is_tracking_gang(key) or (gang and gang.hidden)
            ):
                self.core.decide(events.GangCancelled(key), now)

    def __contains__(self, key: object) -> bool:
        """Return whether a GangPlacement belongs to a suspended gang, or to one of its later stages."""
        return key in self.reported or str(key).partition(".")[0] in self.reported

    def _lost_tenant(self, members: Sequence[pods.Pod]) -> Cause | None:
        """Return a cause if a gang's Tenant, or an ancestor, is quarantined and has no earlier version in force."""
        core = self.core
        parents = {tenant.name: tenant.parent for tenant in core.machine.config.tenants}
        lost = {each.name for each in core.cache.quarantine.entries if each.kind == TENANTS} - parents.keys()
        pod = next((pod for pod in members if pod.has_devices), None)
        for name in (core.view.tenant_of(pod), pod.labels.get(names.TENANT, "")) if lost and pod else ():
            while name in parents:
                name = parents.pop(name)
            if name in lost:
                return Cause.from_facts("ObjectLeftOut", kind="tenants", name=name)
        return None

    def _count(self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], now: float) -> None:
        """Count the ungated pods on their nodes before they are bound, and charge their tenant."""
        core, placed = self.core, [pod for pod in members if pod.ungated]
        for pod in placed:
            core.cache.assume(pod.uid, pod.pinned)
        if core.cache.quarantine.is_gang_ignored(identity.namespace, identity.name):
            return
        if gang := bypassing_pods.hidden_gang(core, identity.key, placed):
            claims = (claim for pod in placed for claim in allocated_devices.claims_of(core.cache, pod).values())
            core.decide(events.GangHidden(gang, foreign_usage.holders(placed, claims)), now)
        elif identity.key in core.machine.gang_history.untracked_gangs:
            core.decide(events.GangCancelled(identity.key), now)

    def _report(self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], cause: Cause) -> None:
        pod, subject, text = members[0], kubernetes_events.Subject, step_messages.set_aside(identity.where, cause)
        for about in (subject.pod(pod), *([subject.owner(pod.namespace, pod.owner)] if pod.owner.uid else ())):
            self.core.executor.recorder.record(about, kubernetes_events.Reason.SET_ASIDE, text)
        self._later(identity, status_reasons.SET_ASIDE, text)

    def _later(self, identity: observed_gangs.Identity, reason: str, text: str) -> None:
        """Write a gang's status in the background. The spec stays, because it has the plan and the queue position."""
        records, members = self.core.executor.writer.records, self.core.members(identity.key)
        runs = any(pod.ungated and pod.has_devices and not pod.is_finished_or_abandoned for pod in members)
        phase = gang_placement.Phase.RUNNING if runs else gang_placement.Phase.WAITING

        def holds() -> bool:
            return bool(reason) == (identity.key in self.reported)

        async def write() -> None:
            if not await records.remark(identity, phase, reason, text) and not runs and reason and holds():
                owner = pods.Owner(api_version="v1", kind="Pod", name=members[0].name, uid=members[0].uid)
                await records.write_unplanned(observed_gangs.ObservedGang(identity, owner, None), phase, reason, text)

        records.forget_status(identity.key)
        self.core.executor.tasks.until_written(f"show {identity.key}", write, holds)


def _is_ours(pod: pods.Pod) -> bool:
    return bool(pod.ungated or names.GATE in pod.gates) and not pod.finished
