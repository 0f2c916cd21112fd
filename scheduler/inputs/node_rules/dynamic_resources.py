"""Node constraints for pods that share a ResourceClaim, of another driver or of Muster.

kube-scheduler allocates another driver's claim for the first pod that it binds, from any devices that this pod's node
can access. It binds the claim's other pods only to nodes that can access the same devices. It binds no pod whose claim
has a full ``status.reservedFor``.
"""

import functools
import itertools
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping
from dataclasses import replace

from scheduler.core.model import causes, gangs, node_constraints, requests
from scheduler.inputs.claims import (
    claim_drivers,
    device_catalog,
    joined_claims,
    needs,
    nics_per_gpu,
    pod_requests,
    selector_costs,
)
from scheduler.inputs.cluster import caches, fleet, ownership, shared_claims, subscriptions
from scheduler.inputs.node_rules import framework
from scheduler.inputs.objects import claims, pods, volumes
from scheduler.inputs.workloads import gang_specs, observed_gangs, roles, well_known

MAX_CONSUMERS = 256
"""The API server's limit on the entries in a claim's ``status.reservedFor``."""

_NODE_LABELS = subscriptions.Topic(("nodes",), only_unbound=True)


class DynamicResources(framework.NodeRule):
    """Restricts pods to the nodes that can access the devices of their shared claims."""

    def pre_enqueue(self, pod: pods.Pod, cache: caches.ClusterCache) -> None:
        """Raise `NotYet` if a claim cannot be reserved for the pod now, or must first be allocated for another gang."""
        if claim := shared_claims.being_deleted(pod, cache):
            raise gang_specs.NotYet(f"ResourceClaim {claim}, which is being deleted, to be recreated")
        if claim := shared_claims.given_up(pod, cache):
            raise gang_specs.NotYet(f"ResourceClaim {claim}, {shared_claims.GIVEN_UP}")
        if reservation := full(pod, cache):
            raise gang_specs.NotYet(reservation)
        if (first := shared_claims.pending_holder(pod, cache)) is not None:
            raise gang_specs.NotYet(f"pod {first.key}, whose devices it shares")

    def applies_to(self, pod: pods.Pod, cache: caches.ClusterCache) -> bool:
        return bool(pod.claims)

    def amend(
        self, pod: pods.Pod, nodes: node_constraints.NodeConstraints, cache: caches.ClusterCache
    ) -> node_constraints.NodeConstraints:
        """Restrict `nodes` to those that can access the devices that the pod's shared claims have or are about to get."""
        several = [_nodes(claim) for claim in _allocated(pod, cache)]
        own = cache.plans.holders.get(pod.uid)  # Claims allocated by the pod's own plan add no constraint.
        lent = shared_claims.borrowed(pod, cache).values()
        several += [
            _nodes(claim) for claim in lent if claim.node and not (own and own == cache.plans.holders.get(claim.uid))
        ]
        for claim in _unallocated(pod, cache):
            first = next((other for other in _others(claim, pod, cache) if _is_placed(other, cache)), None)
            reach = _reach(claim, cache) if first is not None else {}
            if first is not None and len(set(reach.values())) > 1 and (there := reach.get(cache.node_of(first))):
                near = tuple(sorted(node for node, devices in reach.items() if devices == there))
                why = f"pod {first.name} gets devices for claim {claim.name} that can't be used there"
                several.append(
                    ((node_constraints.build_allowed_nodes_requirement(near, why, causes.Source.ALLOCATED_CLAIMS),),)
                )
        return volumes.joined(nodes, several) if several else nodes

    def constrain(self, seen: observed_gangs.ObservedGang, context: framework.Context) -> observed_gangs.ObservedGang:
        """Require the gang's pods that share an unallocated claim to run where they can all access the same devices."""
        cache, compiled = context.cache, context.compiled
        gang, users = seen.gang, dict[str, list[observed_gangs.Member]]()
        for member in seen.members if gang else ():
            for claim in _unallocated(member.pod, cache):
                users.setdefault(claim.name, []).append(member)
        for name, members in sorted(users.items()):
            shared = cache.claim(seen.identity.namespace, name) if len(members) > 1 else None
            if gang is not None and shared is not None:
                using = {member.role for member in members}
                gpus = sum(role.count * role.request.gpus for role in gang.roles if role.name in using)
                reach = _reach(shared, cache)
                if level := _level(reach, gpus, compiled):
                    gang = framework.in_one_domain(gang, using, level, compiled.topology.tree)
                elif label := _label(reach, compiled):
                    gang = framework.on_one_value(gang, using, label)
        return _on_one_node(replace(seen, gang=gang), cache, compiled)


def request_of(
    pod: pods.Pod, filtered: Callable[[pods.Pod], pods.Pod], cache: caches.ClusterCache
) -> requests.PodRequest:
    """Build a pod's request, including the resources of the pods that follow it to share its devices.

    Claims that are counted for another pod are omitted. `filtered` applies the node rules to each pod.
    """
    specs = specs_charged_to(pod, cache)
    if len(pod.claims) > 1 or any(map(nics_per_gpu.is_requested, specs.values())):
        # A claim may be for another driver's devices, which are not published yet, or depend on the types of node.
        cache.subscribe(pod, subscriptions.DEVICES)
    whole = shared_claims.together(filtered(pod), map(filtered, shared_claims.followers(pod, cache)))
    request = pod_requests.of(whole, specs, cache.device_classes(), cache.live)
    options = request, *request.alternatives
    selects = any(option.device_rules or any(part.closed for part in option.gpu_parts) for option in options)
    if selects or (request.nodes.closed, request.nodes.selector) != (whole.nodes.closed, whole.nodes.selector):
        cache.subscribe(pod, subscriptions.DEVICES)
    if (narrowed := cache.live.catalog().narrowed_by_labels) and whole.nodes in narrowed:
        cache.subscribe(pod, _NODE_LABELS)
    return request


def specs_charged_to(pod: pods.Pod, cache: caches.ClusterCache) -> dict[str, claims.Spec]:
    """Return the specs of a pod's claims, without those that are counted for another pod. Raises `RequestError`."""
    specs = pod_requests.asked(pod, cache.store["claims"], cache.store["templates"])
    for name in (*counted_with_others(pod, cache), *shared_claims.borrowed(pod, cache)) if len(specs) > 1 else ():
        specs.pop(name, None)
    return specs


def claims_planned_for(pod: pods.Pod, cache: caches.ClusterCache) -> Collection[str]:
    """Return the names of the claims that a plan for the pod allocates, or none if its claims cannot be planned."""
    try:
        specs = specs_charged_to(pod, cache)
        selector_costs.check(specs, cache.device_classes(), cache.live.catalog())
        return joined_claims.split(specs, cache.device_classes(), cache.live.catalog())[0].keys()
    except needs.RequestError:
        return ()


def counted_with_others(pod: pods.Pod, cache: caches.ClusterCache) -> set[str]:
    """Return the pod's claims to omit from its request, because they are already allocated or counted for another pod."""
    placed, gang = bool(pod.place), cache.gang_of(pod)

    def is_before(other: pods.Pod) -> bool:
        same_gang = gang is not None and cache.gang_of(other) == gang
        return (len(other.name), other.name) < (len(pod.name), pod.name) if same_gang else _is_placed(other, cache)

    names = {
        claim.name
        for claim in _allocated(pod, cache)
        if not placed or (claim.reserved and claim.reserved[0] != pod.uid and claim.reserved[0] in cache.by_uid)
    }
    for claim in _unallocated(pod, cache):
        if any(map(is_before, _others(claim, pod, cache))) and not any(each.remote for each in _groups(claim, cache)):
            names.add(claim.name)
    return names


def full(pod: pods.Pod, cache: caches.ClusterCache) -> str:
    """Return a waiting message if a shared claim's `reservedFor` has no slot left for the pod, otherwise "".

    The earlier pods of its gang take their slots first.
    """
    gang = cache.gang_of(pod)
    for claim in _reserving(pod, cache) if gang is not None and not pod.node else ():
        asked = ("consumers", claim.uid, gang)
        late, others, own = cache.once(asked, functools.partial(_late, claim, gang, cache))
        if pod.uid in late:
            return _no_capacity(claim, others, own)
    return ""


type Coming = Iterable[tuple[pods.Pod, int]]
"""Pods that may not exist yet, as pairs of a template and a pod count."""


def full_for(gang: str, coming: Coming, promised: Iterable[tuple[str, Coming]], cache: caches.ClusterCache) -> str:
    """Return a waiting message if a gang's future pods would overflow a shared claim's `reservedFor`, otherwise "".

    `promised` lists the keys and future pods of other gangs, which take their slots first.
    """
    wanted = _consumers(coming, cache)
    others = [(key, _consumers(theirs, cache)) for key, theirs in promised] if wanted else []
    for name, own in wanted.items():
        claim: claims.Claim = cache.store["claims"][name]
        taken = _taken(claim, _living_users(claim, cache), cache)
        taken -= {pod.uid for pod in cache.gangs.members(gang)}
        count = len(taken)
        for key, theirs in others:
            count += max(0, theirs[name] - sum(pod.uid in taken for pod in cache.gangs.members(key)))
        if count + own > MAX_CONSUMERS:
            return _no_capacity(claim, count, own)
    return ""


def _consumers(coming: Coming, cache: caches.ClusterCache) -> Counter[tuple[str, str]]:
    counts: Counter[tuple[str, str]] = Counter()
    for pod, count in coming:
        counts.update({(claim.namespace, claim.name): count for claim in _reserving(pod, cache)})
    return counts


def _no_capacity(claim: claims.Claim, others: int, own: int) -> str:
    return (
        f"a free slot in ResourceClaim {claim.key}: Kubernetes reserves a claim for at most {MAX_CONSUMERS} pods, and "
        f"this one is for {others} already and for {own} more of the gang; use a ResourceClaimTemplate, several "
        "claims, or a PodGroup that lists the claim"
    )


def _living_users(claim: claims.Claim, cache: caches.ClusterCache) -> list[pods.Pod]:
    living = (pod for pod in map(cache.pod, cache.gangs.users(claim)) if pod is not None and shared_claims.stays(pod))
    return [pod for pod in living if any(each.uid == claim.uid for each in _reserving(pod, cache))]


def _taken(claim: claims.Claim, users: Iterable[pods.Pod], cache: caches.ClusterCache) -> set[str]:
    """Return the UIDs of a claim's current consumers, plus those of its pods that are already planned."""
    return {*claim.reserved, *(pod.uid for pod in users if pod.node or pod.ungated or pod.uid in cache.plans.planned)}


def _late(
    claim: claims.Claim, gang: observed_gangs.Identity | None, cache: caches.ClusterCache
) -> tuple[frozenset[str], int, int]:
    """Return the UIDs of the gang's pods that overflow a claim's `reservedFor`, its used slots, and the gang's demand.

    Both counts are 0 if the claim has too few pods to overflow.
    """
    keys = cache.gangs.users(claim)
    if len(keys) + len(claim.reserved) <= MAX_CONSUMERS:
        return frozenset(), 0, 0
    users = _living_users(claim, cache)
    taken = _taken(claim, users, cache)
    own = [pod for pod in users if pod.uid not in taken and cache.gang_of(pod) == gang]
    own.sort(key=lambda pod: (len(pod.name), pod.name))
    return frozenset(pod.uid for pod in own[max(0, MAX_CONSUMERS - len(taken)) :]), len(taken), len(own)


def _reserving(pod: pods.Pod, cache: caches.ClusterCache) -> Iterator[claims.Claim]:
    """Yield the pod's named claims in which it takes a `reservedFor` slot.

    A claim that its PodGroup lists is skipped, because it is reserved for the group instead.
    """
    named = [ref for ref in pod.claims if not ref.template]
    group = cache.gangs.objects.get(well_known.POD_GROUP, pod.namespace, pod.group) if named and pod.group else None
    listed = ((group or {}).get("spec") or {}).get("resourceClaims") or ()
    of_group = {(entry.get("name"), entry.get("resourceClaimName")) for entry in listed}
    own = (cache.claim(pod.namespace, ref.claim) for ref in named if (ref.name, ref.claim) not in of_group)
    yield from filter(None, own)


def undecided(pod: pods.Pod, cache: caches.ClusterCache) -> Iterator[tuple[list[tuple[str, ...]], list[pods.Pod]]]:
    """Yield the possible node sets and the other pods of each shared claim whose location this pod would decide.

    Such a claim is unallocated, has no placed pod, and matches devices that different sets of nodes can access.
    """
    for claim in _unallocated(pod, cache):
        others = list(_others(claim, pod, cache))
        reaches = sorted({each.nodes for each in _groups(claim, cache) if each.remote and each.nodes})
        if len(reaches) > 1 and not any(_is_placed(other, cache) for other in others):
            yield reaches, others


def _on_one_node(
    seen: observed_gangs.ObservedGang, cache: caches.ClusterCache, compiled: fleet.Compiled
) -> observed_gangs.ObservedGang:
    """Require the gang's members that share one of Muster's claims to run on one node, splitting roles as needed."""
    ranked = {member.pod.uid for member in seen.members}
    circles = shared_claims.circles((member.pod for member in seen.members), cache) if len(ranked) > 1 else []
    circles = [circle for circle in circles if len(circle & ranked) > 1]
    if seen.gang is None or not circles:
        return seen
    number = {uid: turn for turn, circle in enumerate(circles) for uid in circle}
    parts = [part for role in seen.gang.roles for part in _parts(role, seen.members, number)]
    gang = replace(seen.gang, roles=tuple(role for role, _ in parts))
    members = tuple(sorted((member for _, own in parts for member in own), key=lambda member: member.rank))
    for circle in circles:
        using = {member.role for member in members if member.pod.uid in circle}
        gang = framework.in_one_domain(gang, using, compiled.topology.tree.levels[-1], compiled.topology.tree)
    return replace(seen, gang=gang, members=members)


def _parts(
    role: gangs.Role, members: Iterable[observed_gangs.Member], circle: Mapping[str, int]
) -> Iterator[tuple[gangs.Role, list[observed_gangs.Member]]]:
    """Split a role into runs of consecutive pods that share claims, and yield each new role with its members.

    A role that has topology constraints or missing pods is not split.
    """
    own = sorted((member for member in members if member.role == role.name), key=lambda member: member.rank)
    if len(own) < role.count or role != gangs.Role(role.name, role.count, role.request):
        yield role, own
        return
    for _, grouped in itertools.groupby(own, key=lambda member: circle.get(member.pod.uid)):
        run = list(grouped)
        name = f"{role.name}{roles.PARTED}{run[0].index}" if run[0].index else role.name
        renamed = [replace(member, role=name, index=index) for index, member in enumerate(run)]
        yield replace(role, name=name, count=len(run)), renamed


def _level(reach: Mapping[str, Hashable], gpus: int, compiled: fleet.Compiled) -> str:
    """Return the coarsest level at which all nodes of a domain can access the same devices, or "" if none is needed.

    Devices may span several domains, through a label that is not a level. In that case the result is also "" if no
    domain has `gpus` GPUs.
    """
    topology, tree = compiled.topology, compiled.topology.tree
    rows = {topology.row[node]: devices for node, devices in reach.items() if node in topology.row}
    kinds = len(set(rows.values()))
    for level, above in zip(tree.levels, tree.ancestor, strict=False) if kinds > 1 else ():
        pairs = {(int(above[row]), devices) for row, devices in rows.items()}
        sizes = Counter[int]()
        for row in rows:
            sizes[int(above[row])] += int(topology.gpus[row])
        if len(pairs) == len(sizes) and -1 not in sizes:
            return level if len(sizes) == kinds or gpus <= max(sizes.values()) else ""
    return ""


def _label(reach: Mapping[str, Hashable], compiled: fleet.Compiled) -> str:
    """Return a node label whose values correspond one-to-one to the sets of accessible devices in `reach`.

    Return "" if there is no such label, or if all nodes access the same devices.
    """
    nodes = [(dict(node.labels), reach[node.name]) for node in compiled.topology.nodes if node.name in reach]
    kinds = len({devices for _, devices in nodes})
    for key in nodes[0][0] if kinds > 1 else ():
        pairs = {(labels.get(key), devices) for labels, devices in nodes}
        if len(pairs) == len(dict(pairs)) == kinds and None not in dict(pairs):
            return key
    return ""


def _reach(claim: claims.Claim, cache: caches.ClusterCache) -> dict[str, Hashable]:
    """Map each node to a key for the devices that the claim could get there. Nodes with equal keys can share the claim."""
    reach: dict[str, frozenset[Hashable]] = {}
    numbers: dict[tuple[str, ...], int] = {}
    for group in _groups(claim, cache):
        name = numbers.setdefault(group.nodes, len(numbers))
        for node in group.nodes:
            reach[node] = reach.get(node, frozenset()) | {name if group.remote else node}
    return dict(reach)


def _groups(claim: claims.Claim, cache: caches.ClusterCache) -> Iterator[device_catalog.ForeignDevices]:
    """Yield the groups of other drivers' devices that match any request of the claim."""
    classes = cache.device_classes()
    for option in selector_costs.affordable(claim.spec, classes, cache.live.catalog()):
        yield from claim_drivers.supply(claim_drivers.kind_of(option), classes, cache.live.catalog()).groups


def _unallocated(pod: pods.Pod, cache: caches.ClusterCache) -> Iterator[claims.Claim]:
    """Yield the pod's unallocated claims for other drivers that it may share with other pods."""
    for claim in (cache.claim(pod.namespace, ref.claim) for ref in pod.claims if pod.group or not ref.template):
        if claim and claim.rows is None and ownership.requests_muster_devices(claim.spec, cache) is False:
            yield claim


def _others(claim: claims.Claim, pod: pods.Pod, cache: caches.ClusterCache) -> Iterator[pods.Pod]:
    users = map(cache.pod, cache.gangs.users(claim))
    return (
        other for other in users if other is not None and other.uid != pod.uid and not other.is_finished_or_abandoned
    )


def _is_placed(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    return bool(pod.place) or pod.uid in cache.plans.planned


def _allocated(pod: pods.Pod, cache: caches.ClusterCache) -> Iterator[claims.Claim]:
    """Yield the pod's allocated claims for other drivers, except those that its own plan is allocating."""
    for claim in (cache.claim(pod.namespace, ref.claim) for ref in pod.claims):
        is_theirs = claim and claim.rows is not None and not any(cache.options.plans(row) for row in claim.rows)
        if claim and is_theirs and cache.plans.receivers.get(claim.uid) != pod.uid:
            yield claim


def _nodes(claim: claims.Claim) -> volumes.Terms:
    # This lasts until the claim's last pod has terminated.
    why = f"the devices of claim {claim.name} can't be used there"
    if claim.node:
        return (
            (node_constraints.build_allowed_nodes_requirement((claim.node,), why, causes.Source.ALLOCATED_CLAIMS),),
        )
    return tuple(
        tuple(replace(each, passing=why, source=causes.Source.ALLOCATED_CLAIMS) for each in term)
        for term in claim.reach
    )
