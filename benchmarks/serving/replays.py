"""Scales eight services by two request traces beside training gangs, under Muster and under models of kube-scheduler.

Time passes in minutes. Muster's side is the decision machine and its order of scale-downs. It has the default settings,
but does not preempt, because the peers do not.
"""

import functools
import itertools
import random
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import numpy as np

from benchmarks import figure, inputs
from benchmarks.serving import kube_models, traces
from benchmarks.serving.kube_models import NODE_GPUS, Work
from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.model import fabrics, gangs, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import scale_downs, scorings
from scheduler.core.snapshot import topologies
from scheduler.inputs import policies
from scheduler.programs.service import config, queue_settings
from scheduler.programs.service.loop import mix_updates
from simulator.trace import pools

SEEDS, MINUTES, WARM_UP = 3, 360, 60
ZONES = {f"node-{number:02}": "abc"[number % 3] for number in range(32)}

SERVICES = ((1, 16), (1, 8), (1, 4), (2, 12), (2, 6), (4, 6), (4, 3), (8, 4))
"""The GPUs of a replica, and the replicas in the trace's busiest minute. Each service keeps at least two."""

LOADS = {"light": 0.25, "heavy": 0.5}
"""The share of the cluster's GPU time that training gangs request."""

MUSTER = "Muster"


class Demand(NamedTuple):
    """The replicas that each service wants by minute, and the gangs that arrive in each minute with their run times."""

    replicas: list[list[int]]
    arrivals: Mapping[int, list[tuple[Work, int]]]


@functools.cache
def _request_loads(folder: Path) -> list[np.ndarray]:
    """Return each trace's tokens by minute, as a share of its busiest minute."""
    tokens = (
        np.bincount((each.arrival_s // 60).astype(int), each.prompt_tokens + each.output_tokens)
        for each in traces.requests(folder)
    )
    return [each / each.max() for each in tokens]


def demand(folder: Path, load: float, seed: int) -> Demand:
    """Start each service at a random minute of its trace, which repeats, and draw gangs from the Venus trace."""
    dice, replicas, arrivals = random.Random(seed), [], defaultdict(list)
    for (_, peak), shares in zip(SERVICES, itertools.cycle(_request_loads(folder)), strict=False):
        wanted = np.ceil(peak * np.resize(np.roll(shares, dice.randrange(len(shares))), MINUTES)).astype(np.int32)
        replicas.append(pools.settle(np.maximum(2, wanted), pools.Capacity()).tolist())
    for minute, work, minutes in traces.draw_jobs(folder, dice, load * len(ZONES), MINUTES):
        arrivals[minute].append((work, minutes))
    return Demand(replicas, arrivals)


class Muster:
    def __init__(self) -> None:
        nodes = {name: catalog.build_node_of_model("hgx-h100", name) for name in ZONES}
        self._fleet = topologies.compile_topology(
            fabrics.build_from_domain_paths(nodes, {name: (ZONES[name],) for name in ZONES}, ("zone",))
        )
        scoring = scorings.compile_scoring(policies.load(policies.DEFAULT), self._fleet)
        self._machine = decision_machine.Machine(scoring, queue_settings.of(config.Config(preempt="offer")))
        self._mixes = mix_updates.MixUpdates()
        self._work: dict[str, Work] = {}

    def submit(self, work: Work, now: float) -> None:
        self._work[work.name] = work
        roles = (gangs.Role("pod", work.pods, requests.PodRequest(gpus=work.gpus)),)
        replica = (
            gangs.Replica("", service=gangs.ServiceName("ml", "Deployment", work.service)) if work.service else None
        )
        gang = gangs.Gang(work.name, roles, priority=1000 if replica else 0, replica=replica, serves=bool(replica))
        self._handle(events.GangSubmitted(gang, queued_us=int(now * 1e6) + len(self._work)), now)

    def end(self, work: Work, now: float) -> None:
        self._handle((events.GangCancelled if work.service else events.GangFinished)(work.name), now)

    def placed(self, now: float) -> Mapping[Work, list[str]]:
        self._handle(events.QueueAged(), now)
        machine = self._machine
        return {
            self._work[each.gang.name]: machine.capacity.node_names_of(each.placement.grants)
            for each in machine.placed_gangs
        }

    def removal_order(self, newest_first: list[Work]) -> list[Work]:
        placed_gangs, candidates = self._machine.placed_gangs, []
        for work in newest_first:
            [node] = placed_gangs[work.name].placement.nodes
            alone = all(self._work[each.gang.name].service == work.service for each in placed_gangs.on_node(node))
            candidates.append(scale_downs.Replica(node, work.gpus, alone))
        return [
            newest_first[index]
            for index in scale_downs.replica_removal_order(self._machine.snapshot, candidates, "redundant")
        ]

    def _handle(self, event: events.Event, now: float) -> None:
        for effect in self._machine.handle(event, now):
            if isinstance(effect, effects.Start):
                self._handle(events.Bound(effect.gang.name), now)
        if update := self._mixes.after(event, self._fleet):
            self._handle(update, now)


def replayed(wanted: Demand, scheduler: Muster | kube_models.KubeScheduler) -> Counter[str]:
    """Return the sums over the minutes after the warm-up. A gang that never starts waits until the end."""
    replicas: list[list[Work]] = [[] for _ in SERVICES]
    minutes_left: dict[Work, int] = {}
    sums, numbers, placed = Counter[str](), itertools.count(), {}
    for minute in range(MINUTES):
        now = 60.0 * minute
        for service, own in enumerate(replicas):
            count = wanted.replicas[service][minute]
            while len(own) < count:
                own.insert(0, Work(f"replica-{next(numbers)}", f"service-{service}", 1, SERVICES[service][0]))
                scheduler.submit(own[0], now)
            if len(own) > count:
                running = scheduler.removal_order([each for each in own if each in placed])
                for work in [*(each for each in own if each not in placed), *running][: len(own) - count]:
                    own.remove(work)
                    scheduler.end(work, now)
        for work in [each for each, left in minutes_left.items() if not left]:
            del minutes_left[work]
            scheduler.end(work, now)
        for work, minutes in wanted.arrivals.get(minute, ()):
            minutes_left[work] = minutes
            scheduler.submit(work, now)
        placed = dict(scheduler.placed(now))
        minutes_left = {work: left - (work in placed) for work, left in minutes_left.items()}
        if minute >= WARM_UP:
            sums["minutes"] += 1
            sums["surviving"] += sum(
                len({ZONES[placed[each][0]] for each in own if each in placed}) > 1 for own in replicas
            )
            sums["free"] += len(ZONES.keys() - itertools.chain(*placed.values()))
            sums["missing"] += sum(each not in placed for own in replicas for each in own)
            sums["waiting"] += sum(work not in placed for work in minutes_left if work.gpus == NODE_GPUS)
            sums["gangs"] += sum(work.gpus == NODE_GPUS for work, _ in wanted.arrivals.get(minute, ()))
    return sums


def measurements(given: Path | None, seeds: int = SEEDS) -> Iterator[tuple[str, figure.Measurement]]:
    @functools.cache
    def total(load: str, name: str) -> Counter[str]:
        sums = Counter[str]()
        for seed in range(seeds):
            scheduler = (
                Muster() if name == MUSTER else kube_models.KubeScheduler(kube_models.PROFILES[name], ZONES, seed)
            )
            sums += replayed(demand(inputs.traces(given), LOADS[load], seed), scheduler)
        return sums

    def mean(load: str, name: str, key: str, per: str, factor: float) -> float:
        return factor * total(load, name)[key] / total(load, name)[per]

    def against(load: str, name: str, key: str) -> float:
        return 100 * total(load, MUSTER)[key] / total(load, name)[key]

    measures = {
        "surviving services": ("surviving", "minutes", 100 / len(SERVICES)),
        "free nodes": ("free", "minutes", 1),
        "missing replica-minutes": ("missing", "minutes", 60),
        "wait of gangs of whole nodes": ("waiting", "gangs", 1),
    }
    for load in LOADS:
        yield (
            f"survival against default scoring: {load}",
            functools.partial(against, load, "default scoring", "surviving"),
        )
        yield f"free nodes against MostAllocated: {load}", functools.partial(against, load, "MostAllocated", "free")
        for measure, name in itertools.product(measures, (MUSTER, *kube_models.PROFILES)):
            yield f"{measure}: {load}, {name}", functools.partial(mean, load, name, *measures[measure])
