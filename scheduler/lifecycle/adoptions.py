"""Takes over gangs that have their devices already: after a change of leader, or from kube-scheduler."""

import time
from collections.abc import Iterator
from dataclasses import dataclass, field

import structlog

from scheduler.cluster import double_allocation, foreign_usage
from scheduler.common.apiserver import timestamps
from scheduler.gang import events
from scheduler.lifecycle import overdue_pods, patience, tracked_gangs
from scheduler.lifecycle.views import running_parts
from scheduler.model import devices, names
from scheduler.objects import claims
from scheduler.service.loop import decisions
from scheduler.workloads import observed_gangs, plans

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class Adoptions:
    """Finds out what gangs hold by their claims.

    Attributes
    ----------
    _conflicts : dict of gang key to float
        Gangs whose devices others hold, and when they are tried again: each try has the gang looked at once more.
    """

    core: decisions.Decisions
    foreign: foreign_usage.ForeignUsage
    leads: bool = True
    _conflicts: dict[str, float] = field(default_factory=dict)

    def adopt(self, gang: tracked_gangs.TrackedGang, now: float) -> bool:
        """Take over a gang whose claims are allocated, or what runs of one; return whether it was one.

        Pods that have no devices yet are asked for in the next turn. A gang with a pod on devices that are not published now
        is left alone until they are.
        """
        workload, view, compiled = gang.workload, self.core.view, self.core.compiled
        self._note_nodeless(gang)
        if self._stays_foreign(workload):
            return False
        running = workload
        grants = view.grants(workload, compiled) if workload.complete else None
        if grants is None:
            if node := view.hidden(workload, compiled):
                self._wait_for(gang, node, now)
                return True
            self._is_not_hidden(gang, now)
            running = view.remaining(workload, compiled) or workload
            grants = view.grants(running, compiled) if running is not workload else None
        if grants is None or running.gang is None or self._has_left(running):
            return False
        if (pods := _kept_pods(running)) < len(running.members):
            running, grants = running_parts.some(running, running.members[:pods]), grants[:pods]
        assert running.gang is not None
        crowded = self._is_crowded(running)
        if crowded and gang.plan is None and not any(map(_is_ours, running.members)):
            return True  # its claims go on counting as foreign, with what Muster's pods leave
        if now < self._conflicts.get(gang.key, now):
            self.core.registry.look_at(gang, self._conflicts[gang.key])
            return True
        gated = self.leads and any(names.GATE in member.pod.gates for member in running.members)
        plan = view.standing(running, compiled)
        if (before := gang.plan) is not None:
            self.core.places.keep(gang.key, now, now + patience.LOOK_S)
            self.core.executor.forget(before)
            self.core.recount(before.identity.namespace, before.pods)
        gang.adopted(plan, now, gated)
        self.core.executor.remember(plan, gang.key)
        holders = tuple(name for pod in plan.pods for name in self._vacated(workload.identity.namespace, pod))
        crippled = any(view.unplugged(member.pod, compiled) for member in workload.members)
        lasts_s = self.core.expected_s(running, now)
        place = self.core.places.take(workload, now), lasts_s
        times = _ran_s(running), self.core.places.waited_s(gang.key)
        self.core.decide(events.Adopted(running.gang, grants, True, holders, crippled, *times, *place, crowded), now)
        holding = self.core.holding(gang)
        if holding is not None:
            gang.holds(holding.placement)
            self.core.executor.adopted(gang)
        self._note_conflict(gang.key, holding is None, now)
        if gated or running is not workload:
            self.core.registry.postpone(gang, now)  # to release the rest, or to place it
        elif any(not member.pod.node for member in workload.members):
            self.core.registry.look_at(gang, now)  # from then on it is watched whether they are bound
        return True

    def is_in_conflict(self, key: str, now: float) -> bool:
        """Return whether others held the devices of a gang at its last try; its status says so."""
        return key in self._conflicts and now <= self._conflicts[key]

    def _note_conflict(self, key: str, refused: bool, now: float) -> None:
        """Pause from the second refusal in a row on: after the first, a mirror may only have been behind."""
        self._conflicts = {other: at for other, at in self._conflicts.items() if now < at + patience.BEHIND_S}
        again = self._conflicts.pop(key, None) is not None
        if refused:
            self._conflicts[key] = now + (patience.BEHIND_S if again else 0.0)

    def adopt_returned(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Adopt a gang anew if a pod that it had lost with a node is back, and still has its devices."""
        self._note_nodeless(gang)
        workload, view, compiled = gang.workload, self.core.view, self.core.compiled
        if not gang.nodeless or gang.plan is None or not gang.settled or workload.evicted:
            return
        running = None if view.hidden(workload, compiled) else view.remaining(workload, compiled)
        if running is not None and any(member.pod.uid in gang.nodeless for member in running.members):
            self.adopt(gang, now)

    def recall(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Take a gang without a plan out of the queue if a pod of it runs on devices, so that it is adopted.

        kube-scheduler binds a pod that has missed the gate as soon as its claim is written, also if the plan fails then.
        """
        workload, bound = gang.workload, (member.pod for member in gang.workload.members if member.pod.node)
        if gang.plan is not None or gang.reserver or gang.has_old_pods or workload.evicted:
            return
        staying = {pod.uid for pod in bound if not (pod.gone or pod.deleting)}
        if not (staying and gang.settled and self.core.machine.knows(gang.key)):
            return
        running = self.core.view.remaining(workload, self.core.compiled)
        if running is not None and any(member.pod.uid in staying for member in running.members):
            self.core.withdraw(gang, now)

    def _note_nodeless(self, gang: tracked_gangs.TrackedGang) -> None:
        """Remember the pods whose nodes have left, until they are in the plan again or leave too.

        Other pods outside the plan may have devices as well, but those may be promised to another gang.
        """
        there = (member.pod for member in gang.workload.members)
        bound = [pod for pod in there if pod.node and not (pod.gone or pod.deleting)]
        lost = {pod.uid for pod in bound if self.core.view.unplugged(pod, self.core.compiled)}
        if lost or gang.nodeless:
            planned = {pod.uid for pod in gang.plan.pods} if gang.plan else set()
            gang.loses_nodes(frozenset(lost | (gang.nodeless - planned) & {pod.uid for pod in bound}))

    def _stays_foreign(self, workload: observed_gangs.ObservedGang) -> bool:
        """Return whether kube-scheduler has given a pod unequal shares.

        As a gang it would hold the largest of each GPU, but kube-scheduler gives the difference to other pods.
        """
        if not workload.members or workload.members[0].pod.released or not self.core.view.left_alone(workload):
            return False
        own = self.core.view.claims_of(workload.members[0].pod).values()
        pools = foreign_usage.by_pool(row for claim in own for row in claim.rows or ())
        machine = self.core.known.live.machine
        return any(foreign_usage.has_unequal_shares(machine(pool), rows) for pool, rows in pools.items())

    def _is_crowded(self, running: observed_gangs.ObservedGang) -> bool:
        """Return whether a gang shares a device that has room for all its claims, but not for all that plans would hold.

        A plan holds a whole partition, and one part of all capacities of all GPUs of a pod. kube-scheduler gives out what
        the claims do not consume.
        """
        known = self.core.known
        own = (claim for member in running.members for claim in self.core.view.claims_of(member.pod).values())
        shares = foreign_usage.by_pool(row for claim in own for row in claim.rows or () if row.share_id)
        for pool, rows in shares.items():
            places = {(row.driver, pool, row.device) for row in rows}
            users: dict[double_allocation.Place, list[claims.Claim]] = {}
            for claim in known.on_pool.get(pool, {}).values():
                for place in places.intersection((row.driver, row.pool, row.device) for row in claim.rows or ()):
                    users.setdefault(place, []).append(claim)
            for several in (several for several in users.values() if len(several) > 1):
                held = sum(dict(self._held_milli(claim, pool) for claim in several).values())
                if held > devices.WHOLE_GPU_MILLI and not double_allocation.conflicts(several, known.live):
                    return True
        return False

    def _held_milli(self, claim: claims.Claim, pool: str) -> tuple[frozenset[str], int]:
        """Return the UIDs of a claim and the others of its pod, and what a plan holds of each of their devices in a pool."""
        known = self.core.known
        pod = next(filter(None, map(known.pod, sorted(known.gangs.users(claim)))), None)
        together = {each.uid: each for each in (claim, *(self.core.view.claims_of(pod).values() if pod else ()))}
        machine, rows = known.live.machine(pool), (row for each in together.values() for row in each.rows or ())
        held = foreign_usage.devices(machine, rows) if machine else None
        return frozenset(together), 0 if held is None else held.milli or devices.WHOLE_GPU_MILLI

    def _has_left(self, running: observed_gangs.ObservedGang) -> bool:
        """Return whether all pods count as ending already: others may have been given their devices."""
        if not all(member.pod.deleting for member in running.members):
            return False
        ending = {uid for holder in self.foreign.ending for uid in self.foreign.users_of(holder)}
        return all(member.pod.uid in ending for member in running.members)

    def _is_not_hidden(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Count a gang no more of which no pod runs on such devices by now."""
        self.core.registry.hidden.discard(gang.key)
        if gang.key in self.core.machine.hidden:
            self.core.decide(events.GangCancelled(gang.key), now)

    def _wait_for(self, gang: tracked_gangs.TrackedGang, node: str, now: float) -> None:
        """Have a gang count for its tenant's quota, and its end for kept nodes, until a node publishes its devices again."""
        running = self.core.view.allocated(gang.workload, self.core.compiled)
        if running is not None and running.gang is not None:
            machine, pods = self.core.machine, [member.pod for member in running.members]
            own = (claim for pod in pods for claim in self.core.view.claims_of(pod).values())
            held_as = foreign_usage.holders(pods, own)
            if machine.hidden.get(gang.key) != running.gang or machine.hidden_as[gang.key][0] != held_as:
                self.core.decide(events.GangHidden(running.gang, held_as, _ran_s(running)), now)
        if gang.key not in self.core.registry.hidden:
            log.warning("a gang is not adopted yet: devices of it are not published", gang=gang.key, node=node)
        self.core.registry.hidden.add(gang.key)
        self.core.executor.say_hidden(gang, node)

    def _vacated(self, namespace: str, planned: plans.PlannedPod) -> Iterator[str]:
        """Yield the names under which a pod and its claims were counted as foreign: what they hold is the gang's now."""
        executor = self.core.executor
        gone = [
            event for _, pod in executor.seen_pods(namespace, planned) for event in self.foreign.pod(pod, ours=True)
        ]
        for _, claim in executor.seen_claims(namespace, planned):
            gone += self.foreign.claim(claim, True, self.core.known.live)
        yield from (event.holder for event in gone if isinstance(event, events.Vacated))


def _is_ours(member: observed_gangs.Member) -> bool:
    """Return whether it is Muster that has given a pod its devices."""
    return member.pod.released or names.GATE in member.pod.gates


def _kept_pods(running: observed_gangs.ObservedGang) -> int:
    """Return how many pods a gang has without the last ones above its minimum that are being deleted.

    The leader before may have given their devices to another gang, for which this one would have to leave once more.
    """
    staying = [turn for turn, member in enumerate(running.members, 1) if not member.pod.deleting]
    if not staying or running.gang is None:
        return len(running.members)
    # A gang that lacks pods does not show its minimum, but only pods above that are evicted alone to make room.
    spare = all(member.pod.disrupted in overdue_pods.FOR_ROOM for member in running.members[staying[-1] :])
    return staying[-1] if spare or staying[-1] >= running.gang.minimum else len(running.members)


def _ran_s(workload: observed_gangs.ObservedGang) -> float:
    """Return for how long the kubelets have run a gang's pods, the first of them."""
    starts = [timestamps.seconds(member.pod.started) for member in workload.members if member.pod.started]
    return max(0.0, time.time() - min(starts)) if starts else 0.0
