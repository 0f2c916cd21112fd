"""Capacity answers: whether as many replicas start as were counted, beside counting free GPUs, and how long an answer takes."""

import functools
import random
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace

import numpy as np

from benchmarks import figure
from scheduler.core.forecast import capacities
from scheduler.core.gang import decision_machine, events, queue_config
from scheduler.core.gang.parts import placed_gang_tables
from scheduler.core.model import gangs, requests
from scheduler.core.placement import scorings
from scheduler.core.placement.pricing import targets
from scheduler.core.snapshot import topologies
from scheduler.inputs import policies
from simulator.fleet import fleets

STATES = 100
QUESTIONS = 200
FULL_ROUNDS = 50
"""Rounds of questions on a fleet that has no room for all replicas."""

RUNS = 5
"""Equal runs, as `clock.processor_of` has rounds: other programs may hold the cores."""

WAITING = 20
"""Gangs of 64 pods that wait for room, where an answer follows the queue."""

MOST = 100
TARGET = targets.build_workload_from_requests(((requests.PodRequest(gpus=8), 1), (requests.PodRequest(gpus=1), 4)))


def gang(name: str, pods: int, gpus: int, required: str = "") -> gangs.Gang:
    """Return a gang of equal pods."""
    role = gangs.Role("worker", pods, requests.PodRequest(gpus=gpus, cpu_milli=1000))
    return gangs.Gang(name, (role,), constraint=gangs.TopologyConstraint(required))


REPLICAS = (gang("replica", 2, 8, "rack"), gang("replica", 2, 8), gang("replica", 1, 8), gang("replica", 2, 4, "rack"))


def busy(fleet: str, share: float, seed: int) -> decision_machine.Machine:
    """Return a machine on which gangs of many sizes have come and gone until about this share of the GPUs is in use."""
    dice = random.Random(seed)
    topology = topologies.compile_topology(fleets.read(fleet))
    scoring = scorings.compile_scoring(policies.load("muster"), topology, TARGET)
    machine = decision_machine.Machine(scoring, queue_config.QueueConfig())
    running, number = [], 0
    while machine.snapshot.free_gpu_count > (1 - share) * topology.total_gpus or number < len(topology.nodes):
        number += 1
        gpus = dice.choice((1, 1, 2, 4, 8, 8))
        running.append(gang(f"g{number}", dice.choice((1, 2, 4)) if gpus == 8 else 1, gpus))
        machine.handle(events.GangSubmitted(running[-1]), number)
        if machine.snapshot.free_gpu_count < (1 - share) * topology.total_gpus or dice.random() < 0.3:
            ended = running.pop(dice.randrange(len(running)))
            machine.handle(events.GangFinished(ended.name), number)
    return machine


@dataclass(frozen=True, slots=True)
class Right:
    """States in which an answer was what then really started."""

    counted: int
    by_gpus: int
    over_promised: int


@functools.cache
def right() -> Right:
    """Ask in random states of 80 nodes, then submit the replicas."""
    counted = by_gpus = over = 0
    for seed in range(STATES):
        machine, asked = busy("80x8", random.Random(seed).uniform(0.5, 0.98), seed), REPLICAS[seed % len(REPLICAS)]
        answer, guess = (
            capacities.count_copies_startable_now(machine, asked, MOST),
            machine.snapshot.free_gpu_count // asked.gpus,
        )
        started = 0
        while started < MOST:
            name = f"real-{started}"
            machine.handle(
                events.GangSubmitted(gangs.Gang(name, asked.roles, constraint=asked.constraint)), machine.now
            )
            if name not in machine.placed_gangs:
                break
            started += 1
        counted += answer == started
        by_gpus += min(guess, MOST) == started
        over += min(guess, MOST) > started
    return Right(counted, by_gpus, over)


@functools.cache
def latencies() -> tuple[float, ...]:
    """Return the milliseconds of processor time of each answer on 5,000 nodes."""
    machine, spent = busy("5000x8", 0.9, 1), []
    for number in range(QUESTIONS):
        began = time.thread_time()
        capacities.count_copies_startable_now(machine, REPLICAS[number % len(REPLICAS)], MOST)
        spent.append(1000 * (time.thread_time() - began))
    return tuple(spent)


@functools.cache
def full_latencies(waiting: int = 0) -> tuple[float, ...]:
    """Return the milliseconds of processor time of each answer that also says what the next replica lacks and when.

    Equal runs ask the same questions in the same states. The least time of each counts: other programs only slow it.
    """
    machine = busy("5000x8", 0.99, 1)
    for number in range(waiting):
        machine.handle(events.GangSubmitted(gang(f"large-{number}", 64, 8)), machine.now)
    return tuple(np.min([_full_run(machine.copy()) for _ in range(RUNS)], axis=0).tolist())


def _full_run(machine: decision_machine.Machine) -> list[float]:
    """Time each answer on a full fleet, from a copy that has not answered yet.

    Before each question one gang ends and its like comes: no answer is that of an earlier question.
    """
    machine.placed_gang_table_cache, spent = placed_gang_tables.TableCache(), []
    for number, asked in enumerate(REPLICAS * FULL_ROUNDS):
        [ended, *_] = machine.placed_gangs
        machine.handle(events.GangFinished(ended.gang.name), machine.now + 1)
        machine.handle(events.GangSubmitted(replace(ended.gang, name=f"next-{number}")), machine.now)
        began = time.thread_time()
        capacities.forecast_capacity_for_copies(machine, asked, MOST)
        spent.append(1000 * (time.thread_time() - began))
    return spent


def measurements() -> Iterator[tuple[str, figure.Measurement]]:
    """Yield the figures."""
    yield "right answers, of 100", lambda: right().counted
    yield "right answers by free GPUs, of 100", lambda: right().by_gpus
    yield "promises too many by free GPUs, of 100", lambda: right().over_promised
    yield "capacity answer, median", lambda: float(np.median(latencies()))
    yield "capacity answer, p99", lambda: float(np.percentile(latencies(), 99))
    yield "capacity answer with the next start, full fleet, median", lambda: float(np.median(full_latencies()))
    yield "capacity answer with the next start, full fleet, p99", lambda: float(np.percentile(full_latencies(), 99))
    yield "the same behind 20 gangs that wait, median", lambda: float(np.median(full_latencies(WAITING)))
    yield "the same behind 20 gangs that wait, p99", lambda: float(np.percentile(full_latencies(WAITING), 99))
