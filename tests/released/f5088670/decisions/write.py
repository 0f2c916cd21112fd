"""Writes the decision logs beside this file. Run in a checkout of f5088670: ``python write.py FOLDER``.

The logs ``events-*`` are of a decision machine that gets random events of every kind. The logs ``*-test`` are of the whole
scheduler in the scenario cluster. Fleets are unpacked afterwards, so that every file is text.
"""

import random
import sys
import tempfile
import zlib
from dataclasses import replace
from pathlib import Path

import pytest
from tests.kube.days import clocks, days, towns

from scheduler.gang import decision_machine, events, queue_config
from scheduler.model import gangs, requests
from scheduler.placement import scoring_policies, scorings
from scheduler.record import journals
from scheduler.snapshot import snapshots
from tests.gang import ledger
from tests.gang import test_machine_stateful as stateful

RACKS = ([[4, 4, 4], [4, 4], [8, 2]], [[4, 4], [4, 4], [8]], [[4, 4, 4], [2, 4], [8, 2], [4]])
QUOTAS = (queue_config.Quota("ml", 12, 12), queue_config.Quota("web", 12, 4))
CONFIGS = {
    "preemption": queue_config.QueueConfig(preempt=True, shrink=True, reservation_s=20.0, patience_s=30.0),
    "quotas": queue_config.QueueConfig("quick", QUOTAS, preempt=True, shrink=True, awaits_pods=True),
    "moves": queue_config.QueueConfig("easy", defragment=True),
    "fifo": queue_config.QueueConfig("fifo", QUOTAS, reservation_s=20.0),
    "bandwidth": queue_config.QueueConfig("quick", least_bandwidth=80, patience_s=60.0),
}
SEEDS = (("preemption", 3), ("quotas", 7), ("moves", 8), ("fifo", 5), ("moves", 9), ("bandwidth", 4))
N0, N1, N2 = (f"sim-b00-r00-n0{number}" for number in range(3))
DAY = days.Day(
    "hgx-h100=3",
    [("submit", towns.Gang("low", "job", 3, 8, 0, "b")), ("pause", 30)]
    + [("submit", towns.Gang("high", "bare", 1, 8, 1000, "b")), ("pause", 60), ("end", "low"), ("end", "high")]
    + [("pause", 200), ("submit", towns.Gang("elastic", "owned", 3, 8, 0, "a", least=1)), ("pause", 30)]
    + [("submit", towns.Gang("owner", "job", 2, 4, 0, "b", level="rack")), ("pause", 60)]
    + [("submit", towns.Gang("led", "owned", 2, 2, 0, "b", driver=True)), ("pause", 60), ("lose", "owner", 0, 0)]
    + [("pause", 60), ("submit", towns.Gang("urgent", "group", 2, 8, 1000, "b")), ("pause", 120)]
    + [("submit", towns.Gang("huge", "bare", 4, 8, 0, "a")), ("broken", N0, True), ("pause", 60), ("restart",)]
    + [("pause", 30), ("broken", N0, False), ("succeed", "urgent"), ("pause", 60), ("resize", "owner", 3)]
    + [("pause", 60), ("drain", N1), ("pause", 120), ("cordon", N1, False), ("remove", N2), ("pause", 200)]
    + [("return", N2), ("pause", 100), ("end", "elastic"), ("pause", 60)],
    {"queue": "quick", "preempt": "execute", "quotas": True},
)


def scoring(racks):
    policy = scoring_policies.ScoringPolicy(metadata=scoring_policies.Metadata(name="t"), spec=scoring_policies.Spec())
    return scorings.compile_scoring(policy, stateful.fleet(racks)[0])


def random_gang(dice, name):
    kinds = dice.sample([*sorted(stateful.PODS), "node", "node", "pair", "pair", "whole"], dice.choice((1, 1, 1, 2)))
    pods = {kind: dice.choice((1, 1, 2, 2, 4)) for kind in kinds}
    gang = stateful.gang(
        name,
        pods,
        dice.choice(("", "", "", "rack", "block")),
        dice.choice(("", "rack")),
        min_member=dice.choice((0, 0, 1)),
        priority=dice.randrange(3),
        tenant=dice.choice(("ml", "ml", "web")),
        preemptible=dice.random() < 0.85,
        expected_s=dice.choice((0.0, 50.0, 500.0)),
        segment=dice.choice((None, None, *stateful.SEGMENTS)),
        spread=dice.choice((None, None, *stateful.SPREADS)),
    )
    leader = gangs.Role("leader", 1, requests.PodRequest(gpus=2), followers=gangs.Followers("rack", 1))
    extras = (
        {"balances": (gangs.Balance("rack", "even", skew=1),)},
        {"balances": (gangs.Balance("node", "soft", most=1, soft=True),)},
        {"apart": gangs.Apart("node", "alone")},
        {"replica": gangs.Replica("pool", "decode", warm=1), "serves": True},
        {"roles": (leader,), "min_member": 0},
        {"guaranteed": True},
        {"waits_in_place": True, "template": "daily"},
        {"label_rules": (gangs.LabelRule("pool", "together", tuple(pods)),)},
        {"roles_apart": (gangs.RolesApart("node", tuple(sorted(pods))),)} if len(pods) == 2 else {},
    )
    return replace(gang, **dice.choice(extras)) if dice.random() < 0.35 else gang


def random_event(dice, machine, step):
    fleet = machine.scoring.topology
    node, new = dice.choice(fleet.nodes).name, random_gang(dice, f"g{step}")
    if dice.random() < 0.3 or not len(machine.held):
        return events.GangSubmitted(new)
    holding = dice.choice(list(machine.held))
    gang, grants, name = holding.gang, holding.placement.grants, holding.gang.name
    busy, lost = fleet.nodes[grants[0].node].name, dice.randrange(len(grants))
    stays = tuple(-1 if rank == lost or rank >= len(grants) else rank for rank in range(gang.size))
    down = dice.choice(sorted(machine._down) or [node])
    broken = dice.choice(sorted(machine._failed_gpus | machine._tainted) or [(node, 0)])
    found = stateful.gang(new.name, {"whole": 1}, tenant="ml")
    foreign = f"pod/x{dice.randrange(3)}"
    choices = (
        (5, events.GangFinished(name)),
        (2, events.GangCancelled(dice.choice(sorted({*machine.queue.waiting, *machine.hidden}) or [name]))),
        (6 if machine.config.reservation_s else 1, events.Bound(name)),
        (1, events.BindFailed(name, "the claim is gone")),
        (1, events.Reconsidered(name)),
        (2, events.Adopted(found, (snapshots.Grant(fleet.row[node], 1, 1000, 1000),), ran_s=30.0, waited_s=40.0)),
        (1, events.GangHidden(found, ran_s=5.0)),
        (4, events.GangChanged(gang, stays, dice.choice(((), (lost,))), evicts=dice.random() < 0.3)),
        (2, events.Occupied(foreign, node, snapshots.Grant(0, dice.randrange(4), 1000, 500))),
        (1, events.Occupied(foreign, node, snapshots.Grant(0, 2, 1000), (ledger.TAINT,))),
        (1, events.Occupied(foreign, node, snapshots.Grant(0, cpu_milli=4000), yields=0)),
        (1, events.Ending(foreign)),
        (3, events.Vacated(foreign)),
        (1, events.NodeCordoned(node)),
        (2, events.NodeUncordoned(down)),
        (1, events.NodeFailed(busy)),
        (2, events.NodeRepaired(down)),
        (1, events.BudgetsChanged(name, dice.randrange(2), (("budget", 1),))),
        (1, events.BudgetAllows("budget", dice.randrange(2))),
        (1, events.CheckpointWritten(name, 3.0)),
        (1, events.GangEnding(name, dice.random() < 0.5)),
        (1, events.GangHangs(name, dice.random() < 0.5)),
        (1, events.FollowersAwaited(name)),
        (2, events.DeviceFailed(busy, dice.randrange(2), dice.random() < 0.7)),
        (2, events.DeviceRepaired(*broken)),
        (2, events.TopologyChanged(scoring(dice.choice(RACKS)))),
        (
            bool(machine.config.quotas),
            events.QuotasChanged((replace(QUOTAS[0], nominal=dice.randint(8, 20)), QUOTAS[1])),
        ),
        (1, events.RunTimesRestored(machine.runs.known())),
        (1, events.Tick()),
        (1, events.QueueAged()),
    )
    return dice.choices([event for _, event in choices], [weight for weight, _ in choices])[0]


def write_events(folder, name, seed, steps=110):
    dice, now = random.Random(seed), 0.0
    journal = journals.Journal(
        decision_machine.Machine(scoring(RACKS[0]), CONFIGS[name]), folder, f"events-{name}{seed}"
    )
    for step in range(steps):
        now += dice.choice((0.0, 0.5, 2.0, 7.0, 30.0 * (dice.random() < 0.3)))
        journal.handle(random_event(dice, journal.machine, step), now)
    journal.close()


def write_day(folder, day):
    settings = day.settings | {"audit_folder": str(folder)}
    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as scratch:
        towns.quiet_scheduler(patched)
        clocks.run(days._live(replace(day, settings=settings), Path(scratch)), patched)


def main(folder):
    for name, seed in SEEDS:
        write_events(folder, name, seed)
    write_day(folder, DAY)
    for path in folder.glob("*.zlib"):
        path.with_suffix("").write_bytes(zlib.decompress(path.read_bytes()))
        path.unlink()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
