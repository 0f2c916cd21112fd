"""Groups a gang's pending pods without devices (companions) into roles, and reads the rules that tie them to its pods."""

import itertools
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from scheduler.core.model import gangs, requests
from scheduler.core.model.causes import Source
from scheduler.inputs.cluster import caches
from scheduler.inputs.node_rules import (
    assigned_domains,
    framework,
    inter_pod_affinity,
    member_affinity,
    pod_topology_spread,
    shared_volumes,
)
from scheduler.inputs.objects import pod_spreading, pods
from scheduler.inputs.workloads import observed_gangs

type ByRole = Mapping[str, Sequence[pods.Pod]]


def add(
    seen: observed_gangs.ObservedGang,
    pending: Sequence[pods.Pod],
    request_of: Callable[[pods.Pod], requests.PodRequest],
    context: framework.Context,
) -> observed_gangs.ObservedGang:
    """Return the gang with the `pending` pods as its companions. Errors of `request_of` pass through."""
    gang, cache = seen.gang, context.cache
    assert gang is not None
    terms = {term for pod in (*pending, *(member.pod for member in seen.members)) for term in _terms(pod)}
    alike: dict[tuple[requests.PodRequest, Hashable], list[pods.Pod]] = {}
    for pod in pending:
        matched = frozenset(term for term in terms if inter_pod_affinity.selected(term, pod, cache))
        kind = _terms(pod), pod.shared_rules, matched, pod.mounts
        alike.setdefault((replace(request_of(pod), caps=()), kind), []).append(pod)
    roles = tuple(gangs.Role(f"companion {n}", len(some), key[0]) for n, (key, some) in enumerate(alike.items()))
    own = {role.name: some for role, some in zip(roles, alike.values(), strict=True)}
    by_role = member_affinity.pods_by_role(seen) | own
    # Pods that already run decide where these roles go, and their requests say so.
    every = (*gang.roles, *roles)
    drawn = {role.name for role in every for each in role.request.nodes.selector if each.source is Source.POD_AFFINITY}
    found = (*_affinities(by_role, drawn, cache), *_spreads(by_role, context), *_volumes(by_role, cache))
    ties = tuple(dict.fromkeys(tie for tie in found if not own.keys().isdisjoint((tie.role, *tie.others))))
    for tie in (tie for tie in ties if tie.role not in own and tie.role in tie.others and tie.spread):
        gang = _without_spread(gang, tie, by_role[tie.role][0], context)
    members = tuple(observed_gangs.Member(-1, role, *each) for role, some in own.items() for each in enumerate(some))
    return replace(seen, gang=replace(gang, companions=gangs.Companions(roles, ties)), companions=members)


def _terms(pod: pods.Pod) -> tuple[pod_spreading.AffinityTerm, ...]:
    return *pod.affinity, *pod.spread, *(term for _, term in pod.spreads_of_others)


def _distinct(by_role: ByRole) -> Iterator[tuple[str, pods.Pod]]:
    """Yield one pod for each set of rules within each role."""
    for role, some in by_role.items():
        yield from ((role, pod) for pod in {_terms(pod): pod for pod in some}.values())


def _matching(
    by_role: ByRole, terms: Sequence[pod_spreading.AffinityTerm], cache: caches.ClusterCache
) -> tuple[str, ...]:
    """Return the roles with a pod that matches all `terms`."""
    return tuple(
        role
        for role, some in by_role.items()
        if any(all(inter_pod_affinity.selected(term, pod, cache) for term in terms) for pod in some)
    )


def _affinities(by_role: ByRole, drawn: set[str], cache: caches.ClusterCache) -> Iterator[gangs.Tie]:
    for role, pod in _distinct(by_role):
        near = [term for term in pod.affinity if not term.apart and role not in drawn]
        if near and (others := _matching(by_role, near, cache)):
            yield from (gangs.Tie("near", role, term.topology, others) for term in near)
        for term in (term for term in pod.affinity if term.apart):
            for other in _matching(by_role, (term,), cache):
                if other != role or len(by_role[role]) > 1:
                    yield gangs.Tie("apart", role, term.topology, (other,))
                    yield gangs.Tie("apart", other, term.topology, (role,))


def _spreads(by_role: ByRole, context: framework.Context) -> Iterator[gangs.Tie]:
    cache, uids = context.cache, {pod.uid for pod in itertools.chain(*by_role.values())}
    for role, pod in _distinct(by_role):
        terms = {(term.topology, pod_spreading.group(term.pods)): term for term in pod.spread}
        hard = (rule for rule in pod.loose_rules or pod.shared_rules if rule.skew and not rule.soft)
        for rule, term in (*((rule, terms[rule.level, rule.group]) for rule in hard), *pod.spreads_of_others):
            if others := _matching(by_role, (term,), cache):
                cache.follow_terms(pod)
                counted = pod_topology_spread.with_counts(rule, term, pod, context, uids)
                yield gangs.Tie("even", role, rule.level, others, counted)


def _volumes(by_role: ByRole, cache: caches.ClusterCache) -> Iterable[gangs.Tie]:
    """Yield an affinity among the users of each new volume, because the first of them decides where it is."""
    users: dict[tuple[str, str], list[str]] = {}
    for role, some in by_role.items():
        for claim in ((pod.namespace, volume.claim) for pod in some for volume in pod.volumes):
            users.setdefault(claim, []).append(role)
    for claim, roles in users.items():
        others = tuple(dict.fromkeys(roles))
        for label in shared_volumes.topology_keys(*claim, cache) if len(roles) > 1 else ():
            yield from (gangs.Tie("near", role, label, others) for role in others)


def _without_spread(gang: gangs.Gang, tie: gangs.Tie, pod: pods.Pod, context: framework.Context) -> gangs.Gang:
    """Remove the form of a spread constraint that does not count the companions, and so would refuse valid nodes."""
    if sum(term.topology == tie.label for term in pod.spread) > 1 or tie.label in dict(pod.caps):
        return gang  # another rule has the same key, and must stay
    level = assigned_domains.level_of(tie.label, context.compiled.spellings)
    roles = (
        framework.map_caps(role, lambda asked: (cap for cap in asked.caps if cap[0] != level))
        if role.name == tie.role
        else role
        for role in gang.roles
    )
    balances = (rule for rule in gang.balances if rule.soft or not rule.skew or rule.level != level)
    rules = (
        rule
        for rule in gang.label_rules
        if (rule.kind, rule.label) != ("even", tie.label) or tie.role not in rule.roles
    )
    return replace(gang, roles=tuple(roles), balances=tuple(balances), label_rules=tuple(rules))
