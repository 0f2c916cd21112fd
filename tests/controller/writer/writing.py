"""Gated pods with claims on the embedded API server, a plan for them, and a client whose requests a test can touch."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp

from scheduler.common.apiserver import client, paths
from scheduler.controller.writer import gang_placement, plan_writer, recovery
from scheduler.core.model import claims
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, plans
from tests.patience import patient
from tests.support import live

MEMBERS = ("w-0", "w-1", "w-2")
GANG = observed_gangs.ObservedGang(observed_gangs.Identity("default", "gang-train", "Annotated"), pods.Owner(), None)
OTHER = observed_gangs.ObservedGang(observed_gangs.Identity("default", "gang-other", "Annotated"), pods.Owner(), None)
WRITES = ("POST", "PUT", "PATCH", "DELETE")


class Lost(aiohttp.ClientError):
    """The answer did not come."""


class Touched(client.Client):
    """Counts requests; `before` and `after` a write a test may wait, or lose the answer."""

    def __init__(self, where: Any, **more: Any) -> None:
        super().__init__(where, **more)
        self.asked: list[tuple[str, str]] = []
        self.before: Callable[[int, str, str], Awaitable[None]] | None = None
        self.after: Callable[[int, str, str], Awaitable[None]] | None = None
        self.writes = 0

    async def request(self, method: str, path: str, *args: Any, **more: Any) -> bytes:
        self.asked.append((method, path))
        if method not in WRITES:
            return await super().request(method, path, *args, **more)
        self.writes += 1
        number = self.writes
        if self.before:
            await self.before(number, method, path)
        answer = await super().request(method, path, *args, **more)
        if self.after:
            await self.after(number, method, path)
        return answer


@dataclass
class Site:
    """A cluster without scheduler, and the plan of one gang."""

    home: live.Cluster
    api: Touched
    plan: plans.Plan

    def writer(
        self, term: int = 1, api: client.Client | None = None, leads: Any = lambda: True
    ) -> plan_writer.PlanWriter:
        writer = plan_writer.PlanWriter(api or self.api, term, lambda name: live.device_class(name), leads)
        writer.fenced.retry_timeout_s = 2.0
        return writer

    async def recover(self, term: int = 2) -> int:
        return await recovery.recover_unfinished_plans(self.writer(term, self.home.api))

    async def record(self) -> dict[str, Any]:
        placement = await self.home.placement("gang-train")
        assert placement is not None
        return placement

    async def ungated(self) -> set[str]:
        pods = await self.home.pods()
        return {name for name in MEMBERS if name in pods and not pods[name]["spec"].get("schedulingGates")}

    async def finalizers(self) -> dict[str, list[str]]:
        items, _ = await self.home.api.list(paths.of(paths.RESOURCE, "resourceclaims", "default"))
        return {item["metadata"]["name"]: item["metadata"].get("finalizers", []) for item in items}

    async def whole(self) -> None:
        """Assert that every pod is released with its devices, none of them twice."""
        assert await self.ungated() == set(MEMBERS)
        await self.home.bound(*MEMBERS)
        claims = await self.home.claims()
        devices = [device for claim in claims.values() for device in claim]
        assert len(devices) == len(set(devices)) == 24
        assert (await self.record())["spec"]["plan"]["pods"]

    async def absent(self) -> None:
        """Assert that nothing holds anything and no plan is left to go on with."""
        assert await self.home.claims() == {}
        assert await self.ungated() == set()
        placement = await self.home.placement("gang-train")
        assert placement is None or gang_placement.read_plan(placement) is None


async def planned(home: live.Cluster, gang: observed_gangs.ObservedGang, shift: int = 0) -> plans.Plan:
    """Return a plan: the i-th pod gets all of the (i + shift)-th node."""

    async def ready() -> Any:
        pods = await home.pods()
        made = [pods[name].get("status", {}).get("resourceClaimStatuses") for name in MEMBERS if name in pods]
        return pods if len(made) == len(MEMBERS) and all(made) else None

    created = await home.until(ready)
    nodes = sorted(item["metadata"]["name"] for item in (await home.api.list("/api/v1/nodes"))[0])
    claimed, _ = await home.api.list(paths.of(paths.RESOURCE, "resourceclaims", "default"))
    uids = {item["metadata"]["name"]: item["metadata"]["uid"] for item in claimed}
    given = []
    for rank, name in enumerate(MEMBERS):
        node = nodes[rank + shift]
        claim = created[name]["status"]["resourceClaimStatuses"][0]["resourceClaimName"]
        devices = tuple(claims.Allocation("gpu.muster.dev", node, f"gpu-{i}", "gpus") for i in range(8))
        planned = plans.PlannedClaim(claim, uids[claim], devices)
        given.append(plans.PlannedPod(rank, "worker", name, created[name]["metadata"]["uid"], node, (planned,)))
    return plans.Plan(gang.identity, tuple(given), 7, domain="rack-0", level="rack", bandwidth_mb_s=400_000)


@contextlib.asynccontextmanager
async def site(folder: Path, version: str = "1.37") -> AsyncIterator[Site]:
    async with live.cluster(folder, version=version) as home:
        await home.create(*(live.pod(name, "train", 3) for name in MEMBERS))
        async with await Touched.connect(home.kubeconfig) as api:
            yield Site(home, api, await planned(home, GANG))


async def pause(held: asyncio.Event, reached: asyncio.Event) -> None:
    reached.set()
    async with asyncio.timeout(patient(20)):
        await held.wait()
