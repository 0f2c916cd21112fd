"""Writes the decision logs of release 0.4.0; see README.md."""

import random
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import msgspec
import writers

from scheduler.gang import decision_machine, events, queue_config
from scheduler.gang.parts import drain_debts
from scheduler.gang.tenants import specs
from scheduler.model import activities, gangs, requests
from scheduler.record import journals

latest = writers.of_release("0.3.0", "write_decisions")
earlier, tenants = latest.previous.earlier, latest.previous.tenants

# That writer's quotas are integers. A log reads them as floats, so it would not repeat to the byte.
latest.previous.tenants = lambda gpus: msgspec.convert(msgspec.to_builtins(tenants(gpus)), tuple[specs.Tenant, ...])

CONFIG = queue_config.QueueConfig("quick", preempt=True, patience_s=60.0, reservation_idle_percent=25.0)
DEBTS = (
    drain_debts.Drain(900, ("n00", "n01"), 30, None, 600.0, 0.0),
    drain_debts.Drain(901, (), 8, 0.0, 90.0, 0.0, "ml"),
)
CHAT = gangs.Replica("", service=gangs.ServiceName("ml", "Deployment", "chat"), image_nodes=("n10",))
LAUNCHER = gangs.Companions(
    (gangs.Role("launcher", 1, requests.PodRequest(cpu_milli=1000)),),
    (gangs.Tie("near", "launcher", "rack", ("pair",)),),
)


def random_events(dice: random.Random, machine: decision_machine.Machine, step: int) -> Iterator[events.Event]:
    """Draw the events of one moment: a rollout, a replica, a gang with a launcher, a reading, or an event of 0.3.0."""
    job = earlier.stateful.gang(f"g{step}", {"pair": 1}, tenant="ml")
    replica = replace(job, serves=True, replica=replace(CHAT, revision=f"r{step // 40}"))
    replicas = [held.gang.name for held in machine.held if held.gang.replica and held.gang.replica.service]
    match dice.randrange(12):
        case 0 if replicas:
            yield events.HandoverBegan((old := dice.choice(replicas),))
            yield events.GangCancelled(old)
            yield events.GangSubmitted(replica, instead_of=old)
            yield events.HandoverEnded()
        case 0 | 1:
            yield events.GangSubmitted(replica)
        case 2:
            yield events.GangSubmitted(replace(job, companions=LAUNCHER))
        case 3 if replicas:
            yield events.ActivityChanged(replicas[0], activities.Activity.IDLE, fresh_s=30.0)
        case _:
            yield latest.random_event(dice, machine, step)


def write_decisions(out: Path) -> None:
    dice, now = random.Random("services"), 0.0
    machine = decision_machine.Machine(earlier.scoring(earlier.RACKS[0]), CONFIG)
    journal = journals.Journal(machine, out, "events-services")
    journal.handle(events.DrainsRestored(DEBTS), now)
    for step in range(100):
        now += dice.choice((0.0, 2.0, 7.0, 15.0))
        for event in random_events(dice, machine, step):
            journal.handle(event, now)
    journal.close()
    latest.write_decisions(out)


if __name__ == "__main__":
    writers.main({"decisions": (write_decisions, "decisions")})
