"""A restart changes nothing: the same history starts and evicts the same gangs, with and without changes of leader.

A seed draws two tenants' jobs and services, notices, rollouts and drains. In one run the leader changes twice after
each step. Both must start and evict the same number of pods of each workload in every step.
"""

import functools
import os
import random
from collections import Counter
from dataclasses import replace
from typing import NamedTuple
from unittest import mock

import pytest

from scheduler.controller.lifecycle import adoptions, takeovers
from scheduler.core.model import names
from scheduler.kubectl import controls
from scheduler.programs.service.replica import saved_state
from tests.scenarios.differential import cases, node_pools, sites
from tests.scenarios.differential.cases import Workload
from tests.scenarios.differential.node_pools import name_of
from tests.scenarios.differential.service_controllers import STRATEGIES, Service
from tests.support import mock_clusters

IN_CI = (13, 19)
SEEDS = [int(seed) for seed in os.environ.get("MUSTER_SEEDS", "").split()] or range(40)

TENANTS, NODES, QUOTA = ("speech", "vision"), "aaaaa", 16
PAUSE_S, NOTICE_S = 120, 40
"""The time between two changes, in which a notice ends and a Job's back-off passes."""

pytestmark = pytest.mark.slow


class Change(NamedTuple):
    """Something that happens to a workload. In one of the two runs, the leader changes at each of `restart_s` after it.

    `rival` is a small job that arrives while pods are missing.
    """

    kind: str
    of: Workload | Service
    restart_s: tuple[int, ...] = ()
    rival: Workload | None = None


def job(name: str, tenant: str, pods: int, gpus: int = 8, priority: int = 0, notice: bool = False) -> Workload:
    more = {"labels": {names.TENANT: tenant}, "annotations": {names.NOTICE_PERIOD: f"{NOTICE_S}s"} if notice else {}}
    return Workload(name, (pods,), gpus, run_s=86_400, ignores_disruptions=True, priority=priority, **more)


def history_of(seed: int) -> list[Change]:
    """Draw more workloads than fit, whose names say nothing about their age, and what then happens to them."""
    dice, present, changes = random.Random(seed), [], []
    for name in dice.sample("abcdefghijklmnopqrstuvwxyz", 9):
        kind = (
            "create"
            if len(present) < 3
            else dice.choice(["create", "create", "drain", "drain", "recreate", "recreate", "end"])
        )
        tenant, gpus, priority = dice.choice(TENANTS), dice.choice([4, 8, 8, 8]), dice.choice([0, 0, 0, 10])
        if kind == "create" and dice.random() < 0.35:
            present.append(Service(name, 2, gpus, dice.choice([*STRATEGIES]), priority, {names.TENANT: tenant}))
        elif kind == "create":
            present.append(job(name, tenant, dice.randint(1, 2), gpus, priority, dice.random() < 0.4))
        target = present[-1] if kind == "create" else dice.choice(present)
        rival = job(name, tenant, 1, 1) if kind in ("drain", "recreate") else None
        changes.append(Change(kind, target, (dice.randrange(2, 26, 2), dice.randrange(2, PAUSE_S, 2)), rival))
        if kind == "end":
            present.remove(target)
    return changes


class Run:
    def __init__(self, site: sites.Site) -> None:
        self.site, self.jobs, self.drained, self.started = site, {}, "", set()
        self.controls, self.dead = set(), ""

    def running(self, name: str = "") -> list[mock_clusters.Item]:
        every = self.site.cluster.pods(name) if name else self.site.cluster.pods()
        return [pod for pod in every if pod["spec"].get("nodeName") and "deletionTimestamp" not in pod["metadata"]]

    def apply(self, change: Change) -> None:
        site, name = self.site, change.of.name
        if change.rival:
            self.jobs[change.rival.name] = site.add_job(replace(change.rival, submit_s=site.now + 4))
        match change.kind, change.of:
            case "create", Service():
                site.add_service(change.of)
            case "create", _:
                self.jobs[name] = site.add_job(change.of)
            case "end", Service():
                site.services[name].scale(0)
            case "end", _:
                self.jobs[name].delete()
            case "recreate", Service():
                site.services[name].restart()
            case "recreate", _:
                for pod in self.running(name):
                    node_pools.evict(site.cluster, pod, "EvictionByEvictionAPI")
            case "node dies", _ if self.dead:
                site.cluster.ready(self.dead, True)
                self.dead = ""
            case "node dies", _ if self.running(name):
                self.dead = min(self.running(name), key=name_of)["spec"]["nodeName"]
                site.cluster.ready(self.dead, False)
            case "drain", _ if self.drained:
                site.cluster.taint(self.drained, mock_clusters.CORDONED, False)
                self.drained = ""
            case "drain", _ if self.running(name):
                self.drained = min(self.running(name), key=name_of)["spec"]["nodeName"]
                site.drain(self.drained)

    async def steer(self, change: Change) -> None:
        """Use a control, or undo it if it is in force."""
        api, tenant, job = self.site.cluster.home.api, change.of.labels.get(names.TENANT), f"job/{change.of.name}"
        self.controls ^= {used := (change.kind, tenant if change.kind == "stop" else change.of.name)}
        is_on = used in self.controls
        match change.kind:
            case "stop":
                await (controls.stop(api, tenant, "") if is_on else controls.resume(api, tenant))
            case "hold":
                await (controls.hold if is_on else controls.release)(api, "default", job)
            case "priority":
                await controls.set_priority(api, "default", job, 20 if is_on else None)

    def withheld(self) -> set[str]:
        """Return the jobs that the controls name, and that do not run."""
        named = (
            (name, {("hold", name), ("stop", each.workload.labels[names.TENANT])}) for name, each in self.jobs.items()
        )
        return {name for name, own in named if own & self.controls and not self.running(name)}

    async def outcome(self, restart_s: tuple[int, ...]) -> dict[str, tuple[int, int]]:
        """Let a change take effect. Return how many pods of each workload have ever started, and how many run now."""
        for passed_s in range(0, PAUSE_S, sites.STEP_S):
            if passed_s in restart_s:
                await self.site.cluster.restart()
            await self.site.wait(sites.STEP_S)
            now = {(pod["metadata"]["labels"]["gang"], pod["metadata"]["uid"]) for pod in self.running()}
            self.started |= now
        for each in self.jobs.values():
            each.jobs[0].reset_back_off()
        started, running = (Counter(name for name, _ in pods) for pods in (self.started, now))
        return {name: (started[name], running[name]) for name in sorted(started)}


async def play(history: list[Change], restarts: bool, site: sites.Site) -> list[dict[str, tuple[int, int]]]:
    for tenant in TENANTS:
        spec = {"quotas": [{"nominal": QUOTA}], "namespaces": ["default"]}
        site.cluster.create("tenants.muster.dev", {"metadata": {"name": tenant}, "spec": spec})
    await site.wait(sites.STEP_S)
    run, outcomes = Run(site), []
    for change in history:
        run.apply(change)
        await run.steer(change)
        withheld = run.withheld() - set(outcomes[-1] if outcomes else ())
        outcomes.append(await run.outcome(change.restart_s if restarts else ()))
        assert withheld.isdisjoint(outcomes[-1])
        site.cluster.home.scheduler.loop.machine.check_invariants()
        site.cluster.home.scheduler.loop.check()
    return outcomes


def outcomes_of(history: list[Change], restarts: bool) -> list[dict[str, tuple[int, int]]]:
    # A new leader forgets the runs since the last save, and these leaders last less than the usual minute.
    with mock.patch.object(saved_state, "REST_S", 1.0):
        return sites.run(functools.partial(play, history, restarts), NODES, **cases.RECOVERING)


@pytest.mark.parametrize("seed", [pytest.param(seed, marks=[pytest.mark.proof] * (seed in IN_CI)) for seed in SEEDS])
def test_a_restart_changes_nothing_in_a_random_history(seed):
    history = history_of(seed)
    assert outcomes_of(history, True) == outcomes_of(history, False)


@pytest.mark.parametrize(
    "seed", [pytest.param(seed, marks=[pytest.mark.regression] * (seed == 6)) for seed in SEEDS[:20]]
)
def test_a_restart_changes_nothing_when_nodes_die(seed):
    history = [each._replace(kind="node dies") if each.kind == "drain" else each for each in history_of(seed)]
    assert outcomes_of(history, True) == outcomes_of(history, False)


def steered_history(seed: int) -> list[Change]:
    """Put holds, priorities and stops into a random history, and undo some of them later."""
    dice, changes, jobs, used = random.Random(-seed), [], [], []
    for change in history_of(seed):
        changes.append(change)
        if change.kind == "create" and isinstance(change.of, Workload):
            jobs.append(change.of)
        jobs = [each for each in jobs if (change.kind, change.of) != ("end", each)]
        used = [each for each in used if each.kind == "stop" or each.of in jobs]
        if used and dice.random() < 0.3:
            changes.append(used.pop(0))
        elif jobs and dice.random() < 0.6:
            restart_s = dice.choice([0, 2]), dice.randrange(4, PAUSE_S, 2)
            used.append(Change(dice.choice(["hold", "priority", "stop"]), dice.choice(jobs[-2:]), restart_s))
            changes.append(used[-1])
    return changes + used


@pytest.mark.parametrize("seed", SEEDS[:20])
def test_a_restart_changes_nothing_under_holds_priorities_and_stops(seed):
    history = steered_history(seed)
    assert outcomes_of(history, True) == outcomes_of(history, False)


def resumable_history(seed: int) -> list[Change]:
    """Draw a service and jobs that scatter over two nodes, and then larger jobs and ends. Most jobs are resumable."""
    dice, present = random.Random(seed), []
    changes = [Change("create", Service("chat", 1, 1))] * (seed % 2)
    for turn, name in enumerate(dice.sample("abcdefghijklmnopqrstuvwxyz", 9)):
        restart_s = dice.randrange(2, 60, 2), dice.randrange(2, PAUSE_S, 2)
        if turn in (3, 6, 8):
            changes.append(Change("end", present.pop(0), restart_s))
            continue
        size = dice.choice({0: [(1, 5), (1, 6)], 4: [(1, 8), (2, 7)]}.get(turn, [(1, 1), (1, 2), (1, 3)]))
        made = job(name, TENANTS[0], *size, notice=dice.random() < 0.4)
        made.annotations[names.RESUMABLE] = dice.choice(["true", "true", "true", "false"])
        present.append(made)
        changes.append(Change("create", made, restart_s))
    return changes


@pytest.mark.parametrize("seed", SEEDS[:12])
def test_a_restart_changes_nothing_for_resumable_jobs(seed):
    runs = (functools.partial(play, resumable_history(seed), restarts) for restarts in (True, False))
    with_restarts, steady = (sites.run(each, "aa", **cases.SOON) for each in runs)
    assert with_restarts == steady


OLDER, NEWER, SMALL = job("a", "vision", 2), job("b", "vision", 2, notice=True), job("small", "vision", 1, 1)
WITH_NOTICE = [
    Change("create", OLDER),
    Change("create", NEWER),
    Change("create", job("c", "speech", 2), (20, 50, 80, 110)),
]
FULL = [Change("create", OLDER), Change("create", job("b", "speech", 3))]
CURES = {
    "notice": (adoptions, "_restore_notice", WITH_NOTICE),
    "job": (takeovers, "of_workloads", [*FULL, Change("recreate", OLDER, (20,), SMALL)]),
}
"""Some histories, each with the function without which a new leader decides differently."""


@pytest.mark.regression
def test_a_notice_ends_in_the_eviction_of_the_same_gang_under_later_leaders():
    assert outcomes_of(WITH_NOTICE, True)[-1] == {"a": (2, 2), "b": (2, 0), "c": (2, 2)}


@pytest.mark.regression
@pytest.mark.parametrize("restarts", [False, True])
def test_a_missing_pod_gets_what_a_victim_leaves_over_under_any_leader(restarts):
    broken, victim = job("broken", "speech", 2), job("victim", "speech", 2)
    created = [Change("create", each) for each in (broken, victim, Service("chat", 2, 8, labels=broken.labels))]
    reclaim = Change("create", job("owner", "vision", 1), (6, 12))
    last = outcomes_of([*created, Change("drain", broken), reclaim], restarts)[-1]
    assert last == {"broken": (3, 2), "chat": (1, 1), "owner": (1, 1), "victim": (2, 0)}


@pytest.mark.parametrize("cure", CURES)
def test_the_comparison_notices_a_missing_cure(cure, monkeypatch):
    module, name, history = CURES[cure]
    steady = outcomes_of(history, False)
    assert outcomes_of(history, True) == steady
    monkeypatch.setattr(module, name, lambda *_: iter(()))
    assert outcomes_of(history, True) != steady
