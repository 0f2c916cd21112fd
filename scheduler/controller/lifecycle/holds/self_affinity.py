"""Gangs whose pods must share a domain: the first pod chooses it, and a gang restarts when a lost pod no longer fits."""

import bisect
import itertools
from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from scheduler.controller.lifecycle import actions, patience
from scheduler.controller.lifecycle.actions import Step, WakeAt
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.capacity import peer_volumes
from scheduler.controller.lifecycle.views.eviction import retry_limits
from scheduler.core.gang import effects
from scheduler.core.gang.diagnosis import diagnoses
from scheduler.core.gang.queries import placing, pod_fitting
from scheduler.core.gang.strategies import repairs
from scheduler.core.model import causes, gangs, names, node_constraints, reasons, requests
from scheduler.core.placement import placements
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.snapshot import snapshots
from scheduler.inputs.cluster import caches
from scheduler.inputs.node_rules import assigned_domains, dynamic_resources, inter_pod_affinity
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import identities
from scheduler.inputs.workloads.holds import Verdict
from scheduler.inputs.workloads.observed_gangs import ObservedGang

MOST_PEERS = 64
"""The maximum number of peers considered when choosing a domain for the first pod."""

VOLUME_OF = "the volume of pod "
"""The prefix of `Requirement.passing` for a first pod that is confined to the domains of its peers' volumes."""


@dataclass(frozen=True, slots=True)
class Tie:
    """A co-location constraint: one domain of `level`, or the listed `nodes`. The default is no constraint."""

    level: str = ""
    nodes: tuple[str, ...] = ()

    def applied(self, gang: gangs.Gang) -> gangs.Gang:
        """Return the gang with this constraint added."""
        if self.level:
            return replace(gang, constraint=gangs.TopologyConstraint(self.level))
        return _within(self.nodes, gang) if self.nodes else gang


def restart_if_tied(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    """Evict the running pods whose affinity confines a new pod of their gang to a full domain, if all fit elsewhere.

    For example, the followers of an exclusively placed Job confine its replacement leader. The decision machine can't
    resolve this, because it treats the affinity as permanent.
    """
    machine, asked = ctx.machine, gang.workload.gang
    if asked is None or asked.waits_in_place or not gang.settled:
        return
    if not (machine.is_waiting_for_missing_pods(gang.key) or gang.key in machine.queue.waiting):
        return
    tying = _tying(ctx, gang, asked)
    if not tying or (asked.restart_is_futile and gang in tying) or retry_limits.against_restart(ctx, *tying):
        return
    yield WakeAt(gang, now + patience.RENEW_S)  # capacity may be freed elsewhere
    refusal = diagnoses.diagnose_why_gang_waits(machine, gang.key) if gang.key in machine.queue.waiting else None
    if refusal is not None and refusal.reason in (reasons.Reason.QUOTA, reasons.Reason.QUEUED):
        return
    stays = gang.stays(gang.uids)
    if repairs.fits_after_evicting_gangs(
        machine, inter_pod_affinity.without_affinity(asked), stays, [other.key for other in tying]
    ):
        for other in tying:
            yield actions.request_eviction(other, effects.Eviction.MEMBER_LOST)


def _tying(ctx: Context, gang: TrackedGang, asked: gangs.Gang) -> list[TrackedGang]:
    """Return the gangs of this workload to whose running pods the gang's new pods have required affinity.

    The result is empty unless all these stages can be restarted.
    """
    cache, members = ctx.cache, (member.pod for member in gang.workload.members)
    new = [
        pod
        for pod in members
        if pod.has_required_affinity and not (pod.place or pod.is_finished_or_abandoned or pod.evicted)
    ]
    if not new or any(inter_pod_affinity.has_targets(pod, cache) for pod in new):
        return []

    def ties(other: pods.Pod) -> bool:
        runs = other.node and not (other.is_finished_or_abandoned or other.deleting or other.evicted)
        return bool(runs) and any(inter_pod_affinity.beside(pod, other, cache) for pod in new)

    stages = ctx.registry.stages(identities.base(gang.workload.identity).key)
    tying = [stage for stage in stages if any(ties(member.pod) for member in stage.workload.members)]
    leads = any(role.followers and role.followers.level for role in asked.roles)
    along = all(stage is gang or (leads and gang.key in identities.parents(stage.workload.identity)) for stage in tying)
    return (
        tying if along and all(stage.plan is not None and stage.settled and not stage.bare for stage in tying) else []
    )


def prefer_capacity_for_peers(ctx: Context, workload: ObservedGang) -> ObservedGang:
    """Make the first of several standalone pods that must be co-located prefer the nodes where most of its peers fit."""
    gang, cache = workload.gang, ctx.cache
    if gang is None or workload.identity.kind != "Pod" or len(workload.members) != 1:
        return workload
    pod = workload.members[0].pod
    if cache.node_of(pod) or (tied := _by_affinity(ctx, pod) or _by_claim(ctx, pod)) is None:
        return workload
    tracked = ctx.registry.gangs.get(gang.name)
    succeeds = tracked is not None and tracked.plan is not None and pod.uid not in tracked.ranked
    if gang.name in ctx.machine.placed_gangs and not succeeds:
        return workload
    ties, peers = tied
    nodes = _with_most_capacity(ctx, gang, pod, list(itertools.islice(peers, MOST_PEERS - 1)), ties)
    if not nodes:
        return workload
    [role] = gang.roles
    own = role.request.nodes
    there = node_constraints.Requirement(node_constraints.NODE_NAME_FIELD, "In", nodes, field=True)
    preference = 1 + sum(weight for weight, _ in own.preferred), (there,)
    request = role.request.map_node_constraints(lambda each: replace(each, preferred=(*each.preferred, preference)))
    return replace(workload, gang=replace(gang, roles=(replace(role, request=request),)))


def confine_to_peer_volumes(ctx: Context, gang: TrackedGang, workload: ObservedGang, now: float) -> Verdict | None:
    """Confine the first of several standalone pods with mutual affinity to the domains of its peers' volumes.

    This lasts for `patience.NODE_S`, while an autoscaler may still add a node. The pod does not preempt meanwhile: a
    peer that can run preempts for itself, and a peer that can't is not worth a preemption.
    """
    cache = ctx.cache
    if workload.gang is None or workload.identity.kind != "Pod" or len(workload.members) != 1:
        return None
    pod = workload.members[0].pod
    if not pod.has_required_affinity or cache.node_of(pod) or inter_pod_affinity.has_targets(pod, cache):
        return None
    left_s = ctx.seconds_until(pod.created, patience.NODE_S)
    if left_s <= 0 or not inter_pod_affinity.beside(pod, pod, cache):
        return None
    peers = itertools.islice(_with_volumes(ctx, pod), MOST_PEERS)
    with cache.unchanged():
        reach = peer_volumes.reached(
            pod, (each for each in peers if not inter_pod_affinity.has_targets(each, cache)), cache
        )
    if reach is None:
        return None
    nodes, peer = reach
    why = (
        f"{VOLUME_OF}{peer}, which has to run beside it "
        f"(this holds until the pod is {patience.NODE_S / 60:g} minutes old)"
    )
    confined = replace(_within(nodes, workload.gang, why), preempts=False)
    return Verdict(replace(workload, gang=confined), now + min(left_s + patience.LOOK_S, patience.RENEW_S))


def is_beside_volumes(workload: ObservedGang) -> bool:
    """Return whether a pod was restricted to nodes near the volumes of the pods that must be co-located with it."""
    roles = workload.gang.roles if workload.gang else ()
    return any(each.source is causes.Source.PEER_VOLUMES for role in roles for each in role.request.nodes.selector)


def _with_volumes(ctx: Context, pod: pods.Pod) -> Iterator[pods.Pod]:
    """Yield the pods with volumes that have required affinity to `pod`, both pending pods and future StatefulSet pods."""
    cache = ctx.cache
    waiting = (
        other for other in cache.indexed.of(cache.indexed.waiting) if other.has_required_affinity and other.volumes
    )
    last = (gang.last_pod for gang in ctx.registry.gangs.values() if gang.lone)
    others = itertools.chain(
        (other for other in waiting if not other.deleting and set(other.gates) <= {names.GATE}),
        (
            other
            for other in last
            if other and other.has_required_affinity and other.volumes and _is_recreated(other, cache)
        ),
        _unmade(pod, cache) if pod.volumes else (),
    )
    return (other for other in others if other.key != pod.key and inter_pod_affinity.beside(other, pod, cache))


def _is_recreated(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a pod is gone or has lost its node, and its StatefulSet will recreate it."""
    there = cache.pod((pod.namespace, pod.name))
    wanted = any(pod.name == f"{pod.owner.name}-{number}" for number in _ordinals(pod, cache))
    return wanted and (there is None or there.is_finished_or_abandoned or cache.live.is_node_deleted(there.node))


def _ordinals(pod: pods.Pod, cache: caches.ClusterCache) -> Sequence[int]:
    """Return the desired ordinals of the pod's StatefulSet, or nothing if the pod has another kind of owner."""
    of_set = (pod.owner.api_version, pod.owner.kind) == ("apps/v1", "StatefulSet")
    return (cache.gangs.objects.ordinals(pod.namespace, pod.owner.name) or ()) if of_set else ()


def _by_affinity(ctx: Context, pod: pods.Pod) -> tuple[list[Tie], Iterable[pods.Pod]] | None:
    """Return the co-location constraints and peers of a self-affine pod, if no matching pod is placed yet."""
    cache, tree = ctx.cache, ctx.compiled.topology.tree
    if (
        not pod.has_required_affinity
        or not inter_pod_affinity.beside(pod, pod, cache)
        or inter_pod_affinity.has_targets(pod, cache)
    ):
        return None
    asked = (
        assigned_domains.level_of(term.topology, ctx.compiled.spellings) for term in pod.affinity if not term.apart
    )
    depths = {level: depth for level in asked if (depth := tree.level_index(level)) is not None}
    if not depths:
        return None
    waiting = (other for other in cache.indexed.of(cache.indexed.waiting) if other.has_required_affinity)
    peers = (other for other in waiting if other.uid != pod.uid and inter_pod_affinity.beside(other, pod, cache))
    # Only a StatefulSet states how many pods will follow. Otherwise the domain with the most capacity is the safest.
    coming = _unmade(pod, cache) if _ordinals(pod, cache) else itertools.repeat(pod)
    return [Tie(max(depths, key=depths.__getitem__))], itertools.chain(peers, coming)


def _by_claim(ctx: Context, pod: pods.Pod) -> tuple[list[Tie], Iterable[pods.Pod]] | None:
    """Return the candidate node sets and the peers of the first pod to use a shared claim that only some nodes can reach."""
    undecided = next(dynamic_resources.undecided(pod, ctx.cache), None)
    if undecided is None:
        return None
    reaches, others = undecided
    # These controllers create their first pod before the others, and every later pod uses the claim too.
    grows = pod.owner.api_version == "apps/v1" and pod.owner.kind in ("ReplicaSet", "StatefulSet")
    return [Tie(nodes=nodes) for nodes in reaches], itertools.chain(others, itertools.repeat(pod) if grows else ())


def _within(nodes: tuple[str, ...], gang: gangs.Gang, passing: str = "") -> gangs.Gang:
    """Return the gang with a node selector that restricts it to `nodes`."""
    source = causes.Source.PEER_VOLUMES if passing else causes.Source.NONE
    there = node_constraints.Requirement(
        node_constraints.NODE_NAME_FIELD, "In", nodes, field=True, passing=passing, source=source
    )
    return gangs.map_node_constraints(gang, lambda own: replace(own, selector=tuple(sorted({*own.selector, there}))))


def _unmade(pod: pods.Pod, cache: caches.ClusterCache) -> Iterator[pods.Pod]:
    """Yield predicted peers that the pod's StatefulSet has not created yet. By default it creates pods one by one."""
    for number in _ordinals(pod, cache)[:MOST_PEERS]:
        name = f"{pod.owner.name}-{number}"
        own = {"statefulset.kubernetes.io/pod-name": name, "apps.kubernetes.io/pod-index": str(number)}
        volumes = tuple(
            replace(volume, claim=f"{volume.claim.removesuffix(pod.name)}{name}")
            if volume.claim.endswith(f"-{pod.name}")
            else volume
            for volume in pod.volumes
        )
        other = replace(pod, name=name, uid="", labels={**pod.labels, **own}, volumes=volumes)
        if cache.pod((pod.namespace, name)) is None and inter_pod_affinity.beside(pod, other, cache):
            yield other


def _requests(
    ctx: Context, first: pods.Pod, own: requests.PodRequest, peers: Iterable[pods.Pod]
) -> Iterator[requests.PodRequest]:
    """Yield the request of each pod to co-locate, substituting `own` if it can't be read yet or has no devices."""

    def kind(pod: pods.Pod) -> Hashable:
        claims = tuple(ref.template or ref.claim for ref in pod.claims)
        return pod.namespace, pod.nodes, pod.volumes, claims, pod.extended, pod.cpu_milli, pod.memory_mib

    read = {kind(first): own}  # reading compares a pod with all others, so replicas are read once
    for pod in peers:
        if kind(pod) not in read:
            try:
                read[kind(pod)] = ctx.view.wanted(pod, ctx.compiled) if pod.has_devices else own
            except ValueError:
                read[kind(pod)] = own
        yield read[kind(pod)]


def _kept_for(ctx: Context, waiting: Iterable[pods.Pod]) -> list[snapshots.Grant]:
    """Return the nodes and devices reserved for the `waiting` standalone pods, such as those of the pods they replace."""
    own = {gang.key for pod in waiting if (gang := ctx.cache.gangs.gang_of((pod.namespace, pod.name))) is not None}
    reserved_grants = (
        ctx.machine.placed_gangs[key].placement.grants for key in sorted(own) if key in ctx.machine.placed_gangs
    )
    return [grants[0] for grants in reserved_grants if len(grants) == 1]


def _with_most_capacity(
    ctx: Context, gang: gangs.Gang, pod: pods.Pod, peers: list[pods.Pod], ties: Iterable[Tie]
) -> tuple[str, ...]:
    """Return the nodes on which `pod` can be co-located with the most peers, or nothing if no peer fits with it."""
    machine, fleet = ctx.machine, ctx.compiled.topology
    available = machine.capacity.free_capacity_for(gang, _kept_for(ctx, [pod, *peers]))

    [first] = gang.roles

    def beside(some: list[requests.PodRequest], tie: Tie) -> gangs.Gang:
        counts = enumerate(Counter([first.request, *some]).items())
        roles = tuple(replace(first, name=f"pod-{n}", request=request, count=count) for n, (request, count) in counts)
        return placing.build_restricted_request(
            machine, inter_pod_affinity.without_affinity(tie.applied(replace(gang, roles=roles)))
        )

    def fit(some: list[requests.PodRequest], tie: Tie) -> bool:
        return placing.has_capacity(machine, available, beside(some, tie))

    wanted = list(_requests(ctx, pod, first.request, peers))

    def with_most(tie: Tie, least: int) -> gangs.Gang | None:
        """Return a gang of the pod and as many peers as fit in the domain or nodes `tie`, or None below `least` pods."""
        possible = {request for request in set(wanted) if fit([request], tie)}
        able = [request for request in wanted if request in possible]
        if len(able) < least - 1 or not fit(able[: least - 1], tie):
            return None
        counts = range(1, len(able) + 1)
        return beside(able[: bisect.bisect(counts, False, least - 1, key=lambda n: not fit(able[:n], tie))], tie)

    if not wanted or not fit([], Tie()):
        return ()
    best, everyone = None, beside(wanted, Tie())
    by_node = [
        (
            role.count,
            node_capacity.pod_count_upper_bound_by_node(available, role.request, machine.scoring.compile_request),
        )
        for role in everyone.roles
    ]

    def at_most(tie: Tie) -> int:
        """Return a cheap upper bound on the pods that fit together in the domain or on the nodes that `tie` names.

        There may be hundreds of ties, and each full search reads all nodes.
        """
        rows = [fleet.row[node] for node in tie.nodes if node in fleet.row]
        return sum(min(count, int(fitting[rows].sum())) for count, fitting in by_node) if tie.nodes else everyone.size

    for most, tie in sorted(((at_most(tie), tie) for tie in ties), key=lambda pair: -pair[0]):
        least = best.size + 1 if best else 2
        if most < least:
            break
        best = with_most(tie, least) or best
    answer = pod_fitting.place_missing_pods(machine, available, best, {}) if best else None
    rows = answer.nodes[: best.roles[0].count] if best and isinstance(answer, placements.Placement) else ()
    return tuple(sorted({fleet.nodes[row].name for row in rows}))
