"""Gangs and nodes come and go for a long time, beside two replicas of Muster whose memory must stay level.

The leader is killed during the warm-up: a restart later on would hide what a process had gathered until then.
"""

import asyncio
import contextlib
import functools
import itertools
import random
import statistics
import time
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from benchmarks import figure
from benchmarks.cluster import jobs, product, stock, usage
from scheduler.common.apiserver import client, errors, paths
from scheduler.core.model import claims, names
from tests.live import sites
from tests.testbed import clusters
from tests.testbed.fleet import create, presets
from tests.testbed.parts import kwok

MINUTES = 60.0
WARM_UP, WINDOW = 1 / 6, 1 / 12
"""Shares of the run: ten minutes of an hour, and the five whose median is compared with that of the last five."""

SPACE = "churn"
GANG_S, RACK_S, SAMPLE_S, REPORT_S = 1.0, 30.0, 2.0, 60.0
GANGS, RACKS, RACK_NODES = 30, 16, 4
"""So many exist at a time. The gangs ask for about as many GPUs as there are, so that some have to wait."""

ROLES = ("leader", "standby")


@dataclass(frozen=True, slots=True)
class Sample:
    """The anonymous MiB of each of `ROLES` with all its processes, so many seconds into the run."""

    seconds: float
    mib: dict[str, float]


@dataclass(slots=True)
class Run:
    """What a run came to; `ended` and `started` count gangs that came after the warm-up."""

    seconds: float
    samples: list[Sample] = field(default_factory=list)
    ended: int = 0
    started: int = 0
    nodes_replaced: int = 0

    def growth(self, role: str) -> tuple[float, str]:
        """Return the memory at the end as a multiple of that after the warm-up."""
        first, last = self._median(role, WARM_UP, WARM_UP + WINDOW), self._median(role, 1 - WINDOW, 1)
        return last / first, f"from {first:.1f} to {last:.1f} MiB"

    def served(self) -> tuple[float, str]:
        """Return the percentage of gangs that had started when they were ended: an idle scheduler leaks nothing."""
        if not self.ended:
            raise figure.Missing(
                "no gang came and ended after the warm-up; run longer, or on a machine that is less busy"
            )
        return 100 * self.started / self.ended, f"of {self.ended}; {self.nodes_replaced} nodes were replaced"

    def _median(self, role: str, start: float, end: float) -> float:
        return statistics.median(each.mib[role] for each in self.samples if start <= each.seconds / self.seconds <= end)


@dataclass(slots=True)
class Churn:
    """The users, the autoscaler and the observer of one cluster."""

    home: clusters.Cluster
    api: client.Client
    run: Run
    racks: deque[presets.Fleet] = field(default_factory=deque)
    numbers: Iterator[int] = field(default_factory=itertools.count)
    began: float = 0.0
    changed: bool = False

    async def play(self) -> None:
        for _ in range(RACKS):
            await self._add_rack()
        await jobs.prepare(self.api, SPACE, {names.MANAGED: "true"})
        first = await product.Product.install(self.home, self.api)
        second = product.Product(sites.of(self.home, product.NOBODY), self.api, f"{product.NAME}-2")
        await first.register()
        first.start()
        await second.start_standby()
        self.began = time.monotonic()
        async with asyncio.TaskGroup() as group:
            playing = [group.create_task(self._gangs()), group.create_task(self._nodes())]
            await self._sample((first, second), WARM_UP / 2)
            await self._change_leader(first, second)
            await self._sample((second, first), 1)
            if not second.leads():
                raise figure.Missing(f"the leader changed a second time:\n{second.part.tail()}")
            for task in playing:
                task.cancel()

    async def _change_leader(self, leader: product.Product, standby: product.Product) -> None:
        """Kill the leader and start it again as the standby. The warm-up is prolonged if it would end before."""
        stock.say("killing the leader")
        await standby.register()
        leader.part.kill()
        await asyncio.to_thread(self.home.parts.wait, standby.part, standby.leads, product.SYNC_S)
        await leader.start_standby()
        self.began, self.changed = max(self.began, time.monotonic() - WARM_UP * self.run.seconds), True

    def _share(self) -> float:
        return (time.monotonic() - self.began) / self.run.seconds

    async def _sample(self, replicas: Sequence[product.Product], until: float) -> None:
        reported = 0.0
        while self._share() < until:
            mib = {
                role: round(usage.memory_mib(each.part, anonymous=True), 1)
                for role, each in zip(ROLES, replicas, strict=True)
            }
            self.run.samples.append(Sample(seconds := round(time.monotonic() - self.began, 1), mib))
            if seconds >= reported:
                reported = seconds + REPORT_S
                memory = ", ".join(f"{role} {mib[role]:.0f} MiB" for role in ROLES)
                stock.say(f"minute {seconds / 60:.0f} of {self.run.seconds / 60:g}: {memory}")
            await asyncio.sleep(SAMPLE_S)

    async def _gangs(self) -> None:
        """Submit a Job of a drawn shape at each step, and end the oldest."""
        draw, counted = random.Random(0), deque[bool]()
        for number in itertools.count():
            pace = asyncio.create_task(asyncio.sleep(GANG_S))
            gang = jobs.Gang(draw.choice((1, 2, 4, 8)), draw.choice((1, 2, 4, 8)), claims=draw.random() < 0.5)
            job = jobs.job(f"job-{number}", gang)
            job["spec"]["ttlSecondsAfterFinished"] = 0
            job["spec"]["podFailurePolicy"] = {
                "rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]
            }
            if gang.pods <= RACK_NODES:
                job["spec"]["template"]["metadata"]["annotations"][names.REQUIRED_LEVEL] = "rack"
            await self.api.create(paths.of("batch/v1", "jobs", SPACE), job)
            counted.append(self.changed and self._share() > WARM_UP)
            if number >= GANGS:
                await self._end(f"job-{number - GANGS}", succeeds=number % 2 == 0, counts=counted.popleft())
            if number >= 2 * GANGS:  # a Job that lost a pod while it succeeded would stay for ever
                await self._delete(f"job-{number - 2 * GANGS}")
            await pace

    async def _end(self, job: str, succeeds: bool, counts: bool) -> None:
        pods, _ = await self.api.list(paths.of("v1", "pods", SPACE), labelSelector=f"{jobs.NAME_LABEL}={job}")
        running = [pod["metadata"]["name"] for pod in pods if pod["status"].get("phase") == "Running"]
        if counts:
            self.run.ended += 1
            self.run.started += any(pod["spec"].get("nodeName") for pod in pods)
        if succeeds and running and len(running) == len(pods):
            for pod in running:
                with _unless_missing():
                    await jobs.succeed(self.api, SPACE, pod)
        else:
            await self._delete(job)

    async def _delete(self, job: str) -> None:
        with _unless_missing():
            await self.api.delete(paths.of("batch/v1", "jobs", SPACE, job), propagation="Background")

    async def _nodes(self) -> None:
        """Replace the oldest rack, with its pods still on it, by one with new names."""
        while True:
            await asyncio.sleep(RACK_S)
            await create.delete(self.api, self.racks.popleft())
            await self._add_rack()
            self.run.nodes_replaced += RACK_NODES

    async def _add_rack(self) -> None:
        number = next(self.numbers)
        driver = presets.DEVICE_PLUGIN if number % 2 else claims.DRIVER
        self.racks.append(presets.Fleet(f"c{number}", presets.blocks(1, 1, jobs.MACHINE, RACK_NODES), driver))
        await create.create(self.api, self.racks[-1], self.home.kubernetes.minor)


@contextlib.contextmanager
def _unless_missing() -> Iterator[None]:
    try:
        yield
    except errors.ApiError as error:
        if not error.missing:
            raise


def take(minutes: float = MINUTES) -> Run:
    """Start a cluster and churn it."""

    async def play() -> None:
        async with await client.Client.connect(home.kubeconfig) as api:
            await Churn(home, api, run).play()

    run = Run(60 * minutes)
    with clusters.Cluster(report=stock.say) as home:
        kwok.start(home.start(), without=("pod-complete",))
        asyncio.run(play())
    return run


def measurements(run: Run) -> Iterator[tuple[str, figure.Measurement]]:
    for role in ROLES:
        yield f"memory at the end, times that after the warm-up: {role}", functools.partial(run.growth, role)
    yield "gangs that started", run.served
