"""Feeds a decision log's events to the current decision machine, and reports where its decisions differ."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from scheduler.core.gang import decision_machine, effects
from scheduler.core.snapshot import snapshots, topologies
from scheduler.record import lines, logs


@dataclass(frozen=True, slots=True)
class Difference:
    """An event that the replay decided differently from the log.

    `written` and `decided` are raw lines if this release wrote the log, and otherwise summaries of the decisions.
    """

    number: int
    written: str
    decided: str


@dataclass(frozen=True, slots=True)
class ReplayResult:
    """The result of replaying a decision log.

    Attributes
    ----------
    events, starts, refusals, evictions : int
        The counts recorded in the log.
    difference : Difference or None
        The first difference.
    differences : tuple of Difference
        All differences. For a log of this release, the replay stops at the first.
    """

    term: str
    events: int
    starts: int
    refusals: int
    evictions: int
    difference: Difference | None = None
    differences: tuple[Difference, ...] = ()


def replay(folder: Path, term: str = "", step: Callable[[int], None] = lambda _: None) -> ReplayResult:
    """Replay a log, comparing its lines byte for byte if this release wrote it, and otherwise only its decisions.

    Parameters
    ----------
    term : str
        The log to replay, by default the newest.
    step : callable
        Called with the number of every line.

    Raises
    ------
    LogError
    """
    log = logs.open_log(folder, term)
    machine, repeats = log.build_initial_decision_machine(), log.was_written_by_this_release
    replay_entry = _replay_and_compare_bytes if repeats else _replay_and_compare_decisions
    counts: Counter[type] = Counter()
    differences: list[Difference] = []
    number = 0
    for entry in log.entries():
        number = entry.number
        counts.update(decision.kind for decision in entry.decisions)
        if difference := replay_entry(machine, entry):
            differences.append(difference)
            if repeats:
                break
        step(number)
    totals = counts[effects.Start], counts[effects.Wait] + counts[effects.Reject], counts[effects.Evict]
    return ReplayResult(log.term, number, *totals, next(iter(differences), None), tuple(differences))


def _replay_event_to_log_line(machine: decision_machine.Machine, entry: logs.Entry) -> bytes:
    """Replay a logged event on the scheduler's state machine, and return the log line that results."""
    done = machine.handle(entry.event, entry.now)
    return lines.encode(entry.number, entry.now, entry.event, entry.fleet, done, machine)


def _replay_and_compare_bytes(machine: decision_machine.Machine, entry: logs.Entry) -> Difference | None:
    """Replay one event, and return the difference if the resulting line is not identical to the log's, or else None."""
    line = _replay_event_to_log_line(machine, entry)
    if line == entry.line:
        return None
    return Difference(entry.number, entry.line.decode().rstrip(), line.decode().rstrip())


def _replay_and_compare_decisions(machine: decision_machine.Machine, entry: logs.Entry) -> Difference | None:
    """Replay one event, and return how its decisions differ from the log, or None.

    `Wait` effects are ignored. They decide nothing, and their timing and wording differ between releases.
    """
    written, decided = (
        [decision for decision in decisions if decision.kind is not effects.Wait]
        for decisions in (entry.decisions, logs.decode_decisions(_replay_event_to_log_line(machine, entry)))
    )
    if written == decided:
        return None
    fleet = machine.scoring.topology
    return Difference(entry.number, _describe_decisions(written, fleet), _describe_decisions(decided, fleet))


def _describe_decisions(decisions: Sequence[logs.Decision], fleet: topologies.Topology) -> str:
    return "; ".join(" ".join(_words_describing_decision(decision, fleet)) for decision in decisions) or "nothing"


def _words_describing_decision(decision: logs.Decision, fleet: topologies.Topology) -> Iterator[str]:
    yield f"{decision.kind.__name__} {decision.gang}"
    if decision.eviction:
        yield f"({decision.eviction.value})"
    if decision.grants:
        yield "on"
        yield from (_format_pod_allocation(grant, fleet) for grant in decision.grants)


def _format_pod_allocation(grant: snapshots.Grant, fleet: topologies.Topology) -> str:
    """Format a pod's allocation as ``node[gpus]``. A node that is not in the topology appears as ``#index``."""
    node = fleet.nodes[grant.node].name if 0 <= grant.node < len(fleet.nodes) else f"#{grant.node}"
    return f"{node}[{','.join(map(str, grant.gpus))}]"
