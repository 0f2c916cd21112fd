"""Expands a gang whose requests have alternatives (DRA's `firstAvailable`) into variants, most preferred first."""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass, replace

from scheduler.core.model import gangs, requests

MAX_VARIANTS = 32
"""The maximum number of variants to try, counted separately for uniform and for mixed roles."""


@dataclass(frozen=True, slots=True)
class GangVariant:
    """A variant of a gang in which every pod has one of its alternative device requests (DRA's ``firstAvailable``).

    Attributes
    ----------
    choices : tuple of int
        Each pod's choice, by rank: 0 for its primary request, 1 for the first alternative, and so on.
    """

    gang: gangs.Gang
    choices: tuple[int, ...]


def has_alternative_requests(gang: gangs.Gang) -> bool:
    """Return whether any pod of a gang has fallback device requests, as with DRA's ``firstAvailable``."""
    return any(role.request.alternatives for role in gang.roles)


def list_gang_variants(gang: gangs.Gang) -> Iterator[GangVariant]:
    """Yield variants of the gang with one alternative request chosen for each pod, most preferred first.

    Variants in which all pods of a role have the same request come first, and the last role falls back first. For a
    single role without group constraints, variants follow in which only the first ranks get the preferred request.
    """
    yield from itertools.islice(list_uniform_variants(gang), MAX_VARIANTS)
    if len(gang.roles) == 1:
        yield from itertools.islice(_variants_mixing_two_alternatives(gang, gang.roles[0]), MAX_VARIANTS)


def list_uniform_variants(gang: gangs.Gang) -> Iterator[GangVariant]:
    """Yield the variants of the gang in which all pods of a role use the same alternative request."""
    for picks in itertools.product(*(range(1 + len(role.request.alternatives)) for role in gang.roles)):
        roles = tuple(
            replace(role, request=request_by_alternative_index(role.request, pick))
            for role, pick in zip(gang.roles, picks, strict=True)
        )
        choices = (pick for role, pick in zip(gang.roles, picks, strict=True) for _ in range(role.count))
        yield GangVariant(replace(gang, roles=roles), tuple(choices))


def request_by_alternative_index(pod: requests.PodRequest, alternative_index: int) -> requests.PodRequest:
    """Return one of a request's alternatives. Index 0 is the primary request without its alternatives."""
    return (
        replace(pod, alternatives=(), mixes=False) if not alternative_index else pod.alternatives[alternative_index - 1]
    )


def can_mix_alternatives(role: gangs.Role) -> bool:
    """Return whether a role's pods may use different alternative requests, as no constraint binds them as a group.

    They may not if the role has a required level, a `segment`, a `spread` or `places`, or if its request or any
    alternative has `caps`.
    """
    together = role.constraint.required or role.segment or role.spread or role.places
    capped = any(pod.caps for pod in (role.request, *role.request.alternatives))
    return not (together or capped)


def _variants_mixing_two_alternatives(gang: gangs.Gang, role: gangs.Role) -> Iterator[GangVariant]:
    """Yield variants that split the role between two alternatives, with the fewest pods on the fallback first."""
    if gang.min_member or not can_mix_alternatives(role):
        return
    for worse in range(1, role.count):
        for better, second in itertools.combinations(range(1 + len(role.request.alternatives)), 2):
            first = replace(role, count=role.count - worse, request=request_by_alternative_index(role.request, better))
            rest = replace(
                role, name=f"{role.name}/", count=worse, request=request_by_alternative_index(role.request, second)
            )
            yield GangVariant(replace(gang, roles=(first, rest)), (better,) * first.count + (second,) * worse)
