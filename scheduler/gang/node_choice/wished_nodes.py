"""What a gang wishes of its nodes, where there is a choice: which nodes its pods had better leave to others.

kube-scheduler would score nodes by these wishes. It has no choice any more when a plan has pinned the pods.
"""

import itertools
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache

import numpy as np
from numpy.typing import NDArray

from scheduler.gang import holdings
from scheduler.gang.node_choice import closed_domains, even_domains, separate_roles
from scheduler.model import gangs, node_admission, requests
from scheduler.placement import placements, searches
from scheduler.snapshot import admissions, snapshots, topologies

MOST_GRADES = 3
"""Sums of weights by which nodes are told apart up to edition 13: the highest ones."""

MOST_EXCESSES = 8
"""Sums of weights, or numbers of pods too many, that tell nodes apart; each costs a search where better nodes are full."""

Names = frozenset[str]


def kept_off(
    gang: gangs.Gang, wishing: gangs.Gang, held: Iterable[holdings.Holding], fleet: topologies.Topology, edition: int
) -> Iterator[gangs.Gang]:
    """Yield a gang with the nodes closed that its pods had better keep off, the most demanding first.

    Parameters
    ----------
    wishing : Gang
        Whose wishes count, role by role.
    edition : int
        Up to 3, the wishes of the first role count for all. Up to 11, a wish for a balance counts only where it is met.
        Up to 13, nodes below the highest sums of weights are all alike.
    """
    if edition < 4:
        yield from (gangs.closed_to(gang, names) for names in disliked(wishing, held, fleet))
        return
    for names in _by_role(wishing, wishing.roles, held, fleet, edition):
        closed = gang
        for role, its_names in names.items():
            closed = gangs.closed_to(closed, its_names, role)
        yield closed


def parted(
    search: searches.Search, gang: gangs.Gang, answer: placements.Placement, held: Iterable[holdings.Holding]
) -> tuple[gangs.Gang, placements.Placement]:
    """Return a placement of as many pods that comes nearest to the gang's wishes to spread or to keep apart.

    Each wish in turn, the coarsest first, becomes a rule with the least slack at which the pods have room. The gang is
    returned with these rules.
    """
    fleet, tree = search.snapshot.topology, search.tree
    whole = (gang, *gang.roles) if len(gang.roles) == 1 else (gang,)
    required = max(tree.level_index(each.constraint.required) or 0 for each in whole)
    wishes = [rule for rule in gang.balances if rule.soft and rule.level in tree.levels[required + 1 :]]
    if not wishes or len(answer.grants) < 2:
        return gang, answer
    others = list(held)
    for wish in sorted(wishes, key=lambda rule: tree.levels.index(rule.level)):
        there = closed_domains.pods_by_domain(gang, wish, others, fleet)
        slack, low, high, best = 0, 0, len(answer.grants) + max(there.values(), default=0), gang
        while low < high:
            # Even shares are counted out in one domain of the required level: a large fleet has hundreds.
            inside = search.inside(int(tree.ancestor[required][answer.grants[0].node]))
            if kept := _kept(inside, gang, wish, slack, answer, others):
                (best, answer), high = kept, slack
            else:
                low = slack + 1
            slack = (low + high) // 2
        gang = best
    return gang, answer


def _kept(
    search: searches.Search,
    gang: gangs.Gang,
    wish: gangs.Balance,
    slack: int,
    answer: placements.Placement,
    held: list[holdings.Holding],
) -> tuple[gangs.Gang, placements.Placement] | None:
    """Return a gang that is bound by a wish with its place, None without room. With a cap the engine keeps its pods near."""
    bound = _bound_by(gang, wish, slack)
    if even_domains.broken(search.snapshot.topology, bound, answer, held) is None:
        return bound, answer
    for asked in (_capped(bound, wish.level, (wish.most or wish.skew) + slack), bound):
        trial = separate_roles.place(search, asked, held)
        if isinstance(trial, placements.Placement) and len(trial.grants) == len(answer.grants):
            return asked, trial
    return None


def _capped(gang: gangs.Gang, level: str, most: int) -> gangs.Gang:
    """Return a gang with a limit for the pods of each role in a domain, unless the role has its own."""

    def capped(role: gangs.Role) -> gangs.Role:
        caps = {level: most} | dict(role.request.caps)
        return replace(role, request=replace(role.request, caps=tuple(sorted(caps.items()))))

    return replace(gang, roles=tuple(map(capped, gang.roles)))


def _bound_by(gang: gangs.Gang, wish: gangs.Balance, slack: int) -> gangs.Gang:
    """Return a gang for which a wish is a rule that allows a domain some more pods."""
    rule = replace(wish, soft=False, most=wish.most and wish.most + slack, skew=wish.skew and wish.skew + slack)
    return replace(gang, balances=tuple(sorted({*gang.balances, rule} - {wish})))


def beside_own(gang: gangs.Gang, kept: Mapping[int, snapshots.Grant], fleet: topologies.Topology) -> gangs.Gang:
    """Return the missing pods of a gang as a gang whose balances count the pods that stay."""
    if not kept:
        return gang
    lacking = Counter(role.name for rank, role, _ in gang.ranks() if rank not in kept)

    def counting(rule: gangs.Balance) -> gangs.Balance:
        level = fleet.tree.level_index(rule.level)
        above = [int(fleet.tree.ancestor[level][grant.node]) for grant in kept.values()] if level is not None else []
        own = Counter(fleet.tree.names[vertex] for vertex in above if vertex >= 0)
        return replace(rule, there=tuple(sorted((own + Counter(dict(rule.there))).items())))

    roles = (gangs.Role(role.name, lacking[role.name], role.request) for role in gang.roles if role.name in lacking)
    return gangs.Gang(gang.name, tuple(roles), balances=tuple(counting(rule) for rule in gang.balances if rule.soft))


def disliked(gang: gangs.Gang, held: Iterable[holdings.Holding], fleet: topologies.Topology) -> Iterator[Names]:
    """Yield sets of domains that the first role of a gang had better keep off, the most demanding first."""
    for names in _by_role(gang, gang.roles[:1], held, fleet):
        yield names[gang.roles[0].name]


def _by_role(
    gang: gangs.Gang,
    roles: Sequence[gangs.Role],
    held: Iterable[holdings.Holding],
    fleet: topologies.Topology,
    edition: int = 1,
) -> Iterator[Mapping[str, Names]]:
    """Yield for each of some roles the domains that its pods had better keep off, the most demanding first."""
    avoided = {role.name: _avoided(fleet, role.request.nodes.tolerations) for role in roles}
    wishes = {role.name: list(_worse(fleet, role.request, edition)) for role in roles}
    if not (gang.balances or any(avoided.values()) or any(wishes.values())):
        return
    excess = list(closed_domains.excess(gang, held, fleet, soft=True))
    crowded = frozenset(fleet.tree.names[vertex] for vertex, _ in excess)
    steps = range(max(1, *map(len, wishes.values())))
    graded = [{name: avoided[name] | _step(worse, step) for name, worse in wishes.items()} for step in steps]
    sets = [{name: names | crowded for name, names in each.items()} for each in graded]
    less = list(graded)
    if sum(map(bool, wishes.values())) > 1:  # one role may have its wish where another can't
        less += [avoided | {name: avoided[name] | worse[0]} for name, worse in wishes.items() if worse]
    eased = (
        {name: names | fuller for name, names in each.items()}
        for each in (*less, avoided)
        for fuller in (*_fuller(fleet, excess if edition > 11 else ()), frozenset())
    )
    said: list[Mapping[str, Names]] = []
    for each in itertools.chain(sets, eased):
        if each not in said and any(each.values()):
            said.append(each)
            yield each


def _fuller(fleet: topologies.Topology, excess: Sequence[tuple[int, int]]) -> Iterator[Names]:
    """Yield the nodes on which a pod breaks balances by more than the least number of pods, then by more than the next."""
    if not excess:
        return
    pods = np.zeros(len(fleet.nodes), dtype=np.int64)
    for vertex, above in excess:
        pods[fleet.tree.first_node[vertex] : fleet.tree.last_node[vertex]] += above
    for most in _some(np.unique(pods[pods > 0])[:-1]):
        yield _names(fleet, pods > most)


def _some(steps: NDArray[np.int64]) -> NDArray[np.int64]:
    """Return few enough of some steps: the first ones, then ever fewer, and the last."""
    if len(steps) <= MOST_EXCESSES:
        return steps
    return steps[np.geomspace(1, len(steps), MOST_EXCESSES).round().astype(np.int64) - 1]


def _step(worse: list[Names], step: int) -> Names:
    return worse[min(step, len(worse) - 1)] if worse else frozenset()


def _worse(fleet: topologies.Topology, pod: requests.PodRequest, edition: int) -> Iterator[Names]:
    """Yield the nodes with less than the highest sum of weights, then those with less than the next."""
    if not pod.nodes.preferred:
        return
    grades = np.zeros(len(fleet.nodes), dtype=np.int64)
    for weight, term in pod.nodes.preferred:
        fulfilled = node_admission.Admission(terms=(term,), tolerations=node_admission.ANYTHING)
        grades += weight * admissions.admitted(fleet, fulfilled).selected
    able = admissions.admitted(fleet, pod.nodes).both
    best = np.unique(grades[able])[:0:-1]
    for grade in _some(best) if edition > 13 else best[:MOST_GRADES]:
        yield _names(fleet, grades < grade)


@lru_cache(maxsize=16)
def _avoided(fleet: topologies.Topology, tolerations: tuple[node_admission.Toleration, ...]) -> Names:
    """Return the nodes with a taint that asks pods with some tolerations to go elsewhere."""
    column = admissions.labelled(fleet, node_admission.AVOIDED)
    asks = [value is not None and node_admission.avoided_by(value, tolerations) for value in column.values]
    return _names(fleet, np.array(asks, dtype=np.bool_)[column.code])


def _names(fleet: topologies.Topology, nodes: admissions.Mask) -> Names:
    return frozenset(fleet.nodes[row].name for row in np.flatnonzero(nodes))
