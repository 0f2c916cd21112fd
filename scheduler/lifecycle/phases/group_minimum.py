"""Starts gangs together that reach the minimum of their group only together.

Each waits in the queue by itself. Its devices are kept, and not written, until enough of the others have theirs. Two groups
that each kept a part would wait for each other for ever: only the first of them keeps devices for long.
"""

from collections import Counter
from dataclasses import dataclass, field, replace

from scheduler.gang import capacity_search
from scheduler.lifecycle import patience, tracked_gangs
from scheduler.model import gangs, reasons, requests
from scheduler.objects import pods
from scheduler.placement import engine
from scheduler.service.loop import decisions
from scheduler.snapshot import bulk
from scheduler.workloads import observed_gangs, well_known
from scheduler.workloads.operators import group_rules, pod_groups

PAUSE_S = 60.0
"""A gang that has left its devices to another group asks again after this: its own group may fit beside that one by then."""

GROUP_GANGS = (*pod_groups.WITH_MINIMUM, well_known.COMPOSITE_POD_GROUP)
"""Gangs of the group's other pods. They are whole only when the gangs beside them run, so nobody waits for them."""

Turn = tuple[int, str, str]
"""Orders groups: the more important first, then the older."""


@dataclass(slots=True, eq=False)
class FellowGangs:
    """Holds gangs back for the others of their group.

    Attributes
    ----------
    _keeping : dict of gang key to Turn
        Gangs that keep devices while others of their group have none.
    _paused : dict of gang key to float
        Until when a gang stays out of the queue.
    """

    core: decisions.Decisions
    _keeping: dict[str, Turn] = field(default_factory=dict)
    _paused: dict[str, float] = field(default_factory=dict)

    def awaited(
        self, gang: tracked_gangs.TrackedGang, workload: observed_gangs.ObservedGang, now: float
    ) -> observed_gangs.ObservedGang:
        """Return a gang that has not started as one that still waits, if its group would stay below its minimum."""
        self._keeping.pop(gang.key, None)
        share = workload.share
        if share is None or gang.plan is not None or not workload.complete or workload.gang is None:
            return workload
        own = [member.pod for member in workload.members]
        beside = group_rules.beside(workload.identity.namespace, share.group, own, self.core.view.object)
        others = [pod for pod in beside if not pod.deleting]
        lacks = share.others - sum(map(self._has_room, others))
        if share.others <= sum(map(self._is_certain, others)) or self._is_hopeless(workload.gang):
            return workload
        # Nothing tells it when another gang gets devices, or gives back those that were kept for it.
        self.core.registry.look_at(gang, now + patience.BEHIND_S)
        if lacks <= 0:
            return workload
        if (absent := share.others - sum(map(self._may_start, others))) > 0:
            why = (
                f"{reasons.counted(absent, 'more pod')} of {share.where} that can start: the gang is below its minimum"
            )
            return replace(workload, waiting_for=why, unbindable=True)
        if what := self._too_small(workload.gang, others, share.others):
            why = f"{what}: it can't hold the gangs that make the minimum of {share.where} together"
            return replace(workload, waiting_for=why, unbindable=True)
        why = f"room for {reasons.counted(lacks, 'more pod')} of {share.where}, which are of other gangs"
        if self._yields(gang, workload, others, now) or self._takes_in_vain(workload, others, lacks, now):
            return replace(workload, waiting_for=why, unbindable=True)
        if self.core.holding(gang) is None:
            in_vain = self._evicts_in_vain(workload.gang, others, lacks, now)
            return replace(workload, gang=replace(workload.gang, preempts=False)) if in_vain else workload
        self._keeping[gang.key] = _turn(workload, others)
        return replace(workload, waiting_for=f"{why}; its own devices are kept")

    def _is_hopeless(self, gang: gangs.Gang) -> bool:
        """Return whether a gang is rejected whatever the others do: its status then says so, whichever is seen first."""
        refusal = self.core.machine.ledger.refusal(gang)
        return (refusal is not None and refusal.permanent) or self.core.machine.never(gang) is not None

    def _too_small(self, own: gangs.Gang, others: list[pods.Pod], needed: int) -> str:
        """Say what has to become larger for a gang and so many pods of other gangs, "" for nothing that is known.

        Otherwise a part of the group would keep its devices for ever.
        """
        asked = self._asked(others)
        needed -= len(others) - len(asked)  # nothing is known of those, so they cost nothing
        if needed <= 0 or own.minimum < own.size:
            return ""
        least = sorted(asked, key=lambda each: each[0].gpus)[:needed]
        mine = [role.request for _, role, _ in own.ranks()]
        whole = _sum(own, [*mine, *(request for request, _ in least)])
        refusal = self.core.machine.ledger.refusal(whole)
        if refusal is not None and refusal.permanent and all(tenant == own.tenant for _, tenant in asked):
            return f"a larger quota of tenant {own.tenant}"
        if needed < len(asked) and len({request for request, _ in asked}) > 1:
            return ""  # other pods than the smallest might fit
        return "a larger fleet" if engine.never(whole, self.core.compiled.scoring) is not None else ""

    def _asked(self, others: list[pods.Pod]) -> list[tuple[requests.PodRequest, str]]:
        """Return request and tenant of those of some pods whose gangs are known, and start whole."""
        asked: list[tuple[requests.PodRequest, str]] = []
        present = {pod.uid for pod in others}
        for fellow in dict.fromkeys(filter(None, map(self._gang_of, others))):
            other = fellow.workload.gang
            if other is not None and other.minimum == other.size:
                pairs = zip(other.ranks(), fellow.workload.members, strict=False)
                asked += ((role.request, other.tenant) for (_, role, _), each in pairs if each.pod.uid in present)
        return asked

    def _evicts_in_vain(self, own: gangs.Gang, others: list[pods.Pod], lacks: int, now: float) -> bool:
        """Return whether a group would still lack room if all gangs had left that may be evicted for one of its own."""
        waiting = [pod for pod in others if not self._has_room(pod)]
        victims = self._victims(own, waiting, now)
        if not victims:
            return False
        # What the others ask for is known in a moment.
        return None in self._fellows(waiting) or self._lacks_room(own, waiting, lacks, victims)

    def _takes_in_vain(
        self, workload: observed_gangs.ObservedGang, others: list[pods.Pod], lacks: int, now: float
    ) -> bool:
        """Return whether a gang would get devices only to leave them to a group before its own, and so again after each pause."""
        own, machine = workload.gang, self.core.machine
        if own is None or own.name in machine.held or not self._is_behind(workload, others):
            return False
        if not (machine.ledger.allows(own) and engine.fits(machine.open_to(own), own, machine.scoring, machine.tiers)):
            return False  # in the queue it is told what it lacks
        waiting = [pod for pod in others if not self._has_room(pod)]
        return self._lacks_room(own, waiting, lacks, self._victims(own, waiting, now))

    def _fellows(self, waiting: list[pods.Pod]) -> list[gangs.Gang | None]:
        """Return the gangs of some pods, None for those that are not known yet."""
        return [fellow.workload.gang if fellow else None for fellow in dict.fromkeys(map(self._gang_of, waiting))]

    def _victims(self, own: gangs.Gang, waiting: list[pods.Pod], now: float) -> set[str]:
        """Return who may be evicted for a gang, or for the gangs of some pods that wait with it."""
        machine = self.core.machine
        if not (machine.config.preempt and own.preempts):
            return set()
        holders = machine.holders(now)
        evicting = [own, *filter(None, self._fellows(waiting))]
        every = (
            capacity_search.victim_sets(each, holders, widely=True, shrink=machine.config.shrink) for each in evicting
        )
        return {victim.gang.name for sets in every for _, weaker in sets for victim in weaker}

    def _lacks_room(self, own: gangs.Gang, waiting: list[pods.Pod], lacks: int, victims: set[str]) -> bool:
        """Return whether a gang and so many of some pods certainly do not fit together once some gangs have left."""
        machine = self.core.machine
        asked = sorted((request for request, _ in self._asked(waiting)), key=lambda request: request.gpus)
        needed = lacks - (len(waiting) - len(asked))
        if needed <= 0 or own.minimum < own.size or (needed < len(asked) and len(set(asked)) > 1):
            return False  # other pods than the smallest might fit
        whole = _sum(own, [*(role.request for _, role, _ in own.ranks()), *asked[:needed]])
        room = machine.open_to(whole).copy()
        bulk.release_all(room, [grant for key in sorted(victims) for grant in machine.held[key].placement.grants])
        return not engine.fits(room, whole, machine.scoring, machine.tiers)

    def _yields(
        self, gang: tracked_gangs.TrackedGang, workload: observed_gangs.ObservedGang, others: list[pods.Pod], now: float
    ) -> bool:
        """Return whether a gang leaves the room to one that has the minimum by itself, or to a group before its own."""
        fellows = filter(None, (self._gang_of(pod) for pod in others if not self._has_room(pod)))
        if any(each.workload.share is None and self.core.machine.knows(each.key) for each in fellows):
            return True
        holding = self.core.holding(gang)
        self._paused = {key: until for key, until in self._paused.items() if now < until}
        if self._is_behind(workload, others) and holding is not None and now >= holding.since + patience.BEHIND_S:
            self._paused[gang.key] = now + PAUSE_S
        return gang.key in self._paused

    def _is_behind(self, workload: observed_gangs.ObservedGang, others: list[pods.Pod]) -> bool:
        """Return whether a group keeps devices that goes before that of a gang."""
        self._keeping = {key: turn for key, turn in self._keeping.items() if key in self.core.machine.held}
        turn = _turn(workload, others)
        return any(other < turn and other[-1] != turn[-1] for other in self._keeping.values())

    def _has_room(self, pod: pods.Pod) -> bool:
        """Return whether a pod of another gang counts for the minimum, also by devices that are only kept for it."""
        gang = self._gang_of(pod)
        return self._is_certain(pod) or (gang is not None and self.core.holding(gang) is not None)

    def _is_certain(self, pod: pods.Pod) -> bool:
        """Return whether a pod of another gang has its place, or nobody waits until it has."""
        identity = self.core.known.gangs.gang_of((pod.namespace, pod.name))
        return bool(pod.place) or not pod.claims or identity is None or identity.kind in GROUP_GANGS

    def _may_start(self, pod: pods.Pod) -> bool:
        gang = self._gang_of(pod)
        return gang is None or gang.state is not tracked_gangs.State.REJECTED

    def _gang_of(self, pod: pods.Pod) -> tracked_gangs.TrackedGang | None:
        identity = self.core.known.gangs.gang_of((pod.namespace, pod.name))
        return self.core.registry.gangs.get(identity.key) if identity is not None else None


def _sum(own: gangs.Gang, asked: list[requests.PodRequest]) -> gangs.Gang:
    """Return pods as one gang without the rules of their own gangs."""
    counts = Counter(replace(request, caps=()) for request in asked)
    roles = (gangs.Role(f"part-{turn}", count, request) for turn, (request, count) in enumerate(counts.items()))
    return gangs.Gang(own.name, tuple(roles), own.tenant)


def _turn(workload: observed_gangs.ObservedGang, others: list[pods.Pod]) -> Turn:
    assert workload.share is not None
    everyone = [*(member.pod for member in workload.members), *others]
    return -min(pod.priority for pod in everyone), min(pod.created for pod in everyone), workload.share.where
