"""Ends the grace period for which a gang that has lost pods stays where it is. A new leader begins the period anew."""

import math
from dataclasses import dataclass, field, replace

from scheduler.kube.gangs import identities, marks, observed_gangs
from scheduler.kube.gangs.owners import batch_pod_groups, group_rules, task_minimums
from scheduler.kube.loop import decisions, patience
from scheduler.kube.objects import pods
from scheduler.kube.reports import true_reasons
from scheduler.kube.tracking import tracked_gangs

SUBGROUP_GRACE_S = 120.0
"""The least time that a subgroup has to get its lost pods back."""


@dataclass(slots=True, eq=False)
class StaleSubgroups:
    """Evicts what is left of subgroups that do no work and that their gang does not need, while other gangs wait.

    Attributes
    ----------
    _since : dict of gang key to dict of str to float
        Since when each such subgroup is below its minimum.
    """

    core: decisions.Decisions
    _since: dict[str, dict[str, float]] = field(default_factory=dict)

    def check(self, identity: observed_gangs.Identity, now: float) -> None:
        """Look at the subgroups of a gang, and forget one that has ended."""
        before, gang = self._since.pop(identity.key, {}), self.core.registry.gangs.get(identity.key)
        if gang is None or identity.kind != marks.MARKED_GROUP or gang.plan is None or gang.workload.evicted:
            return
        stale = self._stale(identity)
        for name, rest in stale.items():
            since = before.get(name, now)
            due = since + max(SUBGROUP_GRACE_S, batch_pod_groups.grace_s(rest, self.core.view.object))
            if now >= due and self._may_leave(gang, rest):
                self.core.note_evicted(rest)
                self.core.executor.evict_subgroup(gang, name, rest)
                # Its devices may make another subgroup whole, so the others get their time anew.
                self._since[identity.key] = dict.fromkeys(stale, now)
                self.core.registry.look_at(gang, now + SUBGROUP_GRACE_S)
                return
            self._since.setdefault(identity.key, {})[name] = since
            self.core.registry.look_at(gang, max(due, now + patience.SAY_S))

    def _stale(self, identity: observed_gangs.Identity) -> dict[str, list[pods.Pod]]:
        members, objects = self.core.known.gangs.members(identity.key), self.core.view.object
        group = batch_pod_groups.of(members[0], objects) if members else None
        if group is None or group.kind != marks.KAI_POD_GROUP or group.name != identity.owner:
            return {}
        if group_rules.beside(identity.namespace, group_rules.marked(group.name), members, objects):
            return {}  # a subgroup may have pods of those gangs too
        try:
            return task_minimums.stale(group, members)
        except ValueError:  # the gang's status says what is wrong
            return {}

    def _may_leave(self, gang: tracked_gangs.TrackedGang, rest: list[pods.Pod]) -> bool:
        machine, holding = self.core.machine, self.core.holding(gang)
        if holding is None or not gang.settled or not holding.may_leave or machine.budgets.get(gang.key):
            return False
        if not (machine.config.preempt and all(pod.replaceable for pod in rest)):
            return False
        others = [entry.gang for entry in machine.queue.waiting.values() if machine.ledger.allows(entry.gang)]
        others += (other.gang for key, other in machine.short.items() if key != gang.key)
        nodes, own = frozenset(pod.place for pod in rest), holding.gang.as_victim
        return any(
            other.preempts and other.priority >= own and true_reasons.selects_any(machine, other, nodes)
            for other in others
        )


def graced(
    core: decisions.Decisions, gang: tracked_gangs.TrackedGang, workload: observed_gangs.ObservedGang, now: float
) -> observed_gangs.ObservedGang:
    """Return a gang as it is to be planned: it waits in place no more once it has lacked pods for its grace period."""
    asked = workload.gang
    if asked is None:
        return workload
    members = [member.pod for member in workload.members]
    grace_s = batch_pod_groups.grace_s(members, core.view.object) if asked.waits_in_place else 0.0
    if not (0 < grace_s < math.inf and _is_stale(core, workload, asked.minimum)):
        gang.needs_no_grace()
        return workload
    gang.is_stale(grace_s, now)
    if now < gang.grace_until:
        core.registry.look_at(gang, gang.grace_until)
        return workload
    return replace(workload, gang=replace(asked, waits_in_place=False))


def _is_stale(core: decisions.Decisions, workload: observed_gangs.ObservedGang, minimum: int) -> bool:
    """Return whether a stage is below its minimum while pods run, maybe those of another stage."""
    if workload.identity.key in core.machine.short:
        return True
    everyone = core.known.gangs.members(identities.base(workload.identity).key)
    return sum(_runs(member.pod) for member in workload.members) < minimum and any(map(_runs, everyone))


def _runs(pod: pods.Pod) -> bool:
    return bool(pod.claims and pod.place) and not (pod.gone or pod.deleting)
