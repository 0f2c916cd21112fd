"""Writes the decision logs of release 0.6.0; see README.md."""

import random
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import writers

from scheduler.gang import decision_machine, events
from scheduler.gang.parts import node_supplies
from scheduler.record import journals

latest = writers.of_release("0.5.0", "write_decisions")
earlier = latest.earlier

ADMISSION = replace(latest.ADMISSION, is_strict_fifo=True, is_timed=True)


def new_events(dice: random.Random, machine: decision_machine.Machine, step: int) -> Iterator[events.Event]:
    """Yield the events of one moment. The kinds that are new in this release take turns with those of 0.5.0."""
    job = earlier.stateful.gang(f"g{step}", {"pair": 2}, tenant="ml")
    group = node_supplies.NodeGroup.of(job.roles[0].request)
    match step % 20:
        case 2:
            yield events.NodeSupplyChanged(node_supplies.NodeSupply(True, ("H100",), ("A100",), (group,), (job.name,)))
            yield events.GangSubmitted(job)
            yield events.AdmissionChanged(job.name, ADMISSION)
        case 8:
            yield events.EndsExpected(tuple(held.gang.name for held in machine.held if held.gang.replica)[:2])
        case 11 if held := next((held for held in machine.held if held.gang.roles == job.roles), None):
            yield events.GangFinished(held.gang.name)
            yield events.Adopted(job, held.placement.grants, before_moves_s=600.0)
        case 13:
            yield events.NodeSupplyChanged(node_supplies.NodeSupply())
        case _:
            yield from latest.new_events(dice, machine, step)


def write_decisions(out: Path) -> None:
    dice, now = random.Random("autoscaled"), 0.0
    machine = decision_machine.Machine(earlier.scoring(earlier.RACKS[0]), latest.CONFIG)
    journal = journals.Journal(machine, out, "events-autoscaled")
    for step in range(80):
        now += dice.choice((0.0, 2.0, 7.0, 15.0))
        for event in new_events(dice, machine, step):
            journal.handle(event, now)
    journal.close()
    latest.write_decisions(out)


if __name__ == "__main__":
    writers.main({"decisions": (write_decisions, "decisions")})
