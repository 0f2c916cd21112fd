"""Follows the requests for nodes, and reports to the decision machine where an autoscaler can add some."""

import asyncio
import math
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from scheduler.controller.lifecycle import node_allotments, node_limits, node_shortages, patience, scale_ups
from scheduler.controller.lifecycle.holds import self_affinity
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.capacity import node_demand
from scheduler.core.gang import events
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.node_supplies import NodeSupply
from scheduler.core.gang.passes import scheduling_pass
from scheduler.core.gang.queries import added_nodes
from scheduler.core.model import gangs
from scheduler.programs.service.loop import decisions

REST_GANG_S = 0.0005
"""The minimum interval between two reviews, for each tracked gang. Each review visits them all."""


@dataclass(slots=True, eq=False)
class SupplyUpdates:
    """Reviews all requests for nodes together, at most once in a turn of the loop.

    Attributes
    ----------
    record : Record
        What the next leader should know. `has_learned` is set whenever it changes.
    """

    core: decisions.Decisions
    record: node_limits.Record = field(default_factory=node_limits.Record)
    has_learned: asyncio.Event = field(default_factory=asyncio.Event)
    next_due: float = math.inf
    _limits: node_limits.NodeLimits = field(init=False)
    _allotments: node_allotments.Allotments = field(init=False)
    _unserved: tuple[str, ...] = ()
    _expects_nodes: bool = False
    _rests_until: float = -math.inf

    def __post_init__(self) -> None:
        self._limits = node_limits.NodeLimits(self.core)
        self._limits.restore(self.record)
        self._allotments = node_allotments.Allotments(self.core)

    def update_nodes(self, now: float) -> bool:
        """Report what follows from the present nodes, and return whether that has changed.

        Call this after the nodes themselves were reported. A gang then takes those that were added for it before their
        group counts as full.
        """
        core, before, supply = self.core, self.core.machine.node_supply, NodeSupply()
        if core.cache.admission.autoscaler:
            self._limits.look(self._expects_nodes, now)
            supply = replace(self._limits.supply(), unserved=self._unserved)
            if (record := self._limits.record()) != self.record:
                self.record = record
                self.has_learned.set()
        if supply == before:
            return False
        core.decide(events.NodeSupplyChanged(supply), now)
        core.capacity_appeared = True  # Running gangs may now reclaim for their missing pods.
        if supply.gpu_models_that_cannot_grow != before.gpu_models_that_cannot_grow:
            core.registry.fleet_changed()
        return True

    def review(self, now: float) -> bool:
        """Share out the tenants' limits, find the requests that have failed, and return whether the supply has changed.

        Kueue's admission check gets no refusal before its gang has had the chance to reclaim.
        """
        core, self.next_due = self.core, math.inf
        if not core.cache.admission.autoscaler:
            return False
        if now < self._rests_until and not core.reporter.answers:
            self.next_due = self._rests_until
            return False
        self._rests_until = now + REST_GANG_S * len(core.registry.gangs)
        for gang in self._allotments.update(now):
            if not gang.workload.evicted:
                core.run(node_shortages.update_conditions(core, gang, now), now)
        requests = [gang for gang in core.registry.gangs.values() if gang.scale_up.since < math.inf]
        hopeful = list(self._may_get_nodes(requests))
        self._expects_nodes = bool(hopeful) or any(gang.workload.gang is None for gang in requests)
        self._unserved = tuple(self._follow(hopeful, now)) if core.machine.ledger.quotas else ()
        return self.update_nodes(now)

    def _may_get_nodes(self, requests: list[TrackedGang]) -> Iterator[TrackedGang]:
        machine, answers = self.core.machine, dict[object, bool]()
        for gang in requests:
            if (asked := gang.workload.gang) is not None:
                entry = machine.queue.waiting.get(gang.key)
                if (alike := entry.request_group if entry else gang) not in answers:
                    answers[alike] = added_nodes.can_autoscaler_add_nodes(machine, asked)
                yield from [gang] * answers[alike]

    def _follow(self, requests: list[TrackedGang], now: float) -> Iterator[str]:
        """Check the requests that may still be met, and yield the gangs that stop waiting for nodes all the same."""
        core, equals = self.core, Counter[queues.EquivalenceClass]()
        for gang in requests:
            scale_up, entry = gang.scale_up, core.machine.queue.waiting.get(gang.key)
            if now >= scale_up.check_at:
                self._check(gang, now)
            asks_at = scale_up.since + (scale_up.delay_s or 0.0)
            ends_at = asks_at + core.patience.scale_up_s if self._can_request(gang) else now
            self.next_due = min(self.next_due, scale_up.check_at, ends_at if now < ends_at else math.inf)
            if now >= ends_at and entry is not None:
                equals[entry.equivalence_class] += 1  # More would not preempt in one pass anyway.
                yield from [gang.key] * (equals[entry.equivalence_class] <= scheduling_pass.MAX_PREEMPTORS)
            elif now >= ends_at and gang.placement is not None:
                yield gang.key

    def _can_request(self, gang: TrackedGang) -> bool:
        """Return False if a gang's pods are tied to the present nodes, or Kueue creates none until it has devices."""
        if gang.reserver:
            return self.core.executor.may_wait(gang.reserver, True)
        return not self_affinity.is_beside_volumes(gang.workload)

    def _check(self, gang: TrackedGang, now: float) -> None:
        """Record a limit for each group that has not changed while the gang's pods requested nodes in it.

        Pods that are too large for all present nodes may suit no instance type either, so they show no limit.
        """
        core, asked = self.core, gang.workload.gang
        assert asked is not None
        planned = gang.planned
        ranks = {rank for rank, pod in enumerate(gang.pods) if pod.unbound and pod.uid not in planned}
        ranks &= set(range(asked.size))
        pending = gangs.subset_by_ranks(asked, ranks) if ranks else asked
        groups = added_nodes.find_node_groups_to_request(core.machine, pending) if ranks else {}
        is_about_to_ask = not groups and now < gang.scale_up.since + 2 * node_shortages.SHOW_S
        check_at = now + (patience.BEHIND_S if is_about_to_ask else patience.RENEW_S)
        present = {group: scale_ups.Unmet(self._limits.size(group), more, now) for group, more in groups.items()}
        for group, unmet in gang.scale_up.note_unmet(present).items():
            if now < (due := unmet.since + core.patience.first_node_s):
                check_at = min(check_at, due)
            elif not self._limits.has_starting_nodes(group) and self._suits_present_nodes(pending, now):
                self._limits.add_limit(group, unmet.more)
        gang.scale_up.check_at = check_at

    def _suits_present_nodes(self, pending: gangs.Gang, now: float) -> bool:
        question = node_demand.suits_present_nodes, frozenset(role.request for role in pending.roles)
        return self.core.once(question, now, lambda: node_demand.suits_present_nodes(self.core.machine, pending))
