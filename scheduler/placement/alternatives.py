"""Requests that name alternatives: the ways in which a gang may be asked for, the most preferred first."""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass, replace

from scheduler.model import gangs, requests

TRIES = 32
"""Ways that are tried, of those in which all pods of a role are alike and of the others."""


@dataclass(frozen=True, slots=True)
class Alternative:
    """A gang without alternatives, and which of its requests each pod has in it.

    Attributes
    ----------
    choices : tuple of int
        By rank: 0 for the pod's request itself, 1 for the first alternative.
    """

    gang: gangs.Gang
    choices: tuple[int, ...]


def exist(gang: gangs.Gang) -> bool:
    """Return whether any pod of a gang has alternatives."""
    return any(role.request.alternatives for role in gang.roles)


def ways(gang: gangs.Gang) -> Iterator[Alternative]:
    """Yield the ways to ask for a gang.

    Notes
    -----
    First those in which all pods of a role are alike; of several roles the last one gives way first. Then, for a gang of
    one role whose pods need not be together, those in which the first ranks have the better request.
    """
    yield from itertools.islice(alike(gang), TRIES)
    if len(gang.roles) == 1:
        yield from itertools.islice(_mixed(gang, gang.roles[0]), TRIES)


def alike(gang: gangs.Gang) -> Iterator[Alternative]:
    """Yield the ways in which all pods of a role have the same request."""
    for picks in itertools.product(*(range(1 + len(role.request.alternatives)) for role in gang.roles)):
        roles = tuple(
            replace(role, request=choice(role.request, pick)) for role, pick in zip(gang.roles, picks, strict=True)
        )
        choices = (pick for role, pick in zip(gang.roles, picks, strict=True) for _ in range(role.count))
        yield Alternative(replace(gang, roles=roles), tuple(choices))


def choice(pod: requests.PodRequest, pick: int) -> requests.PodRequest:
    """Return a request by its place among the alternatives, 0 for the request itself."""
    return replace(pod, alternatives=(), mixes=False) if not pick else pod.alternatives[pick - 1]


def may_differ(role: gangs.Role) -> bool:
    """Return whether the pods of a role may have different requests: nothing is asked of them as a whole."""
    together = role.constraint.required or role.segment or role.spread or role.places
    capped = any(pod.caps for pod in (role.request, *role.request.alternatives))
    return not (together or capped)


def _mixed(gang: gangs.Gang, role: gangs.Role) -> Iterator[Alternative]:
    """Yield the ways in which some pods of a role have a worse request than others, fewest worse ones first."""
    if gang.min_member or not may_differ(role):
        return
    for worse in range(1, role.count):
        for better, second in itertools.combinations(range(1 + len(role.request.alternatives)), 2):
            first = replace(role, count=role.count - worse, request=choice(role.request, better))
            rest = replace(role, name=f"{role.name}/", count=worse, request=choice(role.request, second))
            yield Alternative(replace(gang, roles=(first, rest)), (better,) * first.count + (second,) * worse)
