"""Decides whether a gang that fits now should wait: for one GPU model, or for a placement on which it runs faster.

It waits for a faster one only while expected run times show that one becomes free before the slow one would have cost
as much time. For faster hardware, the time already waited counts, since somebody has to use the slow machines. For a
crossing it does not, since every split gang wastes GPU time. ADR 18 has the alternatives.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol, TypeVar

from scheduler.gang import machine_state
from scheduler.gang.constraints import followed_gangs, one_model, separate_roles
from scheduler.gang.parts import deadlines, queues
from scheduler.gang.queries import gang_times, healthy_nodes, placing
from scheduler.gang.reservations import endless_gangs, node_choice
from scheduler.gang.tenants import cluster_models
from scheduler.model import gangs, reasons
from scheduler.model.causes import Cause
from scheduler.placement import paces, placements
from scheduler.snapshot import bulk

RECHECK_S = 600.0
"""How often a gang that waits for one model checks its prospect. A service that ends the prospect frees nothing."""


class _Plan(Protocol):
    @property
    def placement(self) -> placements.Placement: ...


Plan = TypeVar("Plan", bound=_Plan)


@dataclass(frozen=True, slots=True)
class Better:
    """A gang's wait for a faster placement.

    The wait began at `since` and ends by `until`. `wanted_mb_s` is the predicted bandwidth of the awaited placement and
    `free_mb_s` that of the one available now. `assumed` means that the links were assumed, not discovered. `percent` is
    how much longer the gang would run now, if that is not only because of its links. `check_at` is when to look again.
    """

    since: float
    until: float
    wanted_mb_s: int
    free_mb_s: int
    assumed: bool = False
    percent: int = 0
    crosses: bool = False
    check_at: float = math.inf

    @property
    def cause(self) -> Cause:
        """The cause that explains the wait to users."""
        wait_s = self.until - self.since
        if self.percent:
            return Cause.of("FasterPlacement", wait_s=wait_s, percent=self.percent, crosses=self.crosses)
        if self.assumed:
            return Cause.of("FasterAssumedLinks", wait_s=wait_s, wanted_mb_s=self.wanted_mb_s, free_mb_s=self.free_mb_s)
        return Cause.of("FasterLinks", wait_s=wait_s, wanted_mb_s=self.wanted_mb_s, free_mb_s=self.free_mb_s)


def wait_for(
    state: machine_state.MachineState, entry: queues.Waiting, placement: placements.Placement
) -> Better | None:
    """Return the faster placement that a gang should wait for, or None if it should start on `placement` now."""
    config, gang = state.config, entry.gang
    is_exempt = gang.serves or not gang.communicates or gang.gpus < 2
    if is_exempt or not config.waits_for_better:
        return None
    free = paces.of(placement, state.scoring, state.tiers)
    by_hardware, by_crossing = _losses(state, gang, free, state.best_pace(gang))
    if max(by_hardware, by_crossing) <= 0 or (expected_s := state.runs.expected_s(gang)) is None:
        return None
    since, own_s = entry.since, state.runs.own_s(gang)
    deadline = deadlines.deadline(since, gang, own_s, config)
    for_hardware = since + by_hardware * expected_s
    until = min(deadline, max(for_hardware, since + by_crossing * (deadline - since)))
    horizon = min(until, max(for_hardware, state.now + by_crossing * (own_s or deadlines.equivalent_s(gang))))
    if horizon <= state.now or (later := _placement_at(state, entry, horizon)) is None:
        return None
    then = paces.of(later, state.scoring, state.tiers)
    if max(_losses(state, gang, free, then)) <= 0 or free.by_all(then) <= 1:
        return None
    assumed, crosses = placement.links_assumed or later.links_assumed, free.crossing > then.crossing
    percent = max(1, round(100 * (free.by_all(then) - 1))) if crosses or not _lacks_links(state, free, then) else 0
    return Better(since, until, later.bandwidth_mb_s, placement.bandwidth_mb_s, assumed, percent, crosses, horizon)


def declined_models(state: machine_state.MachineState, placement: placements.Placement) -> tuple[str, ...]:
    """Return the GPU models that a placement mixes, if its gang fits on one once the gangs that end in time are gone."""
    if not (models := placing.unwanted_models(state, placement)):
        return ()
    entry = state.queue.waiting[placement.gang.name]
    if endless_gangs.one_model_until(state, entry) <= state.now:
        return ()
    gang, staying = entry.gang, endless_gangs.outlasting(state, entry)
    freed = [grant for other, grants in node_choice.running(state) if other.name not in staying for grant in grants]
    search = state.search.on(state.capacity.open_soon(gang, freed))
    asked = placing.restricted_request(state, state.ledger.startable(gang))
    ways = one_model.ways(state.scoring, followed_gangs.with_followers(asked, state.scoring.topology))
    fits = any(isinstance(separate_roles.place(search, way, state.held), placements.Placement) for way in ways)
    return models if fits else ()


def refusal_to_mix(state: machine_state.MachineState, placement: placements.Placement) -> reasons.Rejection | None:
    """Return a rejection if a gang should wait for one GPU model instead of taking this placement."""
    if not (models := declined_models(state, placement)):
        return None
    entry = state.queue.waiting[placement.gang.name]
    wait_s = endless_gangs.one_model_until(state, entry) - entry.since
    cause = Cause.of("OneModel", wait_s=wait_s, models=tuple(map(cluster_models.product, models)))
    return reasons.Rejection(placement.gang.name, reasons.Reason.SLOW, placement.level, causes=(cause,))


def accepted_plans(
    state: machine_state.MachineState, gang: gangs.Gang, find: Callable[[gangs.Gang], Plan | None]
) -> list[Plan]:
    """Find a plan of evictions for a waiting gang, or one for each GPU model if it declines a mix."""
    plan, refusal = find(gang), state.queue.waiting[gang.name].shape.refusal
    # While a mix is free, a search for any models sees no need for a plan.
    if declined_models(state, plan.placement) if plan else refusal and refusal.fact("OneModel", "models"):
        return plans_on_one_model(state, gang, find)
    return [plan] if plan else []


def plans_on_one_model(
    state: machine_state.MachineState, gang: gangs.Gang, find: Callable[[gangs.Gang], Plan | None]
) -> list[Plan]:
    """Find a plan of evictions on each GPU model that has one."""
    plans = map(find, one_model.ways(state.scoring, gang))
    return [each for each in plans if each and not placing.unwanted_models(state, each.placement)]


def _lacks_links(state: machine_state.MachineState, own: paces.Pace, other: paces.Pace) -> bool:
    return 0 < own.mb_s * 100 < other.mb_s * state.config.least_bandwidth


def _losses(
    state: machine_state.MachineState, gang: gangs.Gang, own: paces.Pace, other: paces.Pace
) -> tuple[float, float]:
    """Return the fractions of run time that slower hardware and crossings add, as far as they justify a wait.

    Small differences of bandwidth, and speeds from data sheets, are too uncertain for that.
    """
    links = own.by_links(other) if _lacks_links(state, own, other) else 1.0
    gpus = own.by_gpus(other) if state.scoring.for_gang(gang).policy.spec.run_time.speeds else 1.0
    return links * gpus - 1, own.by_crossing(other) - 1


def _placement_at(state: machine_state.MachineState, entry: queues.Waiting, time: float) -> placements.Placement | None:
    """Return the placement that a waiting gang would get at `time`, after the gangs expected to finish by then are gone."""
    free = state.capacity.open_to(entry.gang).copy()
    soon = (holding for holding in state.held if gang_times.expected_end(state, holding) <= time)
    ended = {holding.gang.name: holding for holding in soon if state.runs.expected_s(holding.gang) is not None}
    bulk.release_all(free, [grant for holding in ended.values() for grant in holding.placement.grants])
    # Calling the engine directly would ignore local volumes, topology spread and anti-affinity between roles.
    staying = [holding for holding in state.held if holding.gang.name not in ended]

    def place(gang: gangs.Gang) -> placements.Placement | reasons.Rejection:
        return placing.on_one_model(state, gang, lambda way: separate_roles.place(state.search.on(free), way, staying))

    request = placing.restricted_request(state, entry.gang, entry.key, gone=ended)
    answer = place(request)
    if isinstance(answer, reasons.Rejection):
        return None
    return healthy_nodes.preferred(state, (request, answer), place)[1]
