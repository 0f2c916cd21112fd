"""Watches whether kube-scheduler binds ungated pods; reports why it does not, and has them placed elsewhere."""

import math
from dataclasses import dataclass, replace

from scheduler.controller.lifecycle import gang_phases, patience, transitions
from scheduler.controller.lifecycle.actions import (
    Condition,
    Decide,
    Do,
    GiveUp,
    Requeue,
    SetCondition,
    Step,
    Task,
    Ungate,
    WakeAt,
)
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.phases import driverless_pods
from scheduler.controller.lifecycle.reports import Report, Topic
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.binding import (
    refused_nodes,
    scheduler_signs,
    unattached_devices,
    unbound_pods,
)
from scheduler.controller.lifecycle.views.binding.scheduler_signs import is_refused
from scheduler.controller.lifecycle.views.capacity import wanted_capacity
from scheduler.controller.lifecycle.views.eviction import retry_limits
from scheduler.controller.lifecycle.views.planning import pins
from scheduler.core.gang import events
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.queries import placing, pod_fitting
from scheduler.core.model import gangs, names
from scheduler.core.model.causes import Cause
from scheduler.core.placement import placements
from scheduler.core.snapshot import snapshots
from scheduler.inputs.cluster import ownership
from scheduler.inputs.objects.pods import Pod
from scheduler.inputs.workloads import pod_quorums

ATTACH_S = 600.0
"""kube-scheduler's default `bindingTimeout`: how long it waits for a driver to attach devices."""

PROVISION_S = 600.0
"""How long kube-scheduler waits by default for a volume to be provisioned."""

NOT_ALLOCATED = "cannot allocate all claims"
"""kube-scheduler's message for a node whose devices can't satisfy a pod's claims."""

RIVALS_S = 60.0
"""The interval for checking whether other gangs need the node of a pod that stays unschedulable."""


def watch(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Monitor the pods of a written plan until they are bound and have started."""
    if gang.plan is None or not gang.settled:
        return
    if gang.binding is not None:
        planned = gang.planned
        if waiting := [pod for pod in gang.pods if pod.uid in planned and not pod.node]:
            yield from _Unbound(ctx, gang, gang.binding, waiting, now).step()
            return
        gang.runs()
    elif gang.status.message and not gang.status.tracks_startup:
        return
    yield from driverless_pods.report_startup(ctx, gang, now)


@dataclass(slots=True)
class _Unbound:
    """One evaluation of a plan's ungated pods that kube-scheduler has not bound yet (`waiting`)."""

    ctx: Context
    gang: TrackedGang
    binding: gang_phases.Binding
    waiting: list[Pod]
    now: float

    def step(self) -> Step[None]:
        """Report the unbound pods, and evict them after `bind_s`, or sooner if their nodes are no longer available.

        Their owner recreates them, and the next plan avoids those nodes. The special cases are:

        - A gang that still reaches its minimum, or is already under way, loses only the unbound pods, which are then
          replaced.
        - So does a gang whose job has too few retries for a restart. Without enough for those pods, it loses none.
        - Pods are not evicted while their scheduler is down, because replacements would fare no better.
        - Pods whose devices can't be attached are evicted at once.
        - A standalone pod without a node pin is planned again without eviction, once its claim is deallocated.
        - A gang that can't restart loses only pods that have been stranded for `bind_s`.
        """
        ctx, gang, now, everyone = self.ctx, self.gang, self.now, {pod.uid for pod in self.waiting}
        self.binding.stranded_since = {uid: self.binding.stranded_since.get(uid, now) for uid in self._stranded()}
        overdue = now >= self._deadline()
        if self._has_cache_caught_up() and gang.lone and pins.is_displaced(self.waiting[0], ctx.cache):
            yield from self._plan_again()
        elif lost := self._unattachable():
            yield from self._give_up(set(lost), next(iter(lost.values())))
        elif overdue and self._fails_to_bind():
            if unbound_pods.unprovisioned(ctx, self.waiting):  # the volume would tie the pod to the failing node
                yield from self._give_up(everyone)
            else:
                yield Do(Task.FREE_CLAIMS, gang)
            yield WakeAt(gang, now + patience.BEHIND_S)
        elif self._are_deallocated() and ctx.refused.is_first_disorder(gang, now):
            yield from self._give_up(everyone, blames_nodes=False)
        elif overdue:
            yield from self._give_up(everyone)
        elif self._has_cache_caught_up() and (nodeless := self._without_node()):
            yield from self._give_up(nodeless)
        elif slow := (yield from self._movable(self._behind_victims())):
            yield from self._give_up(slow, Cause("SlowVictims"))
        elif unserved := (yield from self._movable(self._unserved())):
            yield from self._give_up(unserved)
        else:
            yield from self._wait()

    def _has_cache_caught_up(self) -> bool:
        """Return whether the watch cache has had time to see the gang's allocated claims and ungated pods."""
        return self.now >= self.binding.ungated_at + patience.REPORT_S

    def _deadline(self) -> float:
        """Return the deadline for binding the pods, or infinity while there is no evidence that their scheduler is running."""
        ctx, waiting, ungated_at, bind_s = self.ctx, self.waiting, self.binding.ungated_at, self._bind_s()
        has_verdict = any(names.GATE in pod.gates or is_refused(pod) for pod in waiting)
        if has_verdict or unbound_pods.missing_quorum(ctx, self.gang, waiting):
            return ungated_at + bind_s
        claims = ctx.stored("volumeclaims")
        used = (claims.get((pod.namespace, volume.claim)) for pod in waiting for volume in pod.volumes)
        if any(claim is not None and claim.selected for claim in used):
            bind_s = max(bind_s, PROVISION_S)  # also once it is provisioned: kube-scheduler needs a moment to see that
        if unbound_pods.unprovisioned(ctx, waiting):  # kube-scheduler reports nothing while it waits
            return ungated_at + bind_s
        return max(ungated_at, ctx.signs.working_since(waiting[0].scheduler, ungated_at)) + bind_s

    def _bind_s(self) -> float:
        """Return the binding timeout in seconds, extended by `ATTACH_S` if a driver must attach devices first."""
        devices, _ = unbound_pods.unattached(self.ctx, self.gang, self.waiting)
        return self.ctx.patience.bind_s + (ATTACH_S if devices else 0.0)

    # Reasons to give up on binding.

    def _unattachable(self) -> dict[str, Cause]:
        """Return the pods, by UID, whose devices can't be attached, each with the reason."""
        cache, space, lost = self.ctx.cache, self.gang.workload.identity.namespace, {}
        for pod in unbound_pods.planned(self.gang, self.waiting):
            why = unattached_devices.failed(cache, space, pod)
            lost[pod.uid] = why or (
                unattached_devices.timed_out(cache, space, pod) if self._has_cache_caught_up() else None
            )
        return {uid: why for uid, why in lost.items() if why}

    def _fails_to_bind(self) -> bool:
        """Return whether binding fails for a standalone pod although its node passes kube-scheduler's filters.

        This applies only to a pod without a controller that Muster has not tied to its node by affinity. kube-scheduler
        then takes the pod out of its claim's `reservedFor`. It never frees that claim, which leads it to the same node
        again.
        """
        pod, asked = self.waiting[0], self.gang.workload.gang
        if not (self.gang.lone and pod.loose and pod.claims and is_refused(pod)) or (asked and asked.movable):
            return False
        claim = self.ctx.cache.claim(pod.namespace, pod.claims[0].claim)
        return claim is not None and claim.rows is not None and not claim.reserved

    def _are_deallocated(self) -> bool:
        """Return whether kube-scheduler has deallocated the claims of all waiting pods, and all have topology spread.

        This applies only to pods that Muster has not tied to a node by affinity. kube-scheduler does that when it tries
        a pod before the others of its spread. The pods can't recover, but their replacements will be gated.
        """
        asked = self.gang.workload.gang
        if self.gang.lone or not (asked and asked.movable and self._has_cache_caught_up()):
            return False
        unpinned = all(pod.spread and not pod.pinned and is_refused(pod) for pod in self.waiting)
        return unpinned and all(self._has_empty_claim(pod, ours=True) for pod in self.waiting)

    def _has_empty_claim(self, pod: Pod, ours: bool) -> bool:
        cache = self.ctx.cache
        own = filter(None, (cache.claim(pod.namespace, ref.claim) for ref in pod.claims))
        return any(claim.rows is None and (claim.uid in cache.plans.holders) == ours for claim in own)

    def _without_node(self) -> set[str]:
        """Return the UIDs of waiting pods whose planned nodes have become unschedulable or were filled by other pods.

        A full node does not count if the pod is nominated to it, because kube-scheduler is then preempting for the pod.
        """
        nodes, full = (
            {pod.uid: pod.node for pod in self.gang.planned_pods},
            self.ctx.machine.foreign.overcommitted_nodes,
        )
        return {
            pod.uid
            for pod in self.waiting
            if (nodes[pod.uid] in full and is_refused(pod) and pod.nominated != nodes[pod.uid])
            or unbound_pods.exclusion(self.ctx, nodes[pod.uid], pod.nodes)
        }

    def _behind_victims(self) -> dict[str, str]:
        """Map pod UID to node for the pods that wait for kube-scheduler's preemption victims to terminate."""
        full = self.ctx.machine.foreign.overcommitted_nodes
        return {pod.uid: pod.pinned for pod in self.waiting if pod.pinned in full and pod.nominated == pod.pinned}

    def _unserved(self) -> dict[str, str]:
        """Map pod UID to node for the pods whose claims for another driver's devices can't be allocated on that node.

        Plans model neither the constraints of such claims nor the remaining capacity of each device. Pods are moved
        early only once, because a claim that no node satisfies would make them try every node.
        """
        refused = (pod for pod in self.waiting if pod.pinned and NOT_ALLOCATED in pod.unbound and not pod.nominated)
        unserved = {pod.uid: pod.pinned for pod in refused if self._has_empty_claim(pod, ours=False)}
        return {} if unserved and self.ctx.refused.has_learned(self.gang.workload, self.now) else unserved

    def _movable(self, slow: dict[str, str]) -> Step[set[str]]:
        """Return the UIDs in `slow` (UID to node) if the pods have waited long enough and all fit elsewhere, else nothing."""
        gang, machine, placed = self.gang, self.ctx.machine, self.ctx.placed_gang(self.gang)
        if not slow or placed is None or not placed.gang.movable or any(pod.deleting for pod in self.waiting):
            return set()
        yield WakeAt(gang, self.now + patience.REPORT_S)
        if self.now < self.binding.ungated_at + patience.VICTIMS_S or all(map(self._is_free_soon, set(slow.values()))):
            return set()
        grants = enumerate(zip(gang.ranked, placed.placement.grants, strict=False))
        kept = {rank: grant for rank, (uid, grant) in grants if uid not in slow}
        followers = machine.reservations.with_purpose(Purpose.FOLLOWERS).values()
        closed = {*slow.values(), *(node for leader in followers for node in leader.nodes)}
        answer = pod_fitting.place_missing_pods(
            machine,
            machine.capacity.free_capacity_for(placed.gang),
            gangs.with_excluded_domains(placing.build_restricted_request(machine, placed.gang), closed),
            kept,
        )
        if not isinstance(answer, placements.Placement) or len(answer.grants) < len(placed.placement.grants):
            return set()
        nodes = frozenset(machine.scoring.topology.nodes[row].name for row in answer.nodes)
        # A gang that waits would take these nodes before the replacements exist.
        return set() if wanted_capacity.is_any_selected(machine, gang.key, nodes) else set(slow)

    def _is_free_soon(self, node: str) -> bool:
        """Return whether the node has terminating pods, and all of them should be gone sooner than a gang could restart."""
        terminating = (pod for pod in self.ctx.cache.indexed.on_node(node) if pod.ends and not pod.finished)
        left = [self.ctx.seconds_until(pod.ends) for pod in terminating]
        return bool(left) and all(
            -patience.REPORT_S < left_s < patience.VICTIMS_S + patience.REMAKE_S for left_s in left
        )

    def _stranded(self) -> list[str]:
        """Return the UIDs of unbound pods tied to a node that is unschedulable, or that refuses them and is needed."""
        ctx, gang, machine = self.ctx, self.gang, self.ctx.machine
        pinned = {pod.uid: pod.nodes for pod in self.waiting if not (pod.loose or pod.deleting)}
        planned = (pod for pod in gang.planned_pods if pod.uid in pinned)
        excluded = [pod.uid for pod in planned if unbound_pods.exclusion(ctx, pod.node, pinned[pod.uid])]
        own = self._long_refused(gang)
        if not any(wanted_capacity.is_selected(machine, gang.key, pod.place) for pod in self.waiting if pod.uid in own):
            return excluded
        others = ctx.registry.gangs.values()
        idle = [
            (machine.placed_gangs[each.key].gang, grant)
            for each in others
            for grant in self._long_refused(each).values()
        ]
        needed = wanted_capacity.needed_nodes(machine, machine.placed_gangs[gang.key].gang, list(own.values()), idle)
        return excluded + [uid for uid, grant in own.items() if grant.node in needed]

    def _long_refused(self, gang: TrackedGang) -> dict[str, snapshots.Grant]:
        """Map pod UID to allocation for the pods tied to a node that kube-scheduler still refuses after the timeout."""
        ctx = self.ctx
        late_s = -math.inf if gang.binding is None else self.now - gang.binding.ungated_at - ctx.patience.bind_s
        if late_s < 0 or (placed := ctx.placed_gang(gang)) is None:
            return {}
        refused = {
            pod.uid
            for pod in gang.pods
            if is_refused(pod) and not (pod.loose or pod.deleting)
            # A nomination alone does not imply preemption: kube-scheduler also writes one for each slow binding.
            if pod.nominated not in ctx.machine.foreign.overcommitted_nodes
            # An old refusal stays on the pod while kube-scheduler waits for its volume.
            if late_s >= PROVISION_S or not unbound_pods.unprovisioned(ctx, [pod])
        }
        return {uid: grant for uid, grant in zip(gang.ranked, placed.placement.grants, strict=False) if uid in refused}

    # Reactions.

    def _wait(self) -> Step[None]:
        """Keep waiting: report after `patience.REPORT_S` why the pods are not bound, and schedule the next check."""
        ctx, gang, binding, now = self.ctx, self.gang, self.binding, self.now
        topic, late = self._obstacle(), binding.ungated_at + self._bind_s()
        if topic is None and now >= late:
            topic, late = Topic.SCHEDULER_SILENT, now + ctx.patience.bind_s
        if now >= late:
            late = max(self._deadline(), now + patience.REPORT_S)
        # Delay the ungating, because a newly created pod may still get a plan and a node pin.
        gated = (yield from self._ungate_group()) if self._has_cache_caught_up() else []
        if gated:
            topic = Topic.GROUP_MEMBER_GATED
        # Poll, because a node that loses a label triggers no reconciliation.
        if any(pod.nodes.selector or pod.nodes.terms for pod in self.waiting):
            yield WakeAt(gang, now + patience.REPORT_S)
        if topic:
            binding.unexplained_since = math.inf
            report_at = binding.ungated_at + patience.REPORT_S
        else:
            # A scheduler that has waited for a volume or a device needs a moment to bind.
            binding.unexplained_since = min(binding.unexplained_since, now)
            report_at = max(binding.ungated_at, binding.unexplained_since) + patience.REPORT_S
        if now >= report_at:
            yield Report(gang, topic or Topic.NO_VERDICT, self.waiting, gated)
            yield WakeAt(gang, late)
        else:
            yield WakeAt(gang, min(report_at, late))

    def _obstacle(self) -> Topic | None:
        if unbound_pods.unattached(self.ctx, self.gang, self.waiting)[0]:
            return Topic.DEVICES_UNATTACHED  # an earlier refusal is not taken back meanwhile
        if any(map(is_refused, self.waiting)):
            return Topic.REFUSED
        if unbound_pods.missing_quorum(self.ctx, self.gang, self.waiting):
            return Topic.BELOW_QUORUM
        return Topic.VOLUMES_UNPROVISIONED if unbound_pods.unprovisioned(self.ctx, self.waiting) else None

    def _ungate_group(self) -> Step[list[str]]:
        """Ungate the unplanned pods that block the PodGroups of the waiting pods.

        If one of them must stay gated, ungate none and return a list with its key. An ungated pod keeps waiting for
        Muster only if the device taint stops kube-scheduler from allocating devices to it.
        """
        if not any(pod.group for pod in self.waiting):
            return []
        cache = self.ctx.cache
        others = (pod for pod in cache.indexed.of(cache.indexed.waiting) if pod.uid not in cache.plans.planned)
        gated, tainted = pod_quorums.gated(self.waiting, others, self.ctx.objects), not cache.live.unowned()
        for pod in gated:
            if (
                pod.gates != (names.GATE,)
                or not tainted
                or ownership.leaves_allocation_to_kube_scheduler(replace(pod, gates=()), cache)
            ):
                return [pod.key]
        yield from map(Ungate, gated)
        return []

    def _plan_again(self) -> Step[None]:
        """Drop the plan of a standalone pod whose claim was deallocated, and return the pod to the queue."""
        ctx, gang, pod, after_s = self.ctx, self.gang, self.waiting[0], self.now - self.binding.ungated_at
        cause = unbound_pods.first_exclusion(ctx, gang, self.waiting)
        if self.now >= self.binding.ungated_at + ctx.patience.bind_s and is_refused(pod):
            ctx.refused.learn(gang, {pod.uid} - self._on_excluded_nodes(self.waiting), self.now)
        else:
            ctx.refused.learn_displaced(gang, self.now)
        yield from transitions.drop_plan(ctx, gang)
        gang.waits()
        yield Decide(events.BindFailed(gang.key, pod.unbound), cause)
        yield Report(gang, Topic.DISPLACED, self.waiting, seconds=after_s, cause=cause)
        yield Requeue(gang)

    def _give_up(self, late: set[str], cause: Cause | None = None, blames_nodes: bool = True) -> Step[None]:
        """Request the eviction of the unbound pods `late` (UIDs), or of their whole gang, so that the owner recreates them.

        With `blames_nodes`, later plans avoid their nodes. A gang that can't restart is handled by `_give_up_stranded`.
        """
        ctx, gang, asked, members = self.ctx, self.gang, self.gang.workload.gang, self.gang.pods
        waiting = [pod for pod in members if pod.uid in late]
        report = Report(gang, Topic.BIND_TIMEOUT, waiting, seconds=self.now - self.binding.ungated_at, cause=cause)
        if retry_limits.against_replacement(ctx, waiting):
            yield replace(report, topic=Topic.OUT_OF_RETRIES)
            yield WakeAt(gang, self.now + RIVALS_S)  # a change of the owner may wake no gang
            return
        if asked is None or not asked.movable:
            yield from self._give_up_stranded(report)
            return
        gang.binding = None
        gated = {pod.uid for pod in waiting if names.GATE in pod.gates}
        if blames_nodes and (cause or not unbound_pods.missing_quorum(ctx, gang, waiting)):  # no fault of a node
            explained = gated if cause else gated | self._on_excluded_nodes(waiting)
            faulty = bool(cause) or ctx.machine.permanent_rejection(refused_nodes.apart(asked, gang.key)) is not None
            ctx.refused.learn(gang, late - explained, self.now, faulty=faulty)
        if gated:
            ctx.refused.hold_back(gang, self.now)
        unbound = [pod for pod in self.waiting if not pod.is_finished_or_abandoned]
        if len(members) - len(waiting) >= asked.min_pods_to_start or retry_limits.against_replacement(ctx, unbound):
            yield GiveUp(report, only=waiting)
        else:
            yield GiveUp(
                report,
                only=unbound if gang.has_pod_from_earlier_start or retry_limits.against_restart(ctx, gang) else None,
            )

    def _give_up_stranded(self, timeout: Report) -> Step[None]:
        """Handle a binding timeout for a gang that can't restart.

        Evict only the pods that have been tied to an unusable node for `bind_s`, and report the rest. The evicted pods
        have never run, so no work is lost. Their replacements get a new plan.
        """
        ctx, gang, now, waiting = self.ctx, self.gang, self.now, timeout.pods
        unanswered, stranded = (yield from self._ask_again(waiting)), self.binding.stranded_since
        deadlines = {uid: at + ctx.patience.bind_s for uid, at in stranded.items() if uid not in unanswered}
        if over := [pod for pod in waiting if deadlines.get(pod.uid, math.inf) <= now]:
            yield GiveUp(Report(gang, Topic.STRANDED, over, seconds=timeout.seconds), only=over)
        elif not all(pod.deleting for pod in waiting):
            if any(is_refused(pod) and not pod.loose for pod in waiting):
                yield WakeAt(gang, now + RIVALS_S)
            lost = deadlines and unbound_pods.first_exclusion(ctx, gang, waiting)
            yield replace(timeout, topic=Topic.IMMOVABLE_ON_LOST_NODE if lost else Topic.IMMOVABLE)
        yield WakeAt(gang, min((at for at in deadlines.values() if at > now), default=math.inf))

    def _ask_again(self, waiting: list[Pod]) -> Step[set[str]]:
        """Make kube-scheduler confirm that it still refuses unbound pods, and return the UIDs not yet confirmed.

        A refusal may be outdated if the scheduler is down.
        """
        unanswered = set()
        for pod in waiting:
            since = self.binding.stranded_since.get(pod.uid)
            if since is None or unbound_pods.exclusion(self.ctx, pod.place, pod.nodes):
                continue
            if scheduler_signs.ASKED_AGAIN in pod.unbound:
                unanswered.add(pod.uid)
            elif self.ctx.signs.working_since(pod.scheduler, since) == math.inf:
                unanswered.add(pod.uid)
                yield SetCondition([pod], Condition.ASKED_AGAIN)
        return unanswered

    def _on_excluded_nodes(self, waiting: list[Pod]) -> set[str]:
        """Return the UIDs of pods whose planned nodes are unschedulable or tainted. Planning already avoids such nodes."""
        admitted, excluded = {pod.uid: pod.nodes for pod in waiting}, set()
        for pod in unbound_pods.planned(self.gang, waiting):
            node, constraints = self.ctx.cache.live.node(pod.node), admitted[pod.uid]
            tainted = node is not None and not constraints.tolerates(taint.plain for taint in node.taints)
            if tainted or unbound_pods.exclusion(self.ctx, pod.node, constraints):
                excluded.add(pod.uid)
        return excluded
