"""Read-only queries about gangs and pods, served from the running scheduler's state.

The leader reports its own decisions. A standby derives the gangs from the informer store and reads their claims. Expensive
queries return a callable that works on copies, to be run outside the event loop.
"""

import datetime
import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

import msgspec

from scheduler.common.apiserver import readable_namespaces
from scheduler.common.apiserver.timestamps import timestamp
from scheduler.common.http import extender_messages, problems
from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.lifecycle.views import allocated_devices, pod_access
from scheduler.controller.messages import charge_messages, gang_messages, refusal_messages, workload_names
from scheduler.controller.writer import gang_placement, gang_statuses
from scheduler.core.gang.constraints import replacements
from scheduler.core.gang.diagnosis import blockers, verdicts
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.queries import gang_times
from scheduler.core.model import gangs, names, reasons, serving_units
from scheduler.core.placement import engine, explanations, placements, scorings
from scheduler.core.snapshot import snapshots
from scheduler.endpoints.explain import answer_types, callers, explain_links, history, loop_views, missing_gangs
from scheduler.endpoints.explain.queue import grounds, podless_gangs
from scheduler.inputs.claims import needs
from scheduler.inputs.cluster import caches, ownership, shared_claims
from scheduler.inputs.objects import claims, node_selection, nodes, pods
from scheduler.inputs.workloads import gang_specs, observed_gangs, plans
from scheduler.inputs.workloads.roles import has_devices

STANDBY = (
    "this replica is a standby and reports only what it sees in the API; only the leader knows the queue, the "
    "reservations and the decisions"
)

INCOMPLETE = "Incomplete"
"""The state of a gang whose pods do not all exist yet."""

ENDED = "Ended"

STATES = (*(state.value for state in tracked_gangs.State), INCOMPLETE)

EXAMPLES = 3
"""How many nodes are listed per extender rejection reason, and as the best nodes."""

RULED_OUT = "kube-scheduler: the pod does not select the node, or does not tolerate its taints"


class Ambiguous(extender_messages.BadRequest):
    """A name matches several gangs, which the message lists."""


@dataclass(frozen=True, slots=True)
class NodeVerdicts:
    """The extender's result for a pod: the feasible nodes ordered by score, and a reason for each other node."""

    feasible: Sequence[str]
    refused: Mapping[str, str]


@dataclass(slots=True, eq=False)
class Explain:
    """Serves read-only queries about gangs and pods. An instance lasts until the replica gains or loses leadership.

    Parameters
    ----------
    identity : str
        The replica's name.
    verdict : callable
        Runs the extender for a pod against all nodes.
    readable : ReadableNamespaces
        The namespaces whose gangs the caller may see.
    """

    loop: loop_views.LoopView
    identity: str
    past: history.History
    verdict: Callable[[pods.Pod], NodeVerdicts]
    clock: Callable[[], datetime.datetime] = history.utc
    readable: readable_namespaces.ReadableNamespaces = field(default_factory=readable_namespaces.ReadableNamespaces)
    caller: callers.Caller = field(init=False)
    _cache: caches.ClusterCache = field(init=False)

    def __post_init__(self) -> None:
        self._cache, self.caller = self.loop.cache, callers.of(self.readable, self.loop)

    def by(self) -> answer_types.Replica:
        """Return the response's attribution: this replica's identity, whether it leads, and the current time."""
        leads = self.loop.leads
        return answer_types.Replica(
            identity=self.identity, leads=leads, at=timestamp(self.clock().timestamp()), note="" if leads else STANDBY
        )

    def gangs(self, namespace: str, wanted: str, most: int) -> answer_types.Gangs:
        """List up to `most` visible gangs, filtered by `namespace` and by the state `wanted`. "" matches all."""
        lines = [
            self.summarize_gang(gang) for gang in self.listed() if namespace in ("", gang.workload.identity.namespace)
        ]
        chosen = [line for line in lines if wanted.lower() in ("", line.state.lower())]
        chosen.sort(key=lambda line: (line.namespace, line.name))
        return answer_types.Gangs(by=self.by(), total=len(chosen), gangs=chosen[:most])

    def gang(self, namespace: str, kind: str, name: str) -> Callable[[], answer_types.Gang]:
        """Return a callable, safe to run in another thread, that builds the full explanation of one gang.

        Raises `NotFound` or `Ambiguous` unless exactly one gang matches.
        """
        gang = self.find(namespace, kind, name)
        podless = podless_gangs.named(self._cache, namespace, kind, name)
        if podless and (gang is None or _is_suspension_of(podless, gang)):
            stopped = self._without_pods(podless.workload, podless.state, podless.why, podless.since)
            return lambda: stopped
        if gang is None:
            ended = self._ended(namespace, kind, name)
            return lambda: ended
        asked = gang.workload.gang
        refusal = self.refusal(gang)
        placed = gang.plan is not None or gang.placement is not None or self._is_hidden(gang)
        waits = asked is not None and not placed and gang.workload.complete
        available, score = self.free_snapshot(), self.scoring()
        queued = self.loop.machine.queue.find_deciding_entry(gang.key)
        tried = queued.gang if queued and queued.joint else asked
        state = self.loop.machine.copy(self.loop.clock()) if queued else None
        bare = answer_types.Gang(
            by=self.by(),
            gang=self.summarize_gang(gang),
            roles=roles(asked),
            decision=gang.decision,
            decision_id=(asked.decision_id if asked else "") or (gang.plan.decision_id if gang.plan else ""),
            members=members(gang, self.node_names()),
            compared=_compared(gang),
            passed_over=[],
            refusal=refused(self.caller.rejection(refusal)) if refusal else None,
            history=[each.told(self.caller) for each in self.past.of(gang.key)],
            kept=reserved_nodes(
                queued.gang.name if queued else gang.key,
                self.loop,
                self.clock().timestamp() - self.loop.clock(),
                self.caller,
            ),
            run_time=self.run_time(gang),
            charge=charge_messages.describe(self.loop.machine, asked) if asked else "",
            links=explain_links.of_gang(self.loop, gang),
            node_trees=explain_links.node_trees_of(
                self.loop, self.readable, explain_links.drawn_nodes(available.topology, gang.placement), gang.key
            ),
        )
        placed_gangs = self.loop.machine.placed_gangs
        placed_gang = (
            placed_gangs[gang.key]
            if gang.key in placed_gangs and engine.is_unconstrained_single_pod(placed_gangs[gang.key].gang)
            else None
        )
        alone = (placed_gang.gang, placed_gang.placement.grants[0]) if placed_gang else None
        position = grounds.position(self.loop.machine, gang.key, self.loop.clock())

        def job() -> answer_types.Gang:
            explanation = explanations.explain_placement(available, tried, score) if waits and tried else None
            passed = [candidate(each) for each in explanation.passed_over] if explanation else []
            passed.sort(key=lambda each: each.level == available.topology.tree.levels[-1])  # single nodes come last
            why = explanation.decision if explanation and isinstance(explanation.decision, reasons.Rejection) else None
            blocks = bare.refusal or (refused(self.caller.rejection(why)) if why else None)
            found = blockers.find_blockers_for_rejection(state, queued.gang, refusal) if state and queued else None
            keys = list(found.gang_names) if found else []
            return msgspec.structs.replace(
                bare,
                passed_over=passed,
                compared_now=[
                    candidate(each) for each in explanations.score_own_and_best_other_nodes(available, *alone, score)
                ]
                if alone
                else [],
                refusal=blocks,
                queue=position(),
                blockers=self.caller.keys(keys),
                blocked_by=list(
                    dict.fromkeys(self.workload_name(key) or key for key in keys if self.readable.shows(key))
                ),
            )

        return job

    def pod(self, namespace: str, name: str) -> answer_types.Pod:
        """Explain a pod's gang, its devices, or the nodes that it could use. Raises `NotFound`."""
        pod = self._cache.pod((namespace, name))
        if pod is None:
            raise problems.NotFound(
                f"pod {namespace}/{name}: there is no such pod in the scheduler's cache; check the name and the "
                "namespace (-n)"
            )
        gang = self._gang_of(pod)
        member = self._member(gang, pod)
        pod_links = explain_links.of_pod(self.loop, self.readable, gang, pod)
        asks, problem = self._asks(pod)
        verdict = self._verdict(pod, member) if asks else NodeVerdicts((), {})
        asked = len(verdict.feasible) + len(verdict.refused)
        open_to = f"it fits on {len(verdict.feasible)} of {reasons.format_count(asked, 'node')}"
        return answer_types.Pod(
            by=self.by(),
            namespace=namespace,
            name=name,
            phase=pod.phase,
            node=pod.node,
            gates=[gate for gate in pod.gates if not (pod.binds_directly and gate == names.GATE)],
            gang=self.summarize_gang(gang) if gang else None,
            member=member,
            asks=asks,
            text=self._watches(pod)
            or _pod_text(pod, gang and self._answered(gang), member, (asks, problem))
            or open_to,
            nodes=asked,
            feasible=len(verdict.feasible),
            best=list(verdict.feasible[:EXAMPLES]),
            refused=list(_by_reason(verdict.refused)),
            devices=devices(explain_links.claims_of(self._cache, pod)),
            links=pod_links.links,
            own_links=pod_links.own_links,
            node_trees=pod_links.node_trees,
        )

    # Lookups.

    def seen(self) -> Iterator[tracked_gangs.TrackedGang]:
        """Yield all current gangs regardless of the caller's permissions, deriving untracked ones from the cached pods."""
        if self.loop.leads:
            yield from [*self.loop.tracked.values(), *self.loop.declined()]  # The caller may pause between gangs.
        for identity in self.loop.untracked() if self.loop.leads else self._cache.gangs.heeded():
            yield from self._recognised(identity)

    def listed(self) -> Iterator[tracked_gangs.TrackedGang]:
        """Yield the gangs that the caller may see."""
        return (gang for gang in self.seen() if gang.workload.identity.namespace in self.readable)

    def namespaces(self) -> set[str]:
        """Return the namespaces of gangs that run, wait or have ended lately, and those of tenants with quotas."""
        cache, limited = self._cache, self.loop.machine.ledger.quotas
        here = {identity.namespace for identity in cache.gangs.heeded()}
        here |= {space for space in cache.indexed.namespaces() if cache.tenant(space) in limited}
        return here | {key.partition("/")[0] for key in self.past.gangs()}

    def tenants(self) -> set[str] | None:
        """Return the tenants of the caller's readable namespaces and of the gangs in them, or None if unrestricted."""
        namespaces = self.readable.limits
        if namespaces is None:
            return None
        own = {gang.workload.gang.tenant for gang in self.listed() if gang.workload.gang}
        return own | {self._cache.tenant(namespace) for namespace in namespaces}

    def _recognised(self, identity: observed_gangs.Identity) -> Iterator[tracked_gangs.TrackedGang]:
        for workload in list(self.loop.view.see(identity, self.loop.compiled)):
            yield recognised(workload, self.loop)

    def find(self, namespace: str, kind: str, name: str) -> tracked_gangs.TrackedGang | None:
        """Look up a current gang by its name or its owner's name, or return None. The kind "gang" matches any kind."""
        here = {gang.workload.identity: gang for gang in self.seen()}
        if identity := _named(here, namespace, kind, name):
            return here[identity]
        # A Deployment, or a Job whose pods start separately, has several gangs. One that waits is of most interest.
        own = (gang for gang in here.values() if _is_part_of(gang.workload, namespace, kind, name))
        return min(own, key=lambda gang: (gang.plan is not None, gang.key), default=None)

    def _ended(self, namespace: str, kind: str, name: str) -> answer_types.Gang:
        """Explain a finished gang from the in-memory history. Raises `NotFound` if the history does not have it."""
        identity = _named(self.past.ended_identities(), namespace, kind, name)
        if identity is None:
            here = (gang.workload for gang in self.seen() if gang.workload.identity.namespace == namespace)
            raise problems.NotFound(missing_gangs.why(self._cache, namespace, kind, name, here))
        return self._without_pods(
            self.past.ended_gang(identity.key), ENDED, "all its pods have finished or were deleted"
        )

    def _without_pods(
        self, workload: observed_gangs.ObservedGang, state: str, why: str, since: str = ""
    ) -> answer_types.Gang:
        line = self.summarize_gang(tracked_gangs.TrackedGang(workload))
        return answer_types.Gang(
            by=self.by(),
            gang=msgspec.structs.replace(line, state=state, why=why, since=since),
            roles=roles(workload.gang),
            decision=0,
            decision_id=workload.gang.decision_id if workload.gang else "",
            members=[],
            compared=[],
            passed_over=[],
            refusal=None,
            history=[entry.told(self.caller) for entry in self.past.of(workload.identity.key)],
        )

    def _gang_of(self, pod: pods.Pod) -> tracked_gangs.TrackedGang | None:
        """Return the gang that a pod is a member of."""
        identity = self._cache.gangs.gang_of((pod.namespace, pod.name))
        if identity is None:
            return None
        planned = self.loop.cache.plans.holders.get(pod.uid, "")
        stages = self.loop.core.registry.ended_stages(identity, ())  # followers wait as a gang of their own
        key = planned or next((stage.key for stage in stages if _has(stage, pod)), identity.key)
        if key in self.loop.tracked:
            return self.loop.tracked[key]
        return next((gang for gang in self._recognised(identity) if gang.workload.surplus or _has(gang, pod)), None)

    def summarize_gang(self, tracked: tracked_gangs.TrackedGang) -> answer_types.GangLine:
        """Summarize a gang as a list row: state, pod and GPU counts, placement and status message."""
        workload, gang = tracked.workload, tracked.workload.gang
        identity, place, answered = workload.identity, tracked.placement, self._answered(tracked)
        alive = {pod.uid for pod in tracked.pods if not pod.is_finished_or_abandoned}
        nodes: set[str] | set[int] = {pod.node for pod in tracked.planned_pods if pod.uid in alive}
        if tracked.plan is None and place is not None:
            nodes = set(place.nodes)
        counts = gang_statuses.pod_counts(tracked, self._cache)
        if self._is_hidden(tracked):
            nodes = {member.pod.node for member in workload.members}
        sharing = len(shared_claims.all_followers(workload, self._cache))
        why, unit = _why(answered), serving_units.unit_of(gang) if gang else None
        about = answered.status.about if why and why == answered.status.message else tracked_gangs.NO_FACTS
        return answer_types.GangLine(
            namespace=identity.namespace,
            kind=identity.kind,
            name=identity.name,
            owner=identity.owner,
            tenant=gang.tenant if gang else self._cache.tenant(identity.namespace),
            priority=gang.priority if gang else 0,
            state=self._state(answered),
            pods=len(alive) + sharing,
            placed=counts.placed,
            wanted=counts.desired,
            gpus=_gpus(tracked),
            nodes=len(nodes),
            level=place.level if place else "",
            domain=place.domain if place else "",
            bandwidth_mb_s=tracked.access.bandwidth_mb_s(place),
            links_assumed=bool(place and place.links_assumed),
            why=why,
            reason=about.reason.value if about.reason else "",
            cause=about.cause,
            remedy=about.remedy,
            further_causes=list(answered.status.about.further) if answered.status.message else [],
            workload=str(workload_names.of(workload, whole=True)),
            since=self._since(tracked),
            starts=expected_start(tracked.key, self.loop, self.clock().timestamp() - self.loop.clock()),
            pool=gang.replica.pool if gang and gang.replica else "",
            policy=self._policy(tracked),
            unit=unit.name if unit else "",
            unit_role=serving_units.stage_of(gang) if gang and unit else "",
        )

    def state(self, tracked: tracked_gangs.TrackedGang) -> str:
        """Return a gang's state as `summarize_gang` reports it."""
        return self._state(self._answered(tracked))

    def run_time(self, tracked: tracked_gangs.TrackedGang) -> answer_types.RunTime | None:
        """Return a gang's assumed run time, or None if its request is unknown. Only the leader has the history."""
        machine, gang = self.loop.machine, tracked.workload.gang
        if tracked.key in machine.placed_gangs:
            placed = machine.placed_gangs[tracked.key]
            return grounds.run_time(machine, placed.gang, placed.elapsed_run_time_s(self.loop.clock()))
        return grounds.run_time(machine, gang) if gang and self.loop.leads else None

    def _policy(self, tracked: tracked_gangs.TrackedGang) -> str:
        chosen, gang = tracked.plan or tracked.placement, tracked.workload.gang
        if chosen is not None:
            return chosen.policy
        return self.loop.machine.scoring.with_policy_of_gang(gang).policy.metadata.name if gang else ""

    def free_snapshot(self) -> snapshots.Snapshot:
        """Return a copy of the snapshot of free resources."""
        return self.loop.machine.snapshot.copy()

    def scoring(self) -> scorings.Scoring:
        """Return a copy of the scoring policy with empty caches, for use with another snapshot or thread."""
        return self.loop.machine.scoring.copy_with_empty_caches()

    def node_names(self) -> tuple[str, ...]:
        """Return the names of all nodes, in the order of the node indices that placements use."""
        return tuple(node.name for node in self.loop.machine.snapshot.topology.nodes)

    def _answered(self, gang: tracked_gangs.TrackedGang) -> tracked_gangs.TrackedGang:
        """Return the state to report for a gang: normally `gang` itself.

        If its pods stay gated because Muster's Kueue admission check declined it, return the state stored by that
        check, which has the reason.
        """
        core = self.loop.core if self.loop.leads else None
        declined = core is not None and not gang.reserver and gang.plan is None and core.is_answered(gang)
        return self.loop.core.declines.gangs[gang.key][1] if declined else gang

    def _state(self, gang: tracked_gangs.TrackedGang) -> str:
        """Return the state to display for a gang. It is `Incomplete` while pods are still missing."""
        if self._is_hidden(gang):
            return tracked_gangs.State.RUNNING.value
        if gang.plan is None and not gang.workload.complete and not gang.workload.problem and not gang.reserver:
            return INCOMPLETE
        if (
            gang.state is tracked_gangs.State.RUNNING
            and gang.status.message
            and gang.plan
            and not gang.runs_in(gang.workload)
        ):
            return tracked_gangs.State.WAITING.value if gang.workload.complete else INCOMPLETE  # its pods are lost
        return gang_statuses.state(gang).value

    def _is_hidden(self, gang: tracked_gangs.TrackedGang) -> bool:
        """Return whether a gang runs on devices that are currently missing from their node's ResourceSlices."""
        if self.loop.leads:
            return gang.key in self.loop.tracked and self.loop.tracked[gang.key].hidden
        return gang.plan is None and bool(
            allocated_devices.hidden(self.loop.view.cache, gang.workload, self.loop.compiled)
        )

    def workload_name(self, key: str, whole: bool = True) -> str:
        """Return what messages call a gang, or "" if it is not tracked or the caller may not see it."""
        gang, entry = self.loop.tracked.get(key), self.loop.machine.queue.waiting.get(key)
        if gang is None or not self.readable.shows(key):
            return ""
        if entry and entry.joint and entry.gang.replica:  # It waits for the capacity of several replicas.
            return entry.gang.replica.unit_name
        return str(workload_names.of(gang.workload, whole))

    def refusal(self, gang: tracked_gangs.TrackedGang) -> reasons.Rejection | None:
        """Return the reason why a queued gang cannot start, or None if it is already placed or no reason is stored."""
        refusal = self.loop.why(gang.key) if gang.plan is None else None
        if refusal is None:
            return gang.status.about.refusal if gang.state is tracked_gangs.State.REJECTED else None
        entry = self.loop.machine.queue.find_deciding_entry(gang.key)
        return (
            verdicts.explain_rejection_with_remedies(self.loop.machine, entry.gang, refusal).refusal
            if entry
            else refusal
        )

    def _since(self, tracked: tracked_gangs.TrackedGang) -> str:
        """Return the timestamp at which a gang was queued or placed, or "" if it is neither.

        The pods' own timestamps are used if they are earlier, as after a leader change.
        """
        core, members = self.loop.machine, tracked.workload.members
        if entry := core.queue.waiting.get(tracked.key):
            since, earlier = entry.since, max((member.pod.created for member in members), default="")
        elif tracked.key in core.placed_gangs:
            since = core.placed_gangs[tracked.key].since
            earlier = min((member.pod.started for member in members if member.pod.started), default="")
        else:
            return ""
        known = timestamp(self.clock().timestamp() - (self.loop.clock() - since))
        return min(known, earlier or known)

    def _asks(self, pod: pods.Pod) -> tuple[str, str]:
        """Return (description, error) of a pod's request for Muster's devices. Both are "" if it requests none."""
        if not pod.claims and not pod.extended:
            return "", ""
        if problem := ownership.describe_blocking_device_taint(pod, self._cache):
            return "", problem
        try:
            asked = self.loop.view.wanted(pod, self.loop.compiled)
        except (gang_specs.NotYet, needs.RequestError) as problem:
            return "", str(problem)
        return (gang_messages.asks(asked), "") if has_devices(asked) else ("", "")

    def _watches(self, pod: pods.Pod) -> str:
        """Return the explanation for an unbound pod that only requests admin access to Muster's devices, else ""."""
        alone = (
            not pod.node
            and ownership.is_left_to_other_scheduler(pod, self._cache)
            and any(ownership.admin_access_requests(pod, self._cache))
        )
        if not alone or ownership.describe_blocking_device_taint(pod, self._cache):
            return ""
        return (
            "it requests only admin access to devices, which allocates none, so kube-scheduler places it without Muster"
        )

    def _member(self, gang: tracked_gangs.TrackedGang | None, pod: pods.Pod) -> answer_types.Member | None:
        placed = members(gang, self.node_names()) if gang else []
        return next((member for member in placed if member.pod == pod.name), None)

    def _verdict(self, pod: pods.Pod, member: answer_types.Member | None) -> NodeVerdicts:
        """Evaluate all nodes for a pod with the extender. The result is empty if the pod is bound or planned.

        Nodes that fail the pod's selectors or tolerations are reported as refused, because kube-scheduler filters them
        first.
        """
        if pod.node or (member and member.node):
            return NodeVerdicts((), {})
        verdict, there = self.verdict(pod), self._cache.store["nodes"]
        out = {name for name in verdict.feasible if ("", name) in there and _rules_out(pod, name, there["", name])}
        feasible = [name for name in verdict.feasible if name not in out]
        return NodeVerdicts(feasible, {**verdict.refused, **dict.fromkeys(sorted(out), RULED_OUT)})


def _is_suspension_of(podless: podless_gangs.Podless, gang: tracked_gangs.TrackedGang) -> bool:
    """Return whether a gang consists of the last pods of a job that a user has suspended."""
    identity = podless.workload.identity
    is_own = identity.key == gang.key or _is_part_of(gang.workload, identity.namespace, identity.kind, identity.owner)
    return is_own and podless.state == podless_gangs.SUSPENDED


def _rules_out(pod: pods.Pod, name: str, node: nodes.Node) -> bool:
    """Return whether a pod does not select a node, or does not tolerate its taints."""
    selected = node_selection.selects(node_selection.asked_by(pod.nodes), name, dict(node.labels))
    return not (selected and pod.nodes.tolerates(nodes.barring(node)))


def recognised(workload: observed_gangs.ObservedGang, loop: loop_views.LoopView) -> tracked_gangs.TrackedGang:
    """Reconstruct the scheduling state of a gang that this replica does not track from its pods and ResourceClaims."""
    gang = tracked_gangs.TrackedGang(workload, lone=workload.lone)
    grants = allocated_devices.grants(loop.view.cache, workload, loop.compiled)
    if workload.problem:
        gang.rejected()
    elif grants is not None and workload.gang is not None:
        core = loop.machine
        gated = any(member.pod.gates for member in workload.members)
        placement = replacements.build_placement_from_grants(
            loop.compiled.topology, workload.gang, grants, core.scoring, core.tiers
        )
        gang.recognised(allocated_devices.standing(loop.view.cache, workload, loop.compiled), placement, gated)
        gang.access = pod_access.of_gang(loop.view.cache, loop.compiled.topology, workload, placement)
    elif workload.complete:
        gang.waits()
    return gang


def roles(gang: gangs.Gang | None) -> list[answer_types.Role]:
    """List a gang's roles with their pod counts and a description of each pod's request."""
    return [
        answer_types.Role(name=role.name, count=role.count, asks=gang_messages.asks(role.request))
        for role in (gang.roles if gang else ())
    ]


def reserved_nodes(
    key: str, loop: loop_views.LoopView, offset_s: float, caller: callers.Caller
) -> list[answer_types.KeptNode]:
    """List the nodes reserved for a starving gang, each with the gangs running there and its expected free time.

    `offset_s` converts the loop's clock to Unix time.
    """
    machine, now = loop.machine, loop.clock()
    reserved, rows = machine.reservations.with_purpose(Purpose.STARVING).get(key), machine.scoring.topology.row
    if reserved is None:
        return []
    nodes = []
    for node in sorted(reserved.nodes & rows.keys()):
        users = machine.placed_gangs.on_node(rows[node])
        ends = (gang_times.estimate_end_time(machine, placed, now) for placed in users)
        free_at = max(filter(math.isfinite, ends), default=now)  # The gang does not wait for those without an end.
        names = caller.keys(placed.gang.name for placed in users)
        nodes.append(answer_types.KeptNode(node=node, free_at=timestamp(free_at + offset_s), used_by=names))
    return nodes


def expected_start(key: str, loop: loop_views.LoopView, offset_s: float) -> answer_types.ExpectedStart | None:
    """Return a queued gang's latest start time forecast, if any. `offset_s` converts the loop's clock to Unix time."""
    expected = loop.expected.get(key)
    if expected is None or key not in loop.machine.queue.waiting:
        return None
    stamps = {name: stamp or "" for name, stamp in gang_placement.start_stamps(expected, offset_s).items()}
    return answer_types.ExpectedStart(**stamps, text=expected.format_for_users(loop.clock()))


def members(gang: tracked_gangs.TrackedGang, node_names: Sequence[str]) -> list[answer_types.Member]:
    """List a gang's pods by rank, with their nodes and devices as far as these have been chosen."""
    if gang.plan is not None:
        return [
            answer_types.Member(rank=pod.rank, role=pod.role, pod=pod.name, node=pod.node, devices=devices(pod.claims))
            for pod in gang.plan.pods
        ]
    reserved = {rank: node_names[grant.node] for rank, _, grant in gang.placement.members()} if gang.placement else {}
    return [
        answer_types.Member(
            rank=each.rank, role=each.role, pod=each.pod.name, node=reserved.get(each.rank, each.pod.node), devices=[]
        )
        for each in gang.workload.members
    ]


def devices(allocated_claims: Iterable[plans.PlannedClaim | claims.Claim]) -> list[answer_types.Device]:
    """List the devices allocated to the ResourceClaims, in order, as explain API objects."""
    return [
        answer_types.Device(
            claim=claim.name,
            request=row.request,
            driver=row.driver,
            pool=row.pool,
            device=row.device,
            share_id=row.share_id,
        )
        for claim in allocated_claims
        for row in claim.rows or ()
    ]


def candidate(placement: placements.Candidate) -> answer_types.Candidate:
    """Convert a domain that was considered for a gang, with its scores or rejection reason, to an explain API object."""
    return answer_types.Candidate(
        domain=placement.domain, level=placement.level, terms=_terms(placement.terms), why=placement.refusal
    )


def refused(rejection: reasons.Rejection) -> answer_types.Refusal:
    """Convert the reason why a gang cannot be placed to an explain API object, adding the human-readable text."""
    return answer_types.Refusal(
        reason=rejection.reason.value,
        level=rejection.level,
        nearest=rejection.nearest,
        missing=rejection.missing,
        resource=rejection.resource,
        permanent=rejection.permanent,
        detail=refusal_messages.detail(rejection),
        text=refusal_messages.text(rejection),
    )


def _gpus(gang: tracked_gangs.TrackedGang) -> int:
    """Count the GPUs or MIG partitions allocated to a gang's live pods, or the GPUs requested if it has no plan."""
    asked = gang.workload.gang
    if gang.plan is None or gang.placement is None:
        return asked.gpus if asked else 0
    alive = {member.pod.uid for member in gang.workload.members if not member.pod.is_finished_or_abandoned}
    grants_by_pod = zip(gang.ranked, gang.placement.grants, strict=False)
    return sum(
        len(grant.gpus) if grant.milli else len(grant.partitions) for uid, grant in grants_by_pod if uid in alive
    )


def _terms(terms: placements.Terms) -> list[answer_types.Term]:
    return [answer_types.Term(name=name, value=value) for name, value in terms]


def _compared(gang: tracked_gangs.TrackedGang) -> list[answer_types.Candidate]:
    """Return the chosen domain and the runners-up, as they were when it was decided."""
    return [candidate(each) for each in gang.placement.winner_and_runners_up] if gang.placement is not None else []


def _named(
    identities: Iterable[observed_gangs.Identity], namespace: str, kind: str, name: str
) -> observed_gangs.Identity | None:
    """Find the gang in `namespace` that has `name`, or whose owner does. The kind "gang" matches any kind.

    Returns None if there is no match, and raises `Ambiguous` if there are several.
    """
    sort = kind.lower()
    suited = [
        identity
        for identity in identities
        if identity.namespace == namespace and sort in ("gang", "gangplacement", identity.kind.lower())
    ]
    named = [identity for identity in suited if identity.name == name]
    named = named or [identity for identity in suited if identity.owner == name]
    if len(named) > 1:
        listed = ", ".join(sorted(identity.name for identity in named)[:8])
        raise Ambiguous(f"{kind} {namespace}/{name} matches several gangs: {listed}; specify one of them")
    return named[0] if named else None


def _is_part_of(workload: observed_gangs.ObservedGang, namespace: str, kind: str, name: str) -> bool:
    parent = workload_names.parent(workload) if workload.identity.namespace == namespace else None
    return parent is not None and parent.name == name and kind.lower() in ("gang", parent.kind.lower())


def _why(gang: tracked_gangs.TrackedGang) -> str:
    """Return a gang's status message: where it is placed, or why it is not."""
    workload = gang.workload
    if gang.plan is not None:
        return gang_messages.planned(gang)
    if workload.problem or gang.status.message:
        return workload.problem or gang.status.message
    if not workload.complete and not gang.reserver:
        return gang_messages.incomplete(gang)
    return f"devices are reserved for it: {gang_messages.promised(gang)}" if gang.placement is not None else ""


def _has(gang: tracked_gangs.TrackedGang, pod: pods.Pod) -> bool:
    return any(member.pod.uid == pod.uid for member in gang.workload.members)


def _by_reason(refused: Mapping[str, str]) -> Iterator[answer_types.NodesByReason]:
    """Count nodes by reason, the commonest first."""
    nodes_by_reason: dict[str, list[str]] = {}
    for node, reason in refused.items():
        nodes_by_reason.setdefault(reason, []).append(node)
    for reason, named in sorted(nodes_by_reason.items(), key=lambda item: (-len(item[1]), item[0])):
        yield answer_types.NodesByReason(reason=reason, nodes=len(named), examples=named[:EXAMPLES])


def _pod_text(
    pod: pods.Pod,
    gang: tracked_gangs.TrackedGang | None,
    member: answer_types.Member | None,
    request: tuple[str, str],
) -> str:
    """Describe a pod's scheduling state in a sentence. Return "" for an ungated device pod awaiting kube-scheduler.

    `request` is the (description, error) pair from `Explain._asks`.
    """
    asks, problem = request
    if pod.finished:
        return f"it has finished ({pod.phase})"
    if pod.node:
        return f"it is running on {pod.node}" if pod.phase == "Running" else f"it is bound to {pod.node}"
    if member is not None and member.node:
        return f"Muster has chosen node {member.node} for it, but it is not bound yet"
    if problem:
        return f"it can't be scheduled yet: {problem}"
    if not asks and pod.binds_directly:
        return pod.unbound or "it requests no devices: Muster binds it when its gang can start; see its Events"
    if not asks:
        return "it requests no devices that Muster manages, so kube-scheduler places it without Muster"
    if gang is not None and gang.plan is not None and pod.gates:
        return gang.workload.problem or gang.status.message or "its gang has been placed, but this pod has no node yet"
    if gang is not None and pod.gates:
        return _why(gang) or "its gang is waiting for capacity"
    return ""
