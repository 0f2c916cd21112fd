"""How many more gangs of a kind could start: now, after which others end, or never.

They are counted by submitting them to a copy of the machine. So whatever holds gangs back counts as it would for them:
quotas, the queue, nodes that are reserved for others, domains that they may not share.
"""

import bisect
import copy
import itertools
import math
from collections.abc import Sequence
from dataclasses import dataclass, replace

from scheduler.forecast import equal_gangs, expected_ends, futures, next_capacity
from scheduler.gang import decision_machine, effects, events, holdings, queues
from scheduler.model import gangs, reasons
from scheduler.placement import engine
from scheduler.placement.feasibility import refusals

COPY = "/copy-"
"""Between the name of a gang and the number of its copy; no object of the API has such a name."""

STARTS = 2000
"""Starts of other gangs that are looked at before it is said that nothing tells when the next one starts."""

Start = tuple[float, Sequence[int]]
"""When a gang starts, and on which nodes."""


@dataclass(frozen=True, slots=True)
class Capacity:
    """What there is capacity for.

    Attributes
    ----------
    now : int
        Gangs that would start at once.
    refusal : Rejection or None
        Why the next one would not; permanent for never. None where as many start as were asked for.
    after : tuple of str
        Gangs that run now where the next one is expected to start.
    wait_s : float
        For how long the next one is expected to wait; infinite where nothing tells.
    evicted : tuple of str
        Gangs that would be evicted, shrunk or moved for those that start at once, where that is the policy.
    without : tuple of str
        Gangs without which the next one would start at once, where such offers are made.
    """

    now: int
    refusal: reasons.Rejection | None = None
    after: tuple[str, ...] = ()
    wait_s: float = math.inf
    evicted: tuple[str, ...] = ()
    without: tuple[str, ...] = ()


def count(machine: decision_machine.Machine, gang: gangs.Gang, most: int) -> Capacity:
    """Count the gangs like one that could start, up to `most`; changes nothing."""
    first = _copied(gang, 0)
    copies = equal_gangs.find(machine, first) if engine.never(first, machine.scoring) is None else None
    known = None if copies is None else equal_gangs.allowed(machine, copies, most)
    if known == most:
        return Capacity(most)
    if copies is not None and not (machine.ledger.quotas or machine.config.offers or gang.replica):
        answer = _by_counts(machine, gang, copies)
        if answer is not None:
            return answer
    counted, trial = (known and _together(machine, gang, known)) or _submitted(machine, gang, most)
    name = _copied(gang, counted.now).name
    if name not in trial.queue.waiting:
        return counted
    offer = trial.offer(name, machine.now) if machine.config.offers else None
    without = tuple(holding.gang.name for holding in offer.gone) if offer else ()
    start = _behind(trial, name)
    if start is None:
        return replace(counted, without=without)
    time, nodes = start
    users = (holding.gang.name for node in nodes for holding in machine.held.on_node(node))
    return replace(counted, after=tuple(dict.fromkeys(users)), wait_s=time - machine.now, without=without)


def most_at_once(machine: decision_machine.Machine, wanted: Sequence[gangs.Gang], most: int) -> int:
    """Return how many copies of each of some gangs may run beside each other, up to `most`, where nothing else runs.

    The fleet and the quotas provably can't hold one more; gangs that are bound by other rules than counts may need more capacity.
    """

    def exceeds(number: int) -> bool:
        return engine.never(_beside(wanted, number), machine.scoring) is not None

    idle = machine.ledger.idle()
    allowed = min((idle.allowed(gang, most) for gang in wanted), default=most)
    return bisect.bisect_left(range(1, allowed + 1), True, key=exceeds)


def _beside(wanted: Sequence[gangs.Gang], number: int) -> gangs.Gang:
    """Return one gang that fits wherever so many copies of each of some gangs do."""
    [first, *others] = wanted
    if not others and equal_gangs.is_plain(first):
        return equal_gangs.joined(first, number)
    roles = tuple(
        gangs.Role(f"{row}-{role.name}", number * role.count, replace(role.request, caps=()))
        for row, gang in enumerate(wanted)
        for role in gang.roles
    )
    return gangs.Gang(first.name, roles)


def _by_counts(machine: decision_machine.Machine, gang: gangs.Gang, copies: equal_gangs.Copies) -> Capacity | None:
    """Return the answer where so many start now and one more only lacks capacity; None where others may come between.

    No gang is placed for it: how much is left does not depend on where these go, except with partitions.
    """
    parted = copies.number and gang.roles[0].request.mig
    if parted or machine.reservations.starving or machine.foreign.ending or machine.foreign.short:
        return None
    following, pod = _copied(gang, copies.number), machine.scoring.demand(copies.asked.roles[0].request)
    block = refusals.role_block(copies.free, pod, copies.held.bounds, gang.size, before=copies.pods)
    if block is None:
        return None
    refused = block.of(following)
    alone = copy.copy(machine)
    alone.held, alone.queue = holdings.Holdings(), queues.Queue()
    alone.queue.add(following, 0, machine.now).shape.block(refused, machine.snapshot.version)
    counted = Capacity(copies.number, replace(alone.why(following.name) or refused, gang=gang.name))
    later = next_capacity.find(machine, copies)
    if later is None:
        return counted
    if min(alone.next_tick(), machine.next_deadline()) <= later.time or next_capacity.is_contested(machine, later):
        return None
    return replace(counted, after=next_capacity.users(machine, later), wait_s=later.time - machine.now)


def _together(
    machine: decision_machine.Machine, gang: gangs.Gang, number: int
) -> tuple[Capacity, decision_machine.Machine] | None:
    """Return what `_submitted` does where so many gangs start and not one more, None where that needs one after the other.

    They are submitted as one gang with a segment for each of them: the engine then places all at once.
    """
    trial, joined = machine.copy(), equal_gangs.joined(_copied(gang, 0), number)
    trial.handle(events.GangSubmitted(joined), machine.now)
    following = _copied(gang, number)
    answer = trial.handle(events.GangSubmitted(following), machine.now)
    if joined.name not in trial.held or following.name in trial.held:
        return None
    return Capacity(number, _refusal(answer, gang, following)), trial


def _refusal(answer: Sequence[effects.Effect], gang: gangs.Gang, copied: gangs.Gang) -> reasons.Rejection:
    """Return why a copy of a gang did not start."""
    [refusal] = [
        replace(effect.rejection, gang=gang.name)
        for effect in answer
        if isinstance(effect, effects.Wait | effects.Reject) and effect.gang.name == copied.name
    ]
    return refusal


def _submitted(
    machine: decision_machine.Machine, gang: gangs.Gang, most: int
) -> tuple[Capacity, decision_machine.Machine]:
    """Submit gangs like one to a copy of the machine until one does not start; return what came of it, and the copy."""
    trial = machine.copy()
    evicted: dict[str, None] = {}
    for number in range(most):
        copied = _copied(gang, number)
        answer = trial.handle(events.GangSubmitted(copied), machine.now)
        gone = (effect.gang.name for effect in answer if _loses_pods(effect))
        evicted |= dict.fromkeys(name for name in gone if name in machine.held)  # copies may move for each other
        if copied.name not in trial.held:
            return Capacity(number, _refusal(answer, gang, copied), evicted=tuple(evicted)), trial
    return Capacity(most, evicted=tuple(evicted)), trial


def _loses_pods(effect: effects.Effect) -> bool:
    return isinstance(effect, effects.Evict) or (isinstance(effect, effects.Refill) and effect.shrunk is not None)


def startable(machine: decision_machine.Machine, gang: gangs.Gang, most: int) -> int:
    """Return how many gangs like one would start at once, up to `most`; changes nothing."""
    counted = equal_gangs.count(machine, _copied(gang, 0), most)
    return _submitted(machine, gang, most)[0].now if counted is None else counted


def start_together(machine: decision_machine.Machine, wanted: Sequence[gangs.Gang], number: int) -> bool:
    """Return whether so many copies of each of some gangs would start at once beside each other; changes nothing."""
    leaders = [gang.name for gang in wanted if any(role.followers for role in gang.roles)]
    trial, copies = machine.copy(), [_copied(gang, copied, leaders) for gang in wanted for copied in range(number)]
    for copied in copies:
        trial.handle(events.GangSubmitted(copied), machine.now)
        if copied.name not in trial.held:
            return False
    return all(copied.name in trial.held for copied in copies)  # a higher-priority one may have taken another's place


def _copied(gang: gangs.Gang, number: int, leaders: Sequence[str] = ()) -> gangs.Gang:
    """Return a gang like one, of a name that no gang has; a follower of one of some leaders follows that one's copy."""
    parents = tuple(f"{name}{COPY}{number}" if name in leaders else name for name in gang.parents)
    return replace(gang, name=f"{gang.name}{COPY}{number}", parents=parents)


def _behind(trial: decision_machine.Machine, name: str) -> Start | None:
    """Return when and where a gang starts that waits among others."""

    def lasts(gang: gangs.Gang, ran_s: float) -> float | None:
        return math.inf if COPY in gang.name else trial.runs.expected_s(gang, ran_s)  # what is asked for is to stay

    held = list(trial.held)
    ends = expected_ends.in_order(expected_ends.of(trial, held), held)
    future = futures.Future(trial, lasts, running=(end for end in ends if COPY not in end[2]))
    for time, started in itertools.islice(future.starts(), STARTS):
        if started == name:
            return time, trial.held[name].placement.nodes
    return None
