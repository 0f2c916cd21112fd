"""Feeds the events of a decision log to today's machine, and reports where it decides otherwise."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from scheduler.gang import decision_machine, effects
from scheduler.record import lines, logs
from scheduler.snapshot import snapshots, topologies


@dataclass(frozen=True, slots=True)
class Difference:
    """An event that was decided otherwise: both lines if the log is of this release, else both decisions in words."""

    number: int
    written: str
    decided: str


@dataclass(frozen=True, slots=True)
class Replayed:
    """What a replay found.

    Attributes
    ----------
    events, starts, refusals, evictions : int
        As the log has them.
    difference : Difference or None
        The first one.
    differences : tuple of Difference
        All of them. The replay of a log of this release stops at the first.
    """

    term: str
    events: int
    starts: int
    refusals: int
    evictions: int
    difference: Difference | None = None
    differences: tuple[Difference, ...] = ()


def replay(folder: Path, term: str = "", step: Callable[[int], None] = lambda _: None) -> Replayed:
    """Repeat a log of this release to the byte, or compare the decisions in one of another release with today's.

    Parameters
    ----------
    term : str
        Which log; the newest when empty.
    step : callable
        Called with the number of every line.

    Raises
    ------
    LogError
    """
    log = logs.open_log(folder, term)
    machine, repeats = log.machine(), log.is_of_this_release
    counts: Counter[type] = Counter()
    differences: list[Difference] = []
    number = 0
    for entry in log.entries():
        number = entry.number
        counts.update(decision.kind for decision in entry.decisions)
        if difference := (_repeat if repeats else _compare)(machine, entry):
            differences.append(difference)
            if repeats:
                break
        step(number)
    totals = counts[effects.Start], counts[effects.Wait] + counts[effects.Reject], counts[effects.Evict]
    return Replayed(log.term, number, *totals, next(iter(differences), None), tuple(differences))


def _decide(machine: decision_machine.Machine, entry: logs.Entry) -> bytes:
    """Return the line that today's machine writes for an event."""
    done = machine.handle(entry.event, entry.now)
    return lines.encode(entry.number, entry.now, entry.event, entry.fleet, done, machine)


def _repeat(machine: decision_machine.Machine, entry: logs.Entry) -> Difference | None:
    line = _decide(machine, entry)
    if line == entry.line:
        return None
    return Difference(entry.number, entry.line.decode().rstrip(), line.decode().rstrip())


def _compare(machine: decision_machine.Machine, entry: logs.Entry) -> Difference | None:
    """Compare all but `Wait`, which decides nothing: when and how a gang is told its reason differs between releases."""
    written, decided = (
        [decision for decision in decisions if decision.kind is not effects.Wait]
        for decisions in (entry.decisions, logs.decisions(_decide(machine, entry)))
    )
    if written == decided:
        return None
    fleet = machine.scoring.topology
    return Difference(entry.number, _describe(written, fleet), _describe(decided, fleet))


def _describe(decisions: Sequence[logs.Decision], fleet: topologies.Topology) -> str:
    return "; ".join(" ".join(_words(decision, fleet)) for decision in decisions) or "nothing"


def _words(decision: logs.Decision, fleet: topologies.Topology) -> Iterator[str]:
    yield f"{decision.kind.__name__} {decision.gang}"
    if decision.eviction:
        yield f"({decision.eviction.value})"
    if decision.grants:
        yield "on"
        yield from (_pod(grant, fleet) for grant in decision.grants)


def _pod(grant: snapshots.Grant, fleet: topologies.Topology) -> str:
    """Return a pod's node and GPUs; the row of a node that the fleet does not have, which the check reports."""
    node = fleet.nodes[grant.node].name if 0 <= grant.node < len(fleet.nodes) else f"#{grant.node}"
    return f"{node}[{','.join(map(str, grant.gpus))}]"
