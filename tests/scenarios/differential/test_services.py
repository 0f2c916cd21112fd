"""No service has fewer ready replicas for long with Muster than without, unless its pods name an administrator's setting.

A seed draws four changes: rollouts, scaling, a deleted pod, a drain, the loss of a zone, or an outage of Muster. Then
it halves or doubles the size of one service's replicas. No service may have fewer ready replicas than without Muster
for more than a minute, unless it needs further GPUs and its pods name `--preempt`.
"""

import functools
import itertools
import os
import random
from dataclasses import dataclass
from typing import NamedTuple

import pytest

from scheduler.controller.lifecycle.phases import replica_starts
from scheduler.controller.lifecycle.services import bypassing_pods, replica_sizes, vacancies
from scheduler.core.model import health_signals
from scheduler.inputs.node_rules import served_pools
from tests.scenarios.differential import false_signals, node_pools, sites
from tests.scenarios.differential.cases import Workload
from tests.scenarios.differential.node_pools import name_of
from tests.scenarios.differential.service_controllers import RECREATE, STATEFUL, STRATEGIES, Controller, Service
from tests.support import mock_clusters

IN_CI = (1, 2)
SEEDS = [int(seed) for seed in os.environ.get("MUSTER_SEEDS", "").split()] or range(20)

LONG_S, PAUSE_S, SAMPLE_S = 60, 100, 4
"""How long a service may lag, the time between two changes, and the interval at which replicas are counted."""

SETTING = "--preempt"

pytestmark = pytest.mark.slow


class Change(NamedTuple):
    """Something that happens to a service. A drain or the loss of a zone hits wherever most of its replicas are."""

    kind: str
    service: str
    replicas: int = 0
    gpus: int = 0


@dataclass(frozen=True)
class Case:
    services: tuple[Service, ...]
    jobs: tuple[Workload, ...]
    changes: tuple[Change, ...]
    preempt: str = "offer"
    nodes: str = "aabbcc"
    placement: str = "spread"
    pause_s: int = PAUSE_S


class Sample(NamedTuple):
    """`owed` replicas need no preemption: the service wants them, and has had GPUs for them since the last fault."""

    ready: int
    owed: int
    names_setting: bool


def case_of(seed: int) -> Case:
    """Draw services that fit in two zones, and enough lower-priority jobs to take every GPU that is given up."""
    dice = random.Random(seed)
    services = tuple(
        Service(f"s{number}", dice.randint(2, 3), gpus, dice.choice([*STRATEGIES]), priority=1000)
        for number, gpus in enumerate(dice.choice([(8,), (4, 1), (4, 2), (2, 1, 1)]))
    )
    pods, gpus = dice.choice([(8, 8), (10, 4)])
    jobs = (
        Workload("gang", (2,), submit_s=30, run_s=dice.choice([150, 9000]), retries=99),
        Workload("sweep", (pods,), gpus, 34, dice.choice([150, 9000]), completions=99, retries=99),
    )
    kinds = dice.sample(["rollout", "rollout", "scale", "scale", "delete", "drain", "zone", "outage"], 4)
    changes = tuple(Change(kind, dice.choice(services).name, dice.randint(0, 4)) for kind in kinds)
    preempt, resized = dice.choice(["offer", "execute"]), dice.choice(services)
    size = dice.choice([gpus for gpus in (resized.gpus // 2, resized.gpus * 2) if 1 <= gpus <= 8])
    resize = Change("resize", resized.name, resized.replicas * resized.gpus // size, size)
    return Case(services, jobs, (*changes, resize), preempt)


async def apply(site: sites.Site, change: Change) -> list[str]:
    """Make a change, and return the nodes that it takes out of service."""
    cluster, service = site.cluster, site.services[change.service]
    if change.kind == "outage":
        await cluster.home.stop()
    if change.kind == "rollout":
        service.restart()
    elif change.kind == "resize":
        service.restart(replicas=change.replicas, gpus=change.gpus)
    elif change.kind == "scale":
        service.scale(change.replicas)
    elif not service.ready():
        return []
    elif change.kind == "drain":
        [(node, _)] = service.nodes().most_common(1)
        site.drain(node)
        return [node]
    elif change.kind == "zone":
        [(zone, _)] = sites.zones(service).most_common(1)
        lost = [node for node in map(name_of, cluster.of("nodes")) if node[0] == zone]
        for node in lost:
            cluster.ready(node, False)
        await site.wait(sites.STEP_S)
        for pod in (pod for node in lost for pod in node_pools.pods_on(cluster, node)):
            cluster.delete("pods", name_of(pod), 0)
        return lost
    else:
        cluster.delete("pods", name_of(service.ready()[0]))
    return []


def names_setting(site: sites.Site, name: str) -> bool:
    pending = (pod for pod in site.services[name].active() if not pod["spec"].get("nodeName"))
    return any(SETTING in each.get("message", "") for pod in pending for each in pod["status"].get("conditions", ()))


def replicas_on_own_gpus(controller: Controller, change: Change) -> int:
    """Return how many replicas can run after a change on the GPUs that a service has before it."""
    service, ready = controller.service, len(controller.ready())
    if (change.kind, change.service) != ("resize", service.name):
        return ready
    fitting = sum(count * service.gpus // change.gpus for count in controller.nodes().values())
    # The other strategies add replicas before they remove any.
    return fitting if service.strategy == RECREATE else min(fitting, ready)


async def play(case: Case, site: sites.Site) -> dict[str, list[Sample]]:
    """Apply the changes one after the other. Nodes and Muster come back before the next."""
    for job in case.jobs:
        site.add_job(job)
    samples: dict[str, list[Sample]] = {site.add_service(each).service.name: [] for each in case.services}
    await site.wait(50)
    for change in case.changes:
        had = {name: replicas_on_own_gpus(service, change) for name, service in site.services.items()}
        lost = await apply(site, change)
        for _ in range(0, case.pause_s, SAMPLE_S):
            await site.wait(SAMPLE_S)
            for name, service in site.services.items():
                owed = min(service.service.replicas, int(had[name] > 1) if lost else had[name])
                samples[name].append(Sample(len(service.ready()), owed, names_setting(site, name)))
        for node in lost:
            site.cluster.ready(node, True)
            site.cluster.taint(node, mock_clusters.CORDONED, False)
        if change.kind == "outage":
            await site.cluster.restart()
    return samples


def worse(case: Case) -> dict[str, str]:
    """Return the services that lag for long without an excuse, with their ready replicas in both runs."""
    without, managed = (
        sites.run(
            functools.partial(play, case), case.nodes, each, preempt=case.preempt, service_placement=case.placement
        )
        for each in (False, True)
    )
    found = {}
    for name, samples in managed.items():
        excused = (case.preempt != "execute" and each.names_setting and each.ready >= each.owed for each in samples)
        lags = (
            own.ready < other.ready and not excuse
            for own, other, excuse in zip(samples, without[name], excused, strict=True)
        )
        if any(lagging and len(list(run)) * SAMPLE_S > LONG_S for lagging, run in itertools.groupby(lags)):
            found[name] = " instead of ".join(
                "".join(str(each.ready) for each in own) for own in (samples, without[name])
            )
    return found


@pytest.mark.parametrize("seed", [pytest.param(seed, marks=[pytest.mark.proof] * (seed in IN_CI)) for seed in SEEDS])
def test_no_service_of_a_random_case_fares_worse(seed):
    found = worse(case := case_of(seed))
    assert not found, f"{found} in {case}"


SWEEP = (Workload("sweep", (4,), 4, 30, 9000, completions=99, retries=99),)
CURES = {"rollout": (vacancies, "reserve"), "zone": (served_pools, "replica")}
"""Some changes, each with the function without which a service suffers from it."""


@pytest.mark.parametrize("change", CURES)
def test_the_comparison_notices_a_missing_cure(change, monkeypatch):
    case = Case((Service("chat", 2, 4, RECREATE, priority=1000),), SWEEP, (Change(change, "chat"),), nodes="ab")
    assert not worse(case)
    monkeypatch.setattr(*CURES[change], lambda *_: False if change == "rollout" else None)
    assert worse(case)


@pytest.mark.parametrize(
    ("old", "new", "cure"),
    [(2, 1, (replica_sizes, "awaited", lambda *_: 0)), (1, 2, (replica_starts, "_waiting", lambda *_: []))],
)
def test_the_comparison_notices_a_resize_that_loses_gpus(old, new, cure, monkeypatch):
    chat = Service("chat", old, 8 // old, RECREATE, priority=1000)
    case = Case((chat,), SWEEP, (Change("resize", "chat", new, 8 // new),), nodes="a")
    assert not worse(case)
    monkeypatch.setattr(*cure)
    assert worse(case)


def test_the_comparison_notices_the_loss_of_the_gpus_that_a_growing_replica_leaves(monkeypatch):
    chat = Service("chat", 4, 4, STATEFUL, priority=1000)
    case = Case((chat,), SWEEP, (Change("resize", "chat", 2, 8),), nodes="aa", placement="pack", pause_s=2 * PAUSE_S)
    assert not worse(case)
    monkeypatch.setattr(bypassing_pods, "reserve_former_place", lambda *_: ())
    assert worse(case)


@pytest.mark.parametrize("seed", range(6))
def test_false_signals_harm_no_service(monkeypatch, seed):
    false_signals.draw(monkeypatch, seed)
    assert not worse(case_of(seed))


@pytest.mark.parametrize(("conditions", "notices"), [(["a0"], []), ([], ["a0"])])
def test_the_comparison_notices_a_hint_that_closes_its_node(monkeypatch, conditions, notices):
    false_signals.add(monkeypatch, conditions.__contains__, notices.__contains__)
    case = Case((Service("chat", 3, 8),), (), (Change("delete", "chat"),), nodes="aaa")
    assert not worse(case)
    monkeypatch.setattr(health_signals, "BUILT_IN", health_signals.build_signal_action_table("strict"))
    assert worse(case)
