"""A decision log of a live run as what a simulator is given: who came when, when it ended, when its devices were free.

It is also told when the timer rang by which a live scheduler serves its queue, at most once a minute.
Nothing of what was decided goes in: where a gang went, in which order gangs started and why others waited comes out.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import orjson

from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.placement import scorings
from scheduler.record import journals, lines
from simulator import outcomes, replay
from simulator.trace import jobs

APART_ULPS = 16
"""Events of one turn have one time, and an order that the simulator has to keep: each is told a little later.

It is just more than rounding can undo. With more, a timer could ring before the time that it was set for.
"""


@dataclass(frozen=True, slots=True)
class Entry:
    """One event of a log with what was decided."""

    now: float
    event: events.Event
    done: tuple[effects.Effect, ...]


@dataclass(frozen=True, slots=True)
class Log:
    """One term of a live scheduler; `machine` is as it began."""

    machine: decision_machine.Machine
    entries: tuple[Entry, ...]

    @property
    def kinds(self) -> Counter[str]:
        """Return how often each kind of event had effects."""
        return Counter(type(entry.event).__name__ for entry in self.entries if entry.done)

    def decided(self) -> list[dict[str, Any]]:
        """Return the decisions in order."""
        fleet = self.machine.scoring.topology
        return [
            _content(replay.format_effect_as_log_line(effect, entry.now, fleet))
            for entry in self.entries
            for effect in entry.done
        ]

    def trace(self) -> jobs.Trace:
        """Return the gangs that came, each with the time for which it ran."""
        arrived = {
            entry.event.gang.name: entry for entry in self.entries if isinstance(entry.event, events.GangSubmitted)
        }
        began = {effect.gang.name: entry.now for entry in self.entries for effect in entry.done if _starts(effect)}
        late = reversed(self.entries)  # a Job ends when it is deleted, and once more when its pods are gone
        ended = {entry.event.name: entry.now for entry in late if isinstance(entry.event, events.GangFinished)}
        gangs = [entry.event.gang for entry in arrived.values() if isinstance(entry.event, events.GangSubmitted)]
        tenants = list(dict.fromkeys(gang.tenant for gang in gangs))
        ran = [ended[gang.name] - began[gang.name] if gang.name in began else 0.0 for gang in gangs]
        return jobs.build(
            "live",
            [jobs.JobShape(replace(gang, expected_s=0.0)) for gang in gangs],
            names=[gang.name for gang in gangs],
            submit_s=[arrived[gang.name].now for gang in gangs],
            duration_s=ran,
            expected_s=[gang.expected_s for gang in gangs],
            shape=np.arange(len(gangs)),
            tenant=[tenants.index(gang.tenant) for gang in gangs],
            tenants=tenants,
            priority=[gang.priority for gang in gangs],
        )

    def remains(self) -> dict[str, tuple[replay.EndedPod, ...]]:
        """Return which pods of each gang still held devices at its end, and for how long.

        A gang's claims are told as strangers' before its end, those of several gangs together when these end in one turn;
        whose a claim is, its node and devices say. The pods of a deleted Job are still there, and are told so too.
        """
        placed = {
            effect.gang.name: effect.placement for entry in self.entries for effect in entry.done if _starts(effect)
        }
        gone = {entry.event.holder: entry.now for entry in self.entries if isinstance(entry.event, events.Vacated)}
        late = reversed(self.entries)
        ending = {entry.event.holder: entry.now for entry in late if isinstance(entry.event, events.Ending)}
        held: list[events.Occupied] = []
        remains: dict[str, list[replay.EndedPod]] = defaultdict(list)
        for entry in self.entries:
            if isinstance(entry.event, events.Occupied):
                held.append(entry.event)
            elif isinstance(entry.event, events.GangFinished) and entry.event.name in placed:
                grants, nodes = placed.pop(entry.event.name).grants, self.machine.scoring.topology.nodes
                seats = {(nodes[grant.node].name, grant.mask): rank for rank, grant in enumerate(grants)}
                seats |= {(node, 0): rank for (node, _), rank in seats.items()}
                own = [each for each in held if (each.node, each.use.mask) in seats]
                for each in own:
                    rank = seats[each.node, each.use.mask]
                    times = gone[each.holder] - entry.now, ending.get(each.holder, math.inf) - entry.now
                    remains[entry.event.name].append(replay.EndedPod(each.holder, rank, *times, bool(each.use.mask)))
                held = [each for each in held if each not in own]
        return {name: tuple(sorted(rows, key=lambda row: row.kept_s)) for name, rows in remains.items()}


def read(folder: Path) -> Log:
    """Read the newest log of a folder; its events are decided again."""
    entries = journals.lines(folder, journals.terms(folder)[-1])

    def load(name: str) -> bytes:
        return journals.read_fleet(folder, name)

    head = next(entries)
    core = lines.begin(head, load)

    def read_entries() -> Iterator[Entry]:
        apart = -math.inf
        for entry in entries:
            _, now, event = lines.decode(entry, load)
            apart = max(
                now, apart + APART_ULPS * math.ulp(now)
            )  # also for the machine, which learns how long gangs run
            yield Entry(apart, event, tuple(core.handle(event, apart)))

    return Log(lines.begin(head, load), tuple(read_entries()))


def simulated(log: Log, scored: scorings.Scoring) -> list[dict[str, Any]]:
    """Give a simulator the arrivals of a log, and return its decisions in order."""
    said: list[dict[str, Any]] = []
    run = replay.Replay(
        log.trace(),
        scored,
        log.machine.config,
        log=lambda text: said.append(_content(text)),
        validate=True,
        remains=log.remains(),
        aged_s=[entry.now for entry in log.entries if isinstance(entry.event, events.QueueAged)],
    )
    for entry in log.entries:  # what the live scheduler knew of earlier gangs before any came
        if isinstance(entry.event, events.RunTimesRestored):
            run.machine.handle(entry.event, 0.0)
    # The live scheduler may have inherited its pod mix, so each update comes from the log, after the same submission.
    for entry in log.entries:
        if isinstance(entry.event, events.GangSubmitted):
            row = run.trace.names.tolist().index(entry.event.gang.name)
            while run.jobs.state[row] == outcomes.State.ABSENT and run.advance(1):
                pass
        elif isinstance(entry.event, events.PodMixChanged):
            run.machine.handle(entry.event, run.machine.now)
    run.run()
    return said


def _starts(effect: effects.Effect) -> bool:
    return isinstance(effect, effects.Start)


def _content(text: str) -> dict[str, Any]:
    """Return a line of the simulator's log without its time."""
    said: dict[str, Any] = orjson.loads(text)
    del said["t"]
    return said
