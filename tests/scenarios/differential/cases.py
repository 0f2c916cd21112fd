"""Draws a cluster, its workloads and their faults from a seed."""

import math
import random
from dataclasses import dataclass, field, replace

from scheduler.core.model import names


@dataclass(frozen=True)
class Workload:
    """A Job, or a JobSet whose second stage is created when the first is ready.

    `stages` has the parallelism of each Job. With `completions` the pods are independent; otherwise they make progress
    only while all of them run. `topology` is an annotation without its prefix, and its value.
    """

    name: str
    stages: tuple[int, ...]
    gpus: int = 8
    submit_s: int = 0
    run_s: int = 120
    completions: int = 0
    retries: int = 6
    ignores_disruptions: bool = False
    topology: tuple[str, str] | None = None
    priority: int = 0
    labels: dict[str, str] = field(default_factory=dict, hash=False)
    annotations: dict[str, str] = field(default_factory=dict, hash=False)


@dataclass(frozen=True)
class Fault:
    """A drain, a lost GPU or a dead node. It hits the node of a workload's pod once that has worked for `after_s`."""

    kind: str
    workload: str
    after_s: int = 30
    lasts_s: float = math.inf


@dataclass(frozen=True)
class Case:
    """`zones` has the zone of each GPU node at the start. With a `limit`, an autoscaler adds nodes up to that number."""

    zones: str
    workloads: tuple[Workload, ...]
    faults: tuple[Fault, ...] = ()
    limit: int = 0
    settings: dict[str, int | str] = field(default_factory=dict, hash=False)


IN_A_ZONE = ("required-level", "zone")
TOPOLOGIES = (None, None, IN_A_ZONE, IN_A_ZONE, IN_A_ZONE, ("preferred-level", "zone"), ("preferred-level", "rack"))


def of(seed: int) -> Case:
    """Return the case of a seed. Every third has a pool at zero."""
    dice = random.Random(seed)
    workloads = tuple(_workload(f"w{number}", dice) for number in range(dice.randint(1, 4)))
    faults = tuple(
        Fault(dice.choice(["drain", "lost GPU"]), each.name, dice.choice([5, 40]), dice.choice([200, 900, math.inf]))
        for each in dice.choices(workloads, k=dice.randint(1, 2))
    )
    if seed % 3 == 0:
        return Case("", workloads, faults, limit=dice.choice([4, 6, 12]))
    return Case(dice.choice(["aabb", "aaabbb", "aaabbb", "aaaabb"]), workloads, faults)


RECOVERING = {"force_delete": "all"}


def with_dead_nodes(seed: int) -> Case:
    """Return the case of a seed in which each fault is the death of a node, and Muster is set to recover from that."""
    case = of(seed)
    return replace(case, faults=tuple(replace(each, kind="dead node") for each in case.faults), settings=RECOVERING)


SOON = {"move_after_s": 20, "patience_s": 20}
"""Settings with which gangs move and starve within a short case."""


def with_resumable(seed: int) -> Case:
    """Return a crowded case in which most workloads are resumable, whether or not they have the retries for that."""
    dice, workloads = random.Random(seed), []
    for number in range(9):
        pods, gpus = dice.choice([(1, 2), (1, 3), (2, 2), (1, 5), (1, 6)] if number < 5 else [(1, 8), (2, 8), (1, 4)])
        own = _workload(f"w{number}", dice)
        own = own if number == 8 else replace(own, stages=(pods,), gpus=gpus, completions=0)
        notes = {names.RESUMABLE: dice.choice(["true", "true", "true", "false"])}
        workloads.append(replace(own, submit_s=25 * number, run_s=dice.choice([90, 400]), annotations=notes))
    return Case("aa", tuple(workloads), (Fault("drain", "w6", lasts_s=200),) * (seed % 2), settings=SOON)


def with_declared_times(seed: int) -> Case:
    """Return a case of `with_resumable` with preemption, in which the longer jobs declare far more than the others."""
    case = with_resumable(seed)

    def declared(own: Workload) -> Workload:
        expected_s = own.run_s if own.run_s < 400 else 86_400
        return replace(own, annotations=own.annotations | {names.EXPECTED_S: str(expected_s)})

    return replace(case, workloads=tuple(map(declared, case.workloads)), settings=SOON | {"preempt": "execute"})


def _workload(name: str, dice: random.Random) -> Workload:
    kind, topology = dice.choice(["gang", "gang", "staged", "staged", "sweep"]), dice.choice(TOPOLOGIES)
    stages = dice.choice(
        {"gang": [(1,), (2,), (3,), (3,)], "staged": [(1, 1), (2, 1), (1, 2)], "sweep": [(2,), (7,)]}[kind]
    )
    return Workload(
        name,
        stages,
        gpus=dice.choice([2, 4, 8, 8, 8]),
        submit_s=dice.choice([0, 0, 20, 150]),
        run_s=dice.choice([60, 120, 900 if kind == "gang" else 200]),
        completions=stages[0] + 2 if kind == "sweep" else 0,
        retries=dice.choice([0, 1, 1, 2, 3, 6]),
        ignores_disruptions=dice.random() < 0.25,
        topology=None if kind == "sweep" and topology == IN_A_ZONE else topology,
    )
