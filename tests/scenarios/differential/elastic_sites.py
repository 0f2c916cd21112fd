"""Teams that submit Jobs to a pool which a model of an autoscaler grows and shrinks, and what that costs them."""

import asyncio
import contextlib
import random
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from scheduler.core.model import names
from tests.scenarios.differential import job_controllers, node_pools
from tests.scenarios.differential.cases import Workload
from tests.support import clocks, live, mock_clusters

STEP_S, IDLE_S = 10, 300
TEAMS = "a", "b", "c"

type Tenants = dict[str, mock_clusters.Item]


def quota(nominal: int, parent: str = "", **limits: int) -> mock_clusters.Item:
    return {"quotas": [{"nominal": nominal, **limits}]} | ({"parent": parent} if parent else {})


class Site:
    """A cluster in virtual time. `started` has each Job's wait for its first start, and `evictions` how often it lost pods."""

    def __init__(self, cluster: mock_clusters.MockCluster, managed: bool, limit: int) -> None:
        self.cluster, self._managed = cluster, managed
        self.autoscaler = node_pools.Autoscaler(cluster, limit)
        self.jobs: dict[str, job_controllers.Submission] = {}
        self.started: dict[str, int] = {}
        self.evictions = Counter[str]()
        self.now = self.node_s = 0
        self._whole: set[str] = set()

    def add(self, workload: Workload) -> None:
        self.jobs[workload.name] = job_controllers.Submission(self.cluster, workload, self._managed)

    def submit(self, name: str, tenant: str, pods: int = 1, gpus: int = 8, run_s: int = 10**6, **more) -> None:
        labels = {names.TENANT: tenant}
        self.add(Workload(name, (pods,), gpus, self.now, run_s, ignores_disruptions=True, labels=labels, **more))

    async def run(self, seconds: int) -> None:
        for _ in range(seconds // STEP_S):
            node_pools.schedule(self.cluster)
            self.cluster.control()
            for name, job in self.jobs.items():
                self._step(name, job)
            self.autoscaler.step(self.now)
            self.node_s += STEP_S * self.autoscaler.count_paid()
            await asyncio.sleep(STEP_S)
            self.now += STEP_S

    async def start(self, name: str, *arguments, most_s: int = 900, **more) -> int:
        """Submit a Job, and return how long it has waited for its start."""
        self.submit(name, *arguments, **more)
        end = self.now + most_s
        while name not in self.started:
            assert self.now < end, f"{name} does not start"
            await self.run(STEP_S)
        return self.started[name]

    def _step(self, name: str, job: job_controllers.Submission) -> None:
        job.step(self.now, STEP_S)
        if job.end:
            return
        if len(job.running()) == job.workload.stages[0]:
            self.started.setdefault(name, self.now - job.workload.submit_s)
            self._whole.add(name)
            job.jobs[0].reset_back_off()
        elif name in self._whole:
            self._whole.remove(name)
            self.evictions[name] += 1


@contextlib.asynccontextmanager
async def _site(
    folder: Path, tenants: Tenants, managed: bool, limit: int, fixed: int, **settings
) -> AsyncIterator[Site]:
    async with live.cluster(folder, "") as home:
        home.server.controllers.names -= {"scheduler"}  # it binds only pinned pods
        cluster = mock_clusters.MockCluster(home, {})
        cluster.install()
        node_pools.join(cluster, node_pools.new_node("system", "a", gpus=0))
        for number in range(fixed):
            node_pools.join(cluster, node_pools.new_node(f"fixed-{number}", "a"))
        for name, spec in tenants.items():
            cluster.create(
                "tenants.muster.dev", {"metadata": {"name": name}, "spec": {"namespaces": ["default"]} | spec}
            )
        if managed:
            await home.manage()
            cluster.settings = {"node_autoscaler": "karpenter"} | settings
            await home.start(**cluster.settings)
        yield Site(cluster, managed, limit)


def play(
    scene: Callable[[Site], Awaitable[None]],
    tenants: Tenants,
    *,
    managed: bool = True,
    limit: int = 100,
    fixed: int = 0,
    boot_s: int = 60,
    **settings,
) -> Site:
    """Play a scene on a pool of at most `limit` nodes, of which `fixed` exist at first and are never removed."""

    async def run(folder: Path) -> Site:
        async with _site(folder, tenants, managed, limit, fixed, **settings) as site:
            await scene(site)
            return site

    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as folder:
        mock_clusters.quiet_scheduler(patched)
        patched.setattr(node_pools, "BOOT_S", boot_s)
        patched.setattr(node_pools, "IDLE_S", 10**9 if fixed else IDLE_S)
        return clocks.run(run(Path(folder)), patched)


@dataclass(frozen=True)
class Costs:
    jobs: int = 0
    evictions: int = 0
    waited_s: int = 0
    node_s: int = 0

    def __add__(self, other: Costs) -> Costs:
        return Costs(*(own + vars(other)[name] for name, own in vars(self).items()))


def draw_tenants(dice: random.Random) -> Tenants:
    """Draw flat or nested Tenants, some of which lend little. None has a borrowing limit, which kube-scheduler lacks."""
    parent = dice.choice(["", "", "department"])
    tenants: Tenants = {parent: {}} if parent else {}
    for team in TEAMS:
        nominal = dice.choice([8, 16, 32, 64])
        lends = dice.choice([{}, {}, {"lendingLimit": 0}, {"lendingLimit": nominal // 2}])
        tenants[team] = quota(nominal, parent * (team != TEAMS[0]), **lends)
    return tenants


def draw_jobs(dice: random.Random, count: int) -> list[Workload]:
    sizes = (1, 1), (1, 2), (1, 4), (1, 8), (1, 8), (2, 8), (2, 8), (4, 8)
    return [
        replace(
            Workload(
                f"w{number}", (pods,), gpus, dice.randrange(0, 150 * count, STEP_S), dice.choice([450, 900, 1800])
            ),
            ignores_disruptions=True,
            labels={names.TENANT: dice.choice((TEAMS[0], *TEAMS))},
        )
        for number, (pods, gpus) in enumerate(dice.choices(sizes, k=count))
    ]


def costs(seed: int, managed: bool, jobs: int = 25, limit: int = 100) -> Costs:
    """Run the drawn Jobs until all have completed and their nodes are gone. Every other seed has a change of leader."""
    dice = random.Random(seed)
    tenants, workloads, boot_s = draw_tenants(dice), draw_jobs(dice, jobs), dice.choice([60, 180, 240])

    async def scene(site: Site) -> None:
        for each in workloads:
            site.add(each)
        await site.run(75 * jobs)
        if managed and seed % 2:
            await site.cluster.restart()
        while site.autoscaler.count_paid() or not all(job.end for job in site.jobs.values()):
            assert site.now < 1200 * jobs, "a Job hangs, or a node stays"
            await site.run(STEP_S)

    site = play(scene, tenants, managed=managed, limit=limit, boot_s=boot_s)
    assert {job.end for job in site.jobs.values()} == {"Completed"}
    return Costs(jobs, site.evictions.total(), sum(site.started.values()), site.node_s)
