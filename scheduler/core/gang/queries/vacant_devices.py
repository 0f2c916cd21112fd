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


class Match(NamedTuple):
    """How many replacements fit, and the ended replicas whose devices or quota they need."""

    fitting: int
    needed: list[str]


def gang_of(state: state_views.StateView, name: str) -> gangs.Gang | None:
    """Return the running, waiting or hidden gang of a name."""
    entry = state.held[name] if name in state.held else state.queue.waiting.get(name)
    return entry.gang if entry else state.records.hidden_gang(name)


def grants_of(state: state_views.StateView, name: str) -> Sequence[snapshots.Grant]:
    if name in state.held:
        return state.held[name].placement.grants
    return state.foreign.taken_by(state.records.hidden_holders(name))


def milli_of(state: state_views.StateView, name: str) -> int:
    gang = gang_of(state, name)
    return quotas.gpu_milli(gang) if gang else 0


def match(state: state_views.StateView, new: Sequence[gangs.Gang], ended: Sequence[str]) -> Match:
    """Return how many `new` gangs fit without the `ended` replicas, and which of those they need, earliest first."""
    found = _placements(state, new, ended)
    lacking: Counter[int] = Counter()
    for grant in (grant for each in found for grant in each.grants):
        lacking[grant.node] += grant.gpu_milli
    needed = []
    for name in ended:
        if any(lacking[grant.node] > 0 for grant in grants_of(state, name)):
            needed.append(name)
            for grant in grants_of(state, name):
                lacking[grant.node] -= grant.gpu_milli
    quota = sum(map(quotas.gpu_milli, new[: len(found)])) - sum(milli_of(state, name) for name in needed)
    for name in ended:
        if quota > 0 and name not in needed:
            needed.append(name)
            quota -= milli_of(state, name)
    if len(needed) < len(ended) and len(_placements(state, new, needed)) < len(found):
        needed = list(ended)  # The others have CPUs or memory that are needed too.
    return Match(len(found), needed)


def _placements(
    state: state_views.StateView, new: Sequence[gangs.Gang], ended: Sequence[str]
) -> list[placements.Placement]:
    """Place gangs one after the other until one does not fit, on the nodes of `ended` if possible."""
    holders = {holder for name in ended for holder in state.records.hidden_holders(name)}
    held = [grant for name in ended if name in state.held for grant in grants_of(state, name)]
    free = state.capacity.open_without(new[0], holders, held).copy()
    elsewhere = set(free.topology.row).difference(state.capacity.nodes_of([*held, *state.foreign.taken_by(holders)]))
    staying = [each for each in state.held if each.gang.name not in ended]
    found = []
    for gang in (blocking_gangs.opened(each, ended) for each in new):
        answer = separate_roles.place(state.search.on(free), gangs.closed_to(gang, elsewhere), staying)
        if not isinstance(answer, placements.Placement):
            answer = separate_roles.place(state.search.on(free), gang, staying)
        if not isinstance(answer, placements.Placement):
            break
        bulk.take_all(free, answer.grants)
        found.append(answer)
    return found
