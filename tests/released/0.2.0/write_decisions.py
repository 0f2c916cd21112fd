"""Writes the decision logs of release 0.2.0; see README.md.

The logs ``events-*`` are of a decision machine that gets random events of every kind. The logs ``*-test`` are of the whole
scheduler in the scenario cluster. Fleets are unpacked afterwards, so that every file is text.
"""

import random
from dataclasses import replace
from pathlib import Path

import writers

from scheduler import policies
from scheduler.gang import decision_machine, effects, events, queue_config
from scheduler.gang.tenants import fair_shares, specs
from scheduler.model import advance_reservations, time_limits
from scheduler.placement import scoring_policies
from scheduler.record import journals

earlier = writers.earlier("decisions/write")

EPOCH_S = 1_800_000_000.0


def tenants(nominal: int) -> tuple[specs.Tenant, ...]:
    """Return two teams that borrow from their parent, and one beside it that lends little."""
    return (
        specs.Tenant("lab", quotas=(specs.GpuQuota(nominal=specs.Amount(80, percent=True)),), half_life_s=120.0),
        specs.Tenant("ml", "lab", 1.0, (specs.GpuQuota(nominal=specs.Amount(nominal)),)),
        specs.Tenant("web", "lab", 3.0, (specs.GpuQuota(nominal=specs.Amount(2), borrowing_limit=specs.Amount(16)),)),
        specs.Tenant(
            "ops",
            quotas=(specs.GpuQuota(nominal=specs.Amount(4), lending_limit=specs.Amount(2)),),
            times=time_limits.TimeLimits(limit_s=150.0),
        ),
    )


CONFIGS = {
    "tenants": queue_config.QueueConfig("quick", preempt=True, shrink=True, tenants=tenants(4)),
    "limits": queue_config.QueueConfig(preempt=True, limits=time_limits.TimeLimits(15.0, 60.0, 240.0)),
    "calendar": queue_config.QueueConfig("quick", preempt=True, tenants=tenants(12), patience_s=90.0),
    "backfill": queue_config.QueueConfig("backfill"),
}


def calendar(dice: random.Random, now: float, step: int) -> events.CalendarChanged:
    """Reserve a rack for maintenance, and GPUs for a tenant."""
    start, rack = EPOCH_S + now + 30, f"r{dice.randrange(3)}"
    reservations = (
        advance_reservations.AdvanceReservation(f"repair{step}", start, start + 60, domains=(rack,), drain_s=20.0),
        advance_reservations.AdvanceReservation(f"demo{step}", start + 40, start + 120, "web", gpus=4, drain_s=10.0),
    )
    return events.CalendarChanged(reservations, EPOCH_S)


def random_event(dice: random.Random, machine: decision_machine.Machine, step: int) -> events.Event:
    """Draw an event that is new in this release, a gang that competes for whole GPUs, or an event of f5088670."""
    gang = earlier.stateful.gang(
        f"g{step}",
        {dice.choice(("pair", "node")): dice.choice((1, 1, 2))},
        tenant=dice.choice(("ml", "ml", "web", "web", "ops")),
        priority=dice.choice((0, 0, 0, 1)),
        expected_s=dice.choice((0.0, 20.0, 200.0)),
        policy=dice.choice(("", "", "spread")),
    )
    running = dice.choice([held.gang.name for held in machine.held] or ["unknown"])
    spread, packing = (scoring_policies.plain(policies.load(name)) for name in ("least-allocated", "best-fit"))
    assignment = scoring_policies.Assignment(dice.choice((None, packing)), {"spread": spread}, {"web": "spread"})
    has_tenants = bool(machine.config.tenants)
    choices = (
        (18, earlier.random_event(dice, machine, step)),
        (9, events.GangSubmitted(gang)),
        (2, events.GangSubmitted(replace(gang, time_limit_s=80.0, soft_limit_s=40.0))),
        (6, events.GangFinished(running)),
        (7, events.Tick()),
        (1, events.EvictionRequested(running, effects.Eviction.NOT_BOUND, "no node", dice.choice((None, ("uid",))))),
        (1, events.PoliciesChanged(assignment)),
        (has_tenants, events.TenantsChanged(tenants(dice.randint(2, 12)))),
        (has_tenants, events.PastUseRestored((fair_shares.PastUse("ml", 9000),))),
    )
    return dice.choices([event for _, event in choices], [weight for weight, _ in choices])[0]


def write_events(out: Path, name: str) -> None:
    dice, now = random.Random(name), 0.0
    machine = decision_machine.Machine(earlier.scoring(earlier.RACKS[0]), CONFIGS[name])
    journal = journals.Journal(machine, out, f"events-{name}")
    for step in range(120):
        now += dice.choice((0.0, 2.0, 7.0, 15.0))
        reserves = name in ("calendar", "backfill") and step % 35 == 15
        journal.handle(calendar(dice, now, step) if reserves else random_event(dice, machine, step), now)
    journal.close()


def write_decisions(out: Path) -> None:
    for name in CONFIGS:
        write_events(out, name)
    earlier.main(out)


if __name__ == "__main__":
    writers.main({"decisions": (write_decisions, "decisions")})
