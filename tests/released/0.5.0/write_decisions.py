"""Writes the decision logs of release 0.5.0; see README.md."""

import random
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import writers

from scheduler.gang import decision_machine, events, queue_config, tenant_specs, tenants
from scheduler.gang.parts import disruption_limits
from scheduler.model import divisions, gangs, node_constraints, requests
from scheduler.record import journals

tenants.specs = tenant_specs  # its former place

latest = writers.of_release("0.4.0", "write_decisions")
earlier = latest.earlier

CONFIG = queue_config.QueueConfig("quick", preempt=True, shrink=True, patience_s=60.0)
ADMISSION = gangs.QueueAdmission("ml", "lab", gangs.QueuePolicy("LowerPriority", "Any", "LowerPriority", 5), True)
DIVISION = divisions.Division(1, (divisions.RoleMinimum(("pair",), 1),), leaders=1)
COMPETITOR = disruption_limits.Competitor("Job ml/ungated", requests.PodRequest(gpus=1), 2)


def new_events(dice: random.Random, machine: decision_machine.Machine, step: int) -> Iterator[events.Event]:
    """Yield the events of one moment. The kinds that are new in this release take turns with random ones of 0.4.0."""
    job = earlier.stateful.gang(f"g{step}", {"pair": 2}, tenant="ml")
    running = dice.choice([held.gang for held in machine.held if held.gang.roles == job.roles] or [job])
    match step % 20:
        case 0 | 10:
            yield events.GangSubmitted(replace(job, resumable=True, communicates=False, mixes_models=True))
            yield events.RestartChecked(job.name)
        case 1:
            yield events.GangSubmitted(replace(gangs.with_override(job, 3), division=DIVISION))
            yield events.StartRestored(job.name, 30.0)
            yield events.AdmissionChanged(job.name, ADMISSION)
        case 3:
            yield events.GangSubmitted(earlier.stateful.gang(job.name, {"node": 6}), absent=True)
            yield events.GangsWithheld((job.name,))
        case 5:
            yield events.PodsAwaited(running, (0, -1))
            yield events.PodsAwaited(running)
        case 7:
            yield events.LostPodsRestored(running, (0, -1), ("n10",))
        case 9:
            replicas = [held.gang.name for held in machine.held if held.gang.replica and held.gang.replica.service]
            anywhere = node_constraints.NodeConstraints()
            yield events.ServiceChecked(latest.CHAT.service, tuple((name, anywhere) for name in replicas))
        case 12:
            yield events.CompetitorsChanged((COMPETITOR,))
        case 14:
            yield events.CompetitorsChanged()
        case 16:
            yield events.EvictionRestored(running.name)
        case _:
            yield from latest.random_events(dice, machine, step)


def write_decisions(out: Path) -> None:
    dice, now = random.Random("resumable"), 0.0
    machine = decision_machine.Machine(earlier.scoring(earlier.RACKS[0]), CONFIG)
    journal = journals.Journal(machine, out, "events-resumable")
    for step in range(80):
        now += dice.choice((0.0, 2.0, 7.0, 15.0))
        for event in new_events(dice, machine, step):
            journal.handle(event, now)
    journal.close()
    latest.write_decisions(out)


if __name__ == "__main__":
    writers.main({"decisions": (write_decisions, "decisions")})
