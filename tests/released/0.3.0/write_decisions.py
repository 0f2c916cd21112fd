"""Writes the decision logs of release 0.3.0; see README.md."""

import random
from dataclasses import replace
from pathlib import Path
from unittest import mock

import writers

from scheduler.gang import decision_machine, effects, events, queue_config
from scheduler.model import activities, requests, time_limits
from scheduler.placement.pricing import targets

previous = writers.previous("write_decisions")
former_event = previous.random_event

# The writer of f5088670 reads these private fields, which have moved.
decision_machine.Machine._down = property(lambda self: self.capacity.health.down)
decision_machine.Machine._failed_gpus = property(lambda self: self.capacity.health.failed_gpus)
decision_machine.Machine._tainted = property(lambda self: self.capacity.health.tainted_gpus)

CONFIGS = {
    "notices": queue_config.QueueConfig("quick", preempt=True, tenants=previous.tenants(8)),
    "idle": queue_config.QueueConfig(preempt=True, limits=time_limits.TimeLimits(idle_limit_s=30.0)),
}


def random_event(dice: random.Random, machine: decision_machine.Machine, step: int) -> events.Event:
    """Draw an event that is new in this release, or one of 0.2.0. Most gangs request a notice of eviction."""
    former = former_event(dice, machine, step)
    if isinstance(former, events.GangSubmitted):
        former = replace(former, gang=replace(former.gang, notice_s=dice.choice((0.0, 30.0, 90.0))))
    running = dice.choice([held.gang.name for held in machine.held] or ["unknown"])
    node = dice.choice(machine.scoring.topology.nodes).name
    mix = targets.from_requests((requests.PodRequest(gpus=gpus), dice.randint(1, 9)) for gpus in (1, 2, 4))
    choices = (
        (30, former),
        (1, events.NodeSignalsChanged(node, *dice.sample([("xid",), ()], 2))),
        (1, events.LastRepairChanged(node, dice.choice((None, 600.0)))),
        (1, events.NoticeRestored(running, effects.Eviction.PREEMPTED, 5.0)),
        (1, events.GangLacksRetries(running)),
        (3, events.ActivityChanged(running, dice.choice(list(activities.Activity)))),
        (1, events.PreemptionPaused(f"g{step + 1}", running)),
        (1, events.ReservationUnusable(running, (0,))),
        (1, events.PodMixChanged(mix)),
    )
    return dice.choices([event for _, event in choices], [weight for weight, _ in choices])[0]


def write_decisions(out: Path) -> None:
    with mock.patch.multiple(previous, CONFIGS=CONFIGS, random_event=random_event):
        for name in CONFIGS:
            previous.write_events(out, name)
    previous.write_decisions(out)


if __name__ == "__main__":
    writers.main({"decisions": (write_decisions, "decisions")})
