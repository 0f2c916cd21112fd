"""The devices still allocated to a service's ended replicas, and which of them replacements of another size need."""

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from scheduler.core.gang import state_views
from scheduler.core.gang.constraints import blocking_gangs, separate_roles
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs
from scheduler.core.placement import placements
from scheduler.core.snapshot import bulk, snapshots


class ReplacementMatch(NamedTuple):
    """How many replacements fit, and the ended replicas whose devices or quota they need."""

    fitting: int
    needed: list[str]


def find_gang_by_name(state: state_views.StateView, name: str) -> gangs.Gang | None:
    """Return the named gang if it is placed, waiting, or running on devices not yet tracked; otherwise None."""
    if name in state.placed_gangs:
        return state.placed_gangs[name].gang
    entry = state.queue.waiting.get(name)
    return entry.submitted_gang if entry else state.gang_history.find_untracked_gang(name)


def get_gang_grants(state: state_views.StateView, name: str) -> Sequence[snapshots.Grant]:
    if name in state.placed_gangs:
        return state.placed_gangs[name].placement.grants
    return state.foreign.grants_charged_to(state.gang_history.untracked_gang_pods_and_claims(name))


def gang_quota_cost_milli(state: state_views.StateView, name: str) -> int:
    gang = find_gang_by_name(state, name)
    return quotas.gang_cost_milli(gang) if gang else 0


def match_replacements_to_ended_replicas(
    state: state_views.StateView, new_replicas: Sequence[gangs.Gang], ended_names: Sequence[str]
) -> ReplacementMatch:
    """Return how many `new_replicas` fit without the ended replicas, and which of those they need, earliest first."""
    found = _place_replacements(state, new_replicas, ended_names)
    lacking: Counter[int] = Counter()
    for grant in (grant for each in found for grant in each.grants):
        lacking[grant.node] += grant.gpu_milli
    needed = []
    for name in ended_names:
        if any(lacking[grant.node] > 0 for grant in get_gang_grants(state, name)):
            needed.append(name)
            for grant in get_gang_grants(state, name):
                lacking[grant.node] -= grant.gpu_milli
    quota = sum(map(quotas.gang_cost_milli, new_replicas[: len(found)])) - sum(
        gang_quota_cost_milli(state, name) for name in needed
    )
    for name in ended_names:
        if quota > 0 and name not in needed:
            needed.append(name)
            quota -= gang_quota_cost_milli(state, name)
    if len(needed) < len(ended_names) and len(_place_replacements(state, new_replicas, needed)) < len(found):
        needed = list(ended_names)  # The others have CPUs or memory that are needed too.
    return ReplacementMatch(len(found), needed)


def _place_replacements(
    state: state_views.StateView, new_replicas: Sequence[gangs.Gang], ended_names: Sequence[str]
) -> list[placements.Placement]:
    """Place gangs one after the other until one does not fit, on the nodes of the ended replicas if possible."""
    holders = {holder for name in ended_names for holder in state.gang_history.untracked_gang_pods_and_claims(name)}
    ended_grants = [
        grant for name in ended_names if name in state.placed_gangs for grant in get_gang_grants(state, name)
    ]
    free = state.capacity.free_capacity_without_pods(new_replicas[0], holders, ended_grants).copy()
    elsewhere = set(free.topology.row).difference(
        state.capacity.node_names_of([*ended_grants, *state.foreign.grants_charged_to(holders)])
    )
    staying = [each for each in state.placed_gangs if each.gang.name not in ended_names]
    found = []
    for gang in (blocking_gangs.drop_exclusions_caused_by(each, ended_names) for each in new_replicas):
        answer = separate_roles.place_under_all_hard_rules(
            state.placement_search_inputs.with_snapshot(free), gangs.with_excluded_domains(gang, elsewhere), staying
        )
        if not isinstance(answer, placements.Placement):
            answer = separate_roles.place_under_all_hard_rules(
                state.placement_search_inputs.with_snapshot(free), gang, staying
            )
        if not isinstance(answer, placements.Placement):
            break
        bulk.take_all(free, answer.grants)
        found.append(answer)
    return found
