"""One row with one contestant that runs: submit the Jobs, follow their pods, and clear them away."""

import asyncio
import contextlib
import itertools
import os
import time
from collections.abc import AsyncIterator, Callable, Iterable
from dataclasses import dataclass

from benchmarks.cluster import burst, jobs, usage
from benchmarks.rivals import contestants, progress, results, rows
from scheduler.common.apiserver import errors, paths, watch

CONTROL_PLANE = ("etcd", "kube-apiserver", "kube-controller-manager")
QUIET_CORES, QUIET_WINDOW_S, QUIET_S = 0.2, 0.5, 10.0
"""A measurement begins when control plane and contestant use less than so many cores for one window, or after `QUIET_S`.

The contestant's idle use comes on top.
"""

SETTLE_S = 6.0
"""Between the submission of a queue and its turnover. Muster writes the Events of a gang once it has waited for 5 s."""

IDLE_S = 2.0
"""A multiple of Volcano's period."""

TAIL_S = 1.0
"""Processor time counts until so long after the last binding, for the statuses and Events that follow it."""

BATCH_LABEL = "muster.dev/bench-batch"
_batches = itertools.count()


@dataclass(slots=True)
class Batch:
    """Gangs that are submitted together, and their pods as they are now."""

    name: str
    gang: jobs.Gang
    pods: progress.Progress
    news: asyncio.Event

    async def until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            self.news.clear()
            await self.news.wait()

    async def whole(self, gangs: int) -> None:
        await self.until(lambda: self.pods.whole() >= gangs)


@dataclass(slots=True)
class Turn:
    """A contestant from its start to its stop; `limit_s` is what it has for a row."""

    who: contestants.Contestant
    round: int
    limit_s: float
    idle_cores: float = 0.0

    async def warm_up(self, with_claims: bool) -> None:
        """Have one small gang placed, so that caches are filled, and then take the idle use."""
        async with self._batch(jobs.Gang(2, 2, with_claims)) as batch:
            await self._submit(batch, 1)
            try:
                await asyncio.wait_for(batch.whole(1), self.limit_s)
            except TimeoutError:
                logs = "\n".join(self.who.home.parts.parts[name].tail() for name in self.who.programs)
                raise burst.Unbound(f"{self.who.name} bound no gang within {self.limit_s:g} s:\n{logs}") from None
        await self._clear()
        self.idle_cores = await self._cores(self.who.programs, IDLE_S)

    async def measure(self, row: rows.Row) -> results.Measurement:
        """Take a row; what the contestant does not finish, or the API server refuses, has no time and a `problem`."""
        try:
            async with self._batch(row.gang) as filling, self._batch(row.gang) as batch:
                measured = await self._timed(row, filling, batch)
        except (burst.Unbound, errors.ApiError) as error:
            measured = results.Measurement(row.name, self.who.name, self.round, problem=str(error))
        await self._clear()
        return measured

    async def _timed(self, row: rows.Row, filling: Batch, batch: Batch) -> results.Measurement:
        if row.filling:
            await self._fill(filling, row.filling)
            await self._submit(batch, row.gangs)
            await asyncio.sleep(SETTLE_S)
            await self._quiet()
        measured = results.Measurement(row.name, self.who.name, self.round, load=round(os.getloadavg()[0], 2))
        parts = self.who.home.parts.parts
        before, began = self._cpu_s(parts), time.monotonic()
        try:
            async with asyncio.timeout(self.limit_s):
                if row.filling:
                    await self._turn_over(row, filling, batch)
                else:
                    await self._submit(batch, row.gangs)
                    await batch.whole(row.gangs)
            measured.seconds = time.monotonic() - began
        except TimeoutError:
            measured.problem = f"only {batch.pods.whole()} gangs were bound within {self.limit_s:g} s"
        if (deleted := filling.pods.deleted + batch.pods.deleted) and not measured.problem:
            measured.problem = f"{deleted} pods were deleted before the end, at {measured.seconds:.1f} s"
        await asyncio.sleep(TAIL_S)
        measured.cpu_s = {name: round(used - before[name], 2) for name, used in self._cpu_s(parts).items()}
        measured.memory_mib = round(sum(usage.memory_mib(parts[name]) for name in self.who.programs))
        measured.idle_cores = round(self.idle_cores, 3)
        measured.pods, measured.timeline = len(batch.pods.reached["bound"]), batch.pods.timeline(began)
        measured.quality = batch.pods.quality({member.name: member.rack for member in self.who.fleet.members()})
        return measured

    async def _fill(self, filling: Batch, gangs: int) -> None:
        await self._submit(filling, gangs)
        running = filling.pods.reached["running"]
        try:
            await asyncio.wait_for(filling.until(lambda: len(running) >= gangs * filling.gang.pods), self.limit_s)
        except TimeoutError:
            raise burst.Unbound(f"the cluster was not filled within {self.limit_s:g} s") from None

    async def _turn_over(self, row: rows.Row, filling: Batch, batch: Batch) -> None:
        """End gangs in waves, each as soon as the one before is replaced. They are spread over all that run."""
        running = sorted(filling.pods.placed)
        ending = running[:: len(running) // (rows.WAVES * row.per_wave)]
        for wave in range(rows.WAVES):
            gangs = ending[wave :: rows.WAVES][: row.per_wave]
            pods = [pod for gang in gangs for pod in filling.pods.placed[gang]]
            await asyncio.gather(*(jobs.succeed(self.who.api, self.who.name, pod) for pod in pods))
            await batch.whole((wave + 1) * row.per_wave)

    async def _submit(self, batch: Batch, gangs: int) -> None:
        """Create the Jobs, `burst.AT_ONCE` at a time, each after its group object."""
        who, numbers = self.who, iter(range(gangs))

        async def work() -> None:
            for number in numbers:
                job = jobs.job(f"{batch.name}-{number:04d}", batch.gang)
                job["spec"]["template"]["metadata"]["labels"] = {BATCH_LABEL: batch.name}
                if (group := who.adapt(job, batch.gang)) and who.groups:
                    await who.api.create(paths.of(*who.groups, who.name), group)
                await who.api.create(paths.of("batch/v1", "jobs", who.name), job)

        await asyncio.gather(*(work() for _ in range(burst.AT_ONCE)))

    @contextlib.asynccontextmanager
    async def _batch(self, gang: jobs.Gang) -> AsyncIterator[Batch]:
        """Follow the pods of gangs that are yet to be submitted."""
        batch = Batch(f"b{next(_batches)}", gang, progress.Progress(gang.pods), asyncio.Event())

        async def follow() -> None:
            path, selector = paths.of("v1", "pods", self.who.name), f"{BATCH_LABEL}={batch.name}"
            async with contextlib.aclosing(watch.follow(self.who.api, path, labelSelector=selector)) as events:
                async for event in events:
                    if isinstance(event, watch.Listed | watch.Changed):
                        for pod in event.items if isinstance(event, watch.Listed) else [event.item]:
                            batch.pods.see(pod, time.monotonic())
                    elif isinstance(event, watch.Deleted):
                        batch.pods.forget(event.item)
                    else:
                        continue
                    batch.news.set()

        following = asyncio.create_task(follow())
        try:
            await batch.news.wait()
            yield batch
        finally:
            following.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await following

    async def _clear(self) -> None:
        """Delete the Jobs and all that came of them. The namespace stays: its deletion would take ten seconds more."""
        who = self.who
        deleted = [("batch/v1", "jobs"), ("v1", "pods"), *filter(None, [who.groups])]
        async with asyncio.timeout(burst.CLEARED_S):
            for kind in (*deleted, (paths.RESOURCE, "resourceclaims"), *filter(None, [who.records])):
                path = paths.of(*kind, who.name)
                if kind in deleted:
                    with contextlib.suppress(TimeoutError):  # the garbage collector does the rest
                        await who.api.delete(path, grace_s=0, propagation="Background")
                while (await who.api.get(path, limit="1"))["items"]:
                    await asyncio.sleep(0.2)
        await self._quiet()

    async def _quiet(self) -> None:
        for _ in range(round(QUIET_S / QUIET_WINDOW_S)):
            cores = await self._cores((*CONTROL_PLANE, *self.who.programs), QUIET_WINDOW_S)
            if cores < QUIET_CORES + self.idle_cores:
                return

    async def _cores(self, programs: Iterable[str], seconds: float) -> float:
        """Return the cores that some programs use during the next seconds."""
        before = sum(self._cpu_s(programs).values())
        await asyncio.sleep(seconds)
        return (sum(self._cpu_s(programs).values()) - before) / seconds

    def _cpu_s(self, programs: Iterable[str]) -> dict[str, float]:
        return {name: usage.cpu_s(self.who.home.parts.parts[name]) for name in programs}
