"""Watches whether kube-scheduler binds the pods that were released; says why it does not, and has them placed elsewhere."""

import math
import time
from dataclasses import dataclass, replace

from scheduler.cluster import fleet, ownership
from scheduler.common.apiserver import timestamps
from scheduler.gang import effects, events
from scheduler.gang.reservations.reserved_capacity import Purpose
from scheduler.lifecycle import patience, tracked_gangs
from scheduler.lifecycle.phases import driverless_pods, pending_followers, wanted_capacity
from scheduler.lifecycle.views import refused_nodes, scheduler_signs, unattached_devices
from scheduler.messages import gang_messages
from scheduler.model import gangs, names, node_admission, reasons
from scheduler.objects import node_selection, pods
from scheduler.placement import placements
from scheduler.service.loop import decisions
from scheduler.snapshot import snapshots
from scheduler.workloads import identities, plans, pod_quorums
from scheduler.writer import pins

ATTACH_S = 600.0
"""How long kube-scheduler waits for a driver to attach devices, unless its `bindingTimeout` says otherwise."""

PROVISION_S = 600.0
"""So long kube-scheduler waits for a volume by default."""

NOT_ALLOCATED = "cannot allocate all claims"
"""What kube-scheduler says of a node whose devices do not serve a pod."""

RIVALS_S = 60.0
"""How often it is asked whether other gangs wait for the node of a pod that stays refused."""


@dataclass(slots=True, eq=False)
class Bindings:
    """Looks after running gangs until all their pods have nodes."""

    core: decisions.Decisions
    refused: refused_nodes.RefusedNodes
    signs: scheduler_signs.SchedulerSigns
    patience: patience.Patience

    def check(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Say which released pods are not bound, and give them up after `bind_s`, or sooner if others have their node now.

        Their owner recreates them, and the next plan avoids their nodes. A gang of which enough runs loses those pods alone,
        and gets others in their place. While their scheduler is away, they stay: others would fare no better. Pods whose
        devices can't be attached are given up at once. A lone pod without a pin is planned again as it is, once its claim
        is freed. A gang that can't start anew loses only pods that hold their devices in vain for `bind_s`. One
        that is under way loses only its unbound pods, and goes on as after any lost pod.
        """
        if gang.plan is None or not gang.settled:
            return
        if gang.released_at is None:
            if not gang.said or gang.follows_bound:
                self._say_bound(gang, now)
            return
        released = {pod.uid: pod.node for pod in gang.plan.pods}
        waiting = [member.pod for member in gang.workload.members if member.pod.uid in released and not member.pod.node]
        stranded = {pod.uid for pod in waiting if self._is_lost(pod, released[pod.uid])}
        gang.strands(self._holding_in_vain(gang, waiting, now), now)
        if not waiting:
            gang.runs()
            self._say_bound(gang, now)
        elif self._is_displaced(gang, waiting[0], now):
            self._plan_again(gang, waiting, now)
        elif lost := self._unattachable(gang, waiting, now):
            self._give_up(gang, set(lost), now, next(iter(lost.values())))
        elif self._fails_to_bind(gang, waiting[0]) and now >= self._due(gang, waiting):
            if self._unprovisioned(waiting):  # the volume would tie the pod to the node that it is to leave
                self._give_up(gang, {pod.uid for pod in waiting}, now)
            else:
                self.core.executor.free_unreserved(gang.plan)
            self.core.registry.look_at(gang, now + patience.BEHIND_S)
        elif self._are_freed(gang, waiting, now) and self.refused.is_first_disorder(gang, now):
            self._give_up(gang, {pod.uid for pod in waiting}, now, blames_nodes=False)
        elif now >= self._due(gang, waiting):
            self._give_up(gang, {pod.uid for pod in waiting}, now)
        elif stranded and now >= gang.released_at + patience.SAY_S:
            self._give_up(gang, stranded, now)
        elif slow := self._better_off_elsewhere(gang, waiting, now):
            self._give_up(gang, slow, now, "the pods that leave for it have not ended, and other nodes have room now")
        elif unserved := self._served_elsewhere(gang, waiting, now):
            self._give_up(gang, unserved, now)
        else:
            self._wait(gang, waiting, now)

    def _say_bound(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Say that all pods with devices are bound, unless a node or its driver is gone, and which others are refused."""
        if gang.key in self.core.registry.short:  # it was just said what the rest waits for
            return
        members = self.core.known.gangs.members(identities.base(gang.workload.identity).key)
        refused = [
            pod for pod in members if gang_messages.is_refused(pod) and not (pod.claims or pod.gone or pod.deleting)
        ]
        bound = [member.pod for member in gang.workload.members if member.pod.node and not member.pod.gone]
        starting = (pod for pod in bound if pod.unprepared)
        self.core.registry.look_at(gang, gang.prepares(now, patience.SANDBOX_S))
        nodes = {pod.node: self.core.known.live.node(pod.node) for pod in bound}
        if absent := sorted(name for name, node in nodes.items() if node is not None and node.absent):
            self.core.executor.say_short(gang, gang_messages.absent(absent, self.core.known.store.missing_s))
        elif left := sorted(name for name, node in nodes.items() if node is None):
            self.core.executor.say_short(gang, gang_messages.departed(left))
        elif stuck := [pod for pod in starting if self.core.compiled.closed.get(pod.node) == fleet.WITHDRAWN]:
            self.core.executor.say_short(gang, gang_messages.driverless(stuck, self.patience.bind_s))
        elif lost := driverless_pods.without_devices(self.core, gang):
            self.core.executor.say_short(gang, driverless_pods.lost_text(lost))
        elif stalled := [pod for pod in bound if pod.stalled]:
            say = self.core.executor.say_short if len(stalled) < len(bound) else self.core.executor.say_not_started
            say(gang, _stalled(stalled))
        elif slow := [pod for pod in bound if pod.preparing and _is_slow(gang, pod, now)]:
            self.core.executor.say_short(gang, gang_messages.without_sandbox(slow, patience.SANDBOX_S))
        elif refused:
            self.core.executor.say_not_bound_yet(gang, gang_messages.runs_without(refused))
        elif not pending_followers.say(self.core, gang, now):
            self.core.executor.say_bound(gang)
        gang.has_said_of_bound()

    def _is_displaced(self, gang: tracked_gangs.TrackedGang, pod: pods.Pod, now: float) -> bool:
        """Return whether the claim was freed of a lone pod that can go to another node."""
        assert gang.released_at is not None
        seen = now >= gang.released_at + patience.SAY_S  # by then the mirror has what was written
        return seen and gang.lone and pins.is_displaced(pod, self.core.known)

    def _are_freed(self, gang: tracked_gangs.TrackedGang, waiting: list[pods.Pod], now: float) -> bool:
        """Return whether the pods of a gang that wait could get no pin, and have lost their devices for good.

        kube-scheduler frees the claim of one that it takes before others of its spread. Successors get gates.
        """
        assert gang.released_at is not None
        asked, known = gang.workload.gang, self.core.known
        if gang.lone or not (asked and asked.movable) or now < gang.released_at + patience.SAY_S:
            return False

        def is_freed(pod: pods.Pod) -> bool:
            own = (known.claim(pod.namespace, ref.claim) for ref in pod.claims)
            return any(claim is not None and claim.uid in known.holders and claim.rows is None for claim in own)

        return all(pod.spread and not pod.pinned and gang_messages.is_refused(pod) and is_freed(pod) for pod in waiting)

    def _fails_to_bind(self, gang: tracked_gangs.TrackedGang, pod: pods.Pod) -> bool:
        """Return whether the node of a lone pod without a pin or a controller passes the filters, and binding it fails.

        kube-scheduler then takes the pod out of its claim's `reservedFor`. It never frees that claim, which leads it to the
        same node again.
        """
        asked = gang.workload.gang
        if not (gang.lone and pod.loose and pod.claims and gang_messages.is_refused(pod)) or (asked and asked.movable):
            return False
        claim = self.core.known.claim(pod.namespace, pod.claims[0].claim)
        return claim is not None and claim.rows is not None and not claim.reserved

    def _plan_again(self, gang: tracked_gangs.TrackedGang, waiting: list[pods.Pod], now: float) -> None:
        """Have a lone pod wait for a place again, which has lost its devices."""
        assert gang.released_at is not None
        problem = gang_messages.unbound(waiting, now - gang.released_at, cause=self._closed(gang, waiting))
        if now >= gang.released_at + self.patience.bind_s and gang_messages.is_refused(waiting[0]):
            self.refused.learn(gang, {waiting[0].uid} - self._shut_out(gang, waiting), now)
        else:
            self.refused.learn_displaced(gang, now)
        gang.bound()
        self.core.drop_plan(gang)
        gang.waits()
        self.core.decide(events.BindFailed(gang.key, problem), now)
        self.core.executor.say_failed(gang, f"{problem}; its devices were freed, and it is planned again")
        self.core.registry.look_again(gang)

    def _is_lost(self, pod: pods.Pod, node: str) -> bool:
        """Return whether a released pod can't get its node any more: that is closed, or has been filled by other pods.

        Where kube-scheduler has less important pods leave for it, it is nominated.
        """
        full = node in self.core.machine.foreign.short and gang_messages.is_refused(pod) and pod.nominated != node
        return full or bool(self._why_shut(node, pod.nodes))

    def _better_off_elsewhere(self, gang: tracked_gangs.TrackedGang, waiting: list[pods.Pod], now: float) -> set[str]:
        """Return the released pods, by UID, whose victims take long to end, if successors would all fit on other nodes."""
        assert gang.released_at is not None
        full = self.core.machine.foreign.short
        slow = {pod.uid: pod.pinned for pod in waiting if pod.pinned in full and pod.nominated == pod.pinned}
        return self._leaving(gang, waiting, slow, now)

    def _served_elsewhere(self, gang: tracked_gangs.TrackedGang, waiting: list[pods.Pod], now: float) -> set[str]:
        """Return the released pods, by UID, for which another driver has no devices, if successors would fit on other nodes.

        Plans foresee neither the constraints of such claims, nor which device of a node has how much left.
        Pods leave so soon only once: a claim that no node can serve would have them try one after the other.
        """
        known = self.core.known

        def is_unserved(pod: pods.Pod) -> bool:
            own = (known.claim(pod.namespace, ref.claim) for ref in pod.claims)
            left = any(claim is not None and claim.rows is None and claim.uid not in known.holders for claim in own)
            return left and NOT_ALLOCATED in pod.unbound and not pod.nominated

        unserved = {pod.uid: pod.pinned for pod in waiting if pod.pinned and is_unserved(pod)}
        again = bool(unserved) and self.refused.has_learned(gang.workload, now)
        return set() if again else self._leaving(gang, waiting, unserved, now)

    def _leaving(
        self, gang: tracked_gangs.TrackedGang, waiting: list[pods.Pod], slow: dict[str, str], now: float
    ) -> set[str]:
        """Return some pods, given by UID with their nodes, if they have waited long enough and other nodes have room for all."""
        assert gang.released_at is not None
        machine, holding = self.core.machine, self.core.holding(gang)
        if not slow or holding is None or not holding.gang.movable or any(pod.deleting for pod in waiting):
            return set()
        self.core.registry.look_at(gang, now + patience.SAY_S)
        if now < gang.released_at + patience.VICTIMS_S or all(map(self._is_free_soon, set(slow.values()))):
            return set()
        grants = enumerate(zip(gang.ranked, holding.placement.grants, strict=False))
        kept = {rank: grant for rank, (uid, grant) in grants if uid not in slow}
        closed = {
            *slow.values(),
            *(node for leader in machine.reservations.of(Purpose.FOLLOWERS).values() for node in leader.nodes),
        }
        answer = machine.fill(machine.open_to(holding.gang), gangs.closed_to(machine.asked(holding.gang), closed), kept)
        if not isinstance(answer, placements.Placement) or len(answer.grants) < len(holding.placement.grants):
            return set()
        nodes = frozenset(machine.scoring.topology.nodes[row].name for row in answer.nodes)
        # A gang that waits would take these nodes before the successors exist.
        return set() if wanted_capacity.is_any_selected(machine, gang.key, nodes) else set(slow)

    def _is_free_soon(self, node: str) -> bool:
        """Return whether pods end on a node, and all are due sooner than a gang can start anew."""
        ending = (pod for pod in self.core.known.indexed.on_node(node) if pod.ends and not pod.finished)
        left = [timestamps.seconds(pod.ends) - time.time() for pod in ending]
        return bool(left) and all(-patience.SAY_S < left_s < patience.VICTIMS_S + patience.REMAKE_S for left_s in left)

    def _holding_in_vain(self, gang: tracked_gangs.TrackedGang, waiting: list[pods.Pod], now: float) -> list[str]:
        """Return the pinned pods, by UID, whose nodes are closed, or that stay refused where another gang would fit."""
        pinned = {pod.uid: pod.nodes for pod in waiting if not (pod.loose or pod.deleting)}
        planned = (pod for pod in _planned(gang, waiting) if pod.uid in pinned)
        shut = [pod.uid for pod in planned if self._why_shut(pod.node, pinned[pod.uid])]
        machine, others = self.core.machine, self.core.registry.gangs.values()
        own = self._long_refused(gang, now)
        if not any(wanted_capacity.is_selected(machine, gang.key, pod.place) for pod in waiting if pod.uid in own):
            return shut
        idle = [
            (machine.held[each.key].gang, grant) for each in others for grant in self._long_refused(each, now).values()
        ]
        needed = wanted_capacity.needed_nodes(machine, machine.held[gang.key].gang, list(own.values()), idle)
        return shut + [uid for uid, grant in own.items() if grant.node in needed]

    def _long_refused(self, gang: tracked_gangs.TrackedGang, now: float) -> dict[str, snapshots.Grant]:
        """Return the grants of the pinned pods, by UID, that kube-scheduler refuses beyond `bind_s`."""
        late_s = -math.inf if gang.released_at is None else now - gang.released_at - self.patience.bind_s
        if late_s < 0 or (holding := self.core.holding(gang)) is None:
            return {}
        refused = {
            pod.uid
            for pod in (member.pod for member in gang.workload.members)
            if gang_messages.is_refused(pod) and not (pod.loose or pod.deleting)
            # A nomination alone says nothing of victims: kube-scheduler also writes one for each slow binding.
            if pod.nominated not in self.core.machine.foreign.short
            # An old refusal stays on the pod while kube-scheduler waits for its volume.
            if late_s >= PROVISION_S or not self._unprovisioned([pod])
        }
        return {uid: grant for uid, grant in zip(gang.ranked, holding.placement.grants, strict=False) if uid in refused}

    def _ask_again(self, gang: tracked_gangs.TrackedGang, waiting: list[pods.Pod]) -> set[str]:
        """Have the refusals of stranded pods repeated; return by UID those that are not yet: their scheduler may be away."""
        unanswered = set()
        for pod in waiting:
            since = gang.stranded_since.get(pod.uid)
            if since is None or self._why_shut(pod.place, pod.nodes):
                continue
            if scheduler_signs.ASKED_AGAIN in pod.unbound:
                unanswered.add(pod.uid)
            elif self.signs.working_since(pod.scheduler, since) == math.inf:
                unanswered.add(pod.uid)
                self.core.executor.ask_again(pod)
        return unanswered

    def _due(self, gang: tracked_gangs.TrackedGang, waiting: list[pods.Pod]) -> float:
        """Return when released pods should have been bound; infinite while nothing tells that their scheduler works."""
        assert gang.released_at is not None
        judged = any(names.GATE in pod.gates or gang_messages.is_refused(pod) for pod in waiting)
        bind_s = self._bind_s(gang, waiting)
        if judged or self._group_lacks(gang, waiting):
            return gang.released_at + bind_s
        claims = self.core.known.store["volumeclaims"]
        used = (claims.get((pod.namespace, volume.claim)) for pod in waiting for volume in pod.volumes)
        if any(claim is not None and claim.selected for claim in used):
            bind_s = max(bind_s, PROVISION_S)  # also once it is made: kube-scheduler needs a moment to see that
        if self._unprovisioned(waiting):  # kube-scheduler says nothing while it waits
            return gang.released_at + bind_s
        began = self.signs.working_since(waiting[0].scheduler, gang.released_at)
        return max(gang.released_at, began) + bind_s

    def _bind_s(self, gang: tracked_gangs.TrackedGang, waiting: list[pods.Pod]) -> float:
        """Return how long kube-scheduler may take; before it binds a pod, a driver may have to attach devices."""
        return self.patience.bind_s + (ATTACH_S if self._unattached(gang, waiting) else 0.0)

    def _unattached(self, gang: tracked_gangs.TrackedGang, waiting: list[pods.Pod]) -> str:
        """Say which devices of released pods their driver has still to attach; "" for none."""
        known, planned = self.core.known, _planned(gang, waiting)
        devices, conditions = unattached_devices.awaited(known, gang.workload.identity.namespace, planned)
        return gang_messages.unattached(waiting, devices, conditions) if devices else ""

    def _unprovisioned(self, waiting: list[pods.Pod]) -> str:
        """Say which volumes are being made for the nodes of released pods; "" for none."""
        claims = self.core.known.store["volumeclaims"]
        used = {(pod.namespace, volume.claim) for pod in waiting for volume in pod.volumes}
        unmade = sorted(
            "/".join(key) for key in used if key in claims and claims[key].selected and not claims[key].volume
        )
        return gang_messages.unprovisioned(unmade) if unmade else ""

    def _refusal(self, waiting: list[pods.Pod], refused: list[pods.Pod]) -> str:
        """Say why some released pods are refused, beside the others that wait and the volumes that are being made."""
        text = gang_messages.not_bound(refused)
        if len(refused) < len(waiting):
            text = f"{gang_messages.unbound_count(waiting)}: {refused[0].name} is refused: {refused[0].unbound}"
        return self._with_volumes(text, waiting)

    def _with_volumes(self, text: str, waiting: list[pods.Pod]) -> str:
        """Add the volumes that are being made: one that pods share has them refused on all nodes but one."""
        volumes = self._unprovisioned(waiting)
        return text if volumes in text else f"{text.removesuffix('.')}; {volumes}"

    def _unattachable(self, gang: tracked_gangs.TrackedGang, waiting: list[pods.Pod], now: float) -> dict[str, str]:
        """Return the released pods, by UID, whose devices can't be attached, with what is said of that."""
        assert gang.released_at is not None
        known, space, planned = self.core.known, gang.workload.identity.namespace, _planned(gang, waiting)
        lost = {pod.uid: unattached_devices.failure(known, space, pod) for pod in planned}
        if now >= gang.released_at + patience.SAY_S:  # by then the mirror has what was written
            lost = {pod.uid: lost[pod.uid] or unattached_devices.taken_back(known, space, pod) for pod in planned}
        return {uid: why for uid, why in lost.items() if why}

    def _wait(self, gang: tracked_gangs.TrackedGang, waiting: list[pods.Pod], now: float) -> None:
        assert gang.released_at is not None
        refused = [pod for pod in waiting if gang_messages.is_refused(pod)]
        why = self._refusal(waiting, refused) if refused else self._group_lacks(gang, waiting)
        why = self._unattached(gang, waiting) or why  # what was refused before is not taken back meanwhile
        late = gang.released_at + self._bind_s(gang, waiting)
        said = gang.released_at + patience.SAY_S
        if not why and (volumes := self._unprovisioned(waiting)):
            why = f"{gang_messages.unbound_count(waiting)}: {volumes}"
        if not why and now >= late:
            why = gang_messages.unheard(waiting, self.patience.bind_s)
            late = now + self.patience.bind_s
        late = late if now < late else max(self._due(gang, waiting), now + patience.SAY_S)
        if now >= said:  # until then a pod that has just come may get a plan, and with it its pin
            why = self._open_groups(waiting) or why
        gang.explained(bool(why), now)
        if any(pod.nodes.selector or pod.nodes.terms for pod in waiting):  # a node that loses a label marks no gang
            self.core.registry.look_at(gang, now + patience.SAY_S)
        if not why:  # a scheduler that has waited for a volume or a device needs a moment to bind
            said = max(said, gang.unexplained_since + patience.SAY_S)
        if now >= said:
            self.core.executor.say_not_bound_yet(gang, why or gang_messages.unjudged(waiting[0].scheduler))
        self.core.registry.look_at(gang, late if now >= said else min(said, late))

    def _open_groups(self, waiting: list[pods.Pod]) -> str:
        """Take our gate off the pods without a plan that hold up the PodGroups of released pods; say which gate stays.

        Such a pod waits on without its gate, provided that the taint keeps kube-scheduler from choosing devices for it.
        """
        if not any(pod.group for pod in waiting):
            return ""
        known = self.core.known
        others = (pod for pod in known.indexed.of(known.indexed.waiting) if pod.uid not in known.planned)
        gated = pod_quorums.gated(waiting, others, self.core.view.object)
        tainted = not known.live.unowned()
        for pod in gated:
            if pod.gates != (names.GATE,) or not tainted or ownership.left_alone(replace(pod, gates=()), known):
                return (
                    f"{gang_messages.unbound_count(waiting)}: they wait for pod {pod.key} to lose its gate, since kube-scheduler "
                    f"binds no pod of its PodGroup before; Muster takes its own gate off a pod without room only where the "
                    f"taint {ownership.TAINT} keeps that pod off all devices"
                )
        for pod in gated:
            self.core.executor.let_go(pod)
        return ""

    def _give_up(
        self, gang: tracked_gangs.TrackedGang, late: set[str], now: float, cause: str = "", blames_nodes: bool = True
    ) -> None:
        """Delete pods that were not bound in time, or can't be for a known cause, if their owner recreates them."""
        assert gang.released_at is not None
        asked = gang.workload.gang
        members = [member.pod for member in gang.workload.members]
        waiting = [pod for pod in members if pod.uid in late]
        after_s, gated = now - gang.released_at, [pod for pod in waiting if names.GATE in pod.gates]
        unbound = gang_messages.unbound(
            waiting, after_s, self._unprovisioned(waiting), cause or self._closed(gang, waiting)
        )
        problem = gang_messages.unreleased(gated, after_s, gang.said) if gated else self._with_volumes(unbound, waiting)
        lacks = self._group_lacks(gang, waiting)
        if asked is None or not asked.movable:
            self._leave_or_delete(gang, waiting, problem, now)
            return
        gang.bound()
        if blames_nodes and (cause or not lacks):  # no node is to blame for what a group lacks
            explained = {pod.uid for pod in gated} | (set() if cause else self._shut_out(gang, waiting))
            faulty = bool(cause) or self.core.machine.never(refused_nodes.apart(asked, gang.key)) is not None
            self.refused.learn(gang, late - explained, now, faulty=faulty)
        if gated:
            self.refused.hold_back(gang, now)
        only = None
        if len(members) - len(waiting) >= asked.minimum:
            only = waiting
        elif gang.under_way:
            released = {pod.uid for pod in _planned(gang, members)}
            only = [pod for pod in members if pod.uid in released and not (pod.node or pod.gone)]
        self.core.request_eviction(gang, effects.Eviction.NOT_BOUND, now, problem, only)

    def _leave_or_delete(
        self, gang: tracked_gangs.TrackedGang, waiting: list[pods.Pod], problem: str, now: float
    ) -> None:
        """Go on watching the pods of a gang that can't start anew, but for those that have held their devices in vain.

        These have never run, so no work is lost. A pod that is made in their place is planned anew.
        """
        assert gang.released_at is not None
        unanswered = self._ask_again(gang, waiting)
        due = {uid: at + self.patience.bind_s for uid, at in gang.stranded_since.items() if uid not in unanswered}
        if over := [pod for pod in waiting if due.get(pod.uid, math.inf) <= now]:
            problem = gang_messages.unbound(over, now - gang.released_at, cause=self._closed(gang, over))
            self.core.request_eviction(gang, effects.Eviction.NOT_BOUND, now, self._with_volumes(problem, over), over)
        elif not all(pod.deleting for pod in waiting):
            bind_s = self.patience.bind_s
            follows = gang_messages.staying(waiting, bind_s if due and self._closed(gang, waiting) else None)
            if any(gang_messages.is_refused(pod) and not pod.loose for pod in waiting):
                follows += (
                    f"; one that is refused for {bind_s:.0f} s more while another gang waits for its node is deleted,"
                    " unless that gang is less important or would still not fit"
                )
                self.core.registry.look_at(gang, now + RIVALS_S)
            self.core.executor.say_unbound(gang, problem, follows)
        self.core.registry.look_at(gang, min((at for at in due.values() if at > now), default=math.inf))

    def _shut_out(self, gang: tracked_gangs.TrackedGang, waiting: list[pods.Pod]) -> set[str]:
        """Return the released pods, by UID, whose nodes are closed or tainted: plans see by themselves how long that lasts."""
        admitted, shut = {pod.uid: pod.nodes for pod in waiting}, set()
        for pod in _planned(gang, waiting):
            node, admission = self.core.known.live.node(pod.node), admitted[pod.uid]
            tainted = node is not None and not admission.tolerates(taint.plain for taint in node.taints)
            if tainted or self._why_shut(pod.node, admission):
                shut.add(pod.uid)
        return shut

    def _closed(self, gang: tracked_gangs.TrackedGang, waiting: list[pods.Pod]) -> str:
        """Say why a released pod can't start on its node any more; "" where all can."""
        planned = {pod.uid: pod.node for pod in gang.plan.pods} if gang.plan else {}
        return next(filter(None, (self._why_shut(planned.get(pod.uid, ""), pod.nodes) for pod in waiting)), "")

    def _why_shut(self, name: str, wanted: node_admission.Admission) -> str:
        """Say that a node is closed to a pod, or has lost a label that the pod selects; "" for neither."""
        if self.core.compiled.closes(name, wanted):
            return f"{name} {self.core.compiled.closed[name]}"
        node = self.core.known.live.node(name)
        labels = dict(node.labels if node else ())
        if node is None or node_selection.selects(node_selection.asked_by(wanted), name, labels):
            return ""
        unmet = [str(each) for each in wanted.selector if not node_selection.selects(((each,),), name, labels)]
        if not unmet:
            return f"{name} has left the pod's node affinity"
        return f"{name} does not have {', '.join(unmet)} any more"

    def _group_lacks(self, gang: tracked_gangs.TrackedGang, waiting: list[pods.Pod]) -> str:
        """Say whether released pods wait for others of their PodGroup, which kube-scheduler does not say of a pod."""
        members = self.core.known.gangs.members(identities.base(gang.workload.identity).key)
        lacks = pod_quorums.lacking(waiting, members, self.core.view.object)
        return f"{gang_messages.unbound_count(waiting)}: they wait for {lacks}" if lacks else ""


def _is_slow(gang: tracked_gangs.TrackedGang, pod: pods.Pod, now: float) -> bool:
    """Return whether a bound pod should have its sandbox by now."""
    return gang.preparing_since.get(pod.uid, now) + patience.SANDBOX_S <= now


def _stalled(stalled: list[pods.Pod]) -> str:
    """Say which bound pods the kubelet can't start, and why."""
    count = reasons.counted(len(stalled), "pod is bound and can't start", "pods are bound and can't start")
    remedy = "the gang keeps its devices until that is mended or it is deleted, and evicts nobody for further pods"
    return f"{count}, {stalled[0].name}: {stalled[0].stalled}; {remedy}"


def _planned(gang: tracked_gangs.TrackedGang, waiting: list[pods.Pod]) -> list[plans.PlannedPod]:
    """Return what was planned for some pods."""
    uids = {pod.uid for pod in waiting}
    return [pod for pod in gang.plan.pods if pod.uid in uids] if gang.plan else []
