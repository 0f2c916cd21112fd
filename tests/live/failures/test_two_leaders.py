"""Two schedulers as two processes: the one that leads is stopped at a write, the other takes over, the first goes on.

Its Lease expires as it does in earnest. What it had sent when it was stopped reaches the API server only after the other
one has finished, undone and placed all that there is.
"""

import asyncio
import contextlib
import os
import signal
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

import orjson
import pytest

from scheduler.core.model import names
from tests.live import doomed, sites, teams, work
from tests.live.failures import kill_scenes
from tests.testbed.faults import processes, proxy, rules
from tests.testbed.machine import ports, process

OLD, NEW = "old", "new"
MACHINES = 8
"""Of eight GPUs, in the fleet of the site."""

CHANGES = ("create", "update", "patch", "delete")
PLANNED = ("gangplacements", "resourceclaims", "pods", "workloads")
"""What plans, evictions and answers are written to; Events and the Lease are left out."""


@dataclass(frozen=True, slots=True)
class Pause:
    """A leader stops when it sends a write, the n-th of a kind. The proxy holds that write and those after it.

    `meanwhile` is what users do before the other one takes over.
    """

    match: rules.Match
    number: int
    scene: kill_scenes.Scene
    meanwhile: kill_scenes.Step = kill_scenes.nothing


@dataclass(slots=True, eq=False)
class Leader:
    """The first scheduler, whose traffic goes through a proxy."""

    team: teams.Team
    between: proxy.Proxy
    options: tuple[str, ...]
    hold: rules.Hold = field(default_factory=rules.Hold)
    stopped: asyncio.Event = field(default_factory=asyncio.Event)
    part: process.Process = field(init=False)

    @property
    def name(self) -> str:
        """Return what its log is called; each test has one of its own."""
        return f"{OLD}-{self.team.name}"

    def start(self) -> None:
        """Lead, on ports of its own: kube-scheduler and the API server ask the other one, as a Service would have it."""
        site = self.team.site
        where = ("--port", str(ports.one()), "--webhook-port", str(ports.one()))
        through = ("--identity", OLD, "--kubeconfig", str(self.between.kubeconfig))
        self.part = site.home.parts.start(self.name, site.argv(*self.options, *where, *through), cwd=sites.ROOT)
        site.home.parts.wait(self.part, lambda: self.synced(leading=True), doomed.PATIENCE_S)

    def stop_at(self, pause: Pause) -> None:
        """Stop at a write that is still to come."""
        loop = asyncio.get_running_loop()

        def stop() -> None:
            os.kill(self.part.pid, signal.SIGSTOP)
            loop.call_soon_threadsafe(self.stopped.set)

        self.between.hooks.append(processes.AtCall(pause.match, stop, pause.number))
        match = pause.match
        held = rules.Match(match.verbs, None, match.resource, match.subresource, skip=pause.number - 1)
        self.between.add(held, self.hold)

    async def go_on(self) -> None:
        """Let go what was held, then the process, and wait until it is a standby that knows everything."""
        self.hold.opened.set()
        losses = self.times_logged("no longer the leader")
        stood = self.times_logged("synced")
        os.kill(self.part.pid, signal.SIGCONT)
        async with asyncio.timeout(doomed.PATIENCE_S):
            while self.times_logged("no longer the leader") == losses or self.times_logged("synced") == stood:
                assert self.part.running, self.part.tail()
                await asyncio.sleep(0.05)

    def synced(self, leading: bool) -> bool:
        return any(line.get("leading") == leading for line in self.lines() if line.get("event") == "synced")

    def times_logged(self, event: str) -> int:
        """Return how often it logged something."""
        return sum(line.get("event") == event for line in self.lines())

    def lines(self) -> Iterator[dict[str, Any]]:
        for line in self.part.log.read_bytes().splitlines():
            with contextlib.suppress(orjson.JSONDecodeError):  # the last line may be half written
                yield orjson.loads(line)

    def end(self) -> None:
        if self.part.running:
            os.kill(self.part.pid, signal.SIGCONT)
        self.team.site.home.parts.stop(self.name)


def at(resource: str, *verbs: str, sub: str = "") -> rules.Match:
    return rules.Match(verbs, resource=resource, subresource=sub)


async def lose(team: teams.Team) -> None:
    await team.api.delete(team.path("v1", "pods", "low-1"), grace_s=0)


async def holds_nothing(team: teams.Team) -> None:
    async def none() -> bool:
        return not await team.devices()

    await team.until(none, doomed.PATIENCE_S)


CUT_OFF = kill_scenes.Scene((), kill_scenes.cut_off, holds_nothing)
"""A start that the next leader undoes, because a pod is gone: its devices go to others."""

STARTS = kill_scenes.SCENES["start"]
EVICTS = kill_scenes.SCENES["evict"]
PAUSES = {
    "undone": Pause(at("resourceclaims", "update", sub="status"), 2, CUT_OFF, meanwhile=lose),
    "eviction": Pause(at("pods", "create", sub="eviction"), 2, EVICTS),
    "release": Pause(at("pods", "patch", "update"), 2, STARTS),
    "mark": Pause(at("pods", "patch", sub="status"), 2, EVICTS),
    "refill": Pause(at("resourceclaims", "update", sub="status"), 1, kill_scenes.SCENES["refill"]),
    "kueue": Pause(at("workloads", "patch", sub="status"), 1, kill_scenes.SCENES["kueue"]),
}
"""In tests/controller/writer/, test_plan_writer_fence.py and test_plan_writer_lone.py pause before and after each
write of a start.
"""


clean = kill_scenes.clean


@pytest.mark.parametrize("name", PAUSES)
async def test_a_leader_that_was_paused_spoils_nothing(clean: teams.Team, name: str) -> None:
    pause = PAUSES[name]
    with doomed.replaced(clean.site, pause.scene.options):
        async with doomed.witnessed(clean, {"train": 3}):
            await paused(clean, pause)
            await still_there(clean)
            await doomed.nothing_left(clean)


async def paused(team: teams.Team, pause: Pause) -> None:
    """Have one leader stop at a write, the other take over and place a gang more, and the first go on."""
    site, scene = team.site, pause.scene
    await scene.before(team)
    site.stop_muster()
    with proxy.between(site.home.folder / f"{sites.NAME}.kubeconfig", site.home.authority, site.home.folder) as between:
        old = Leader(team, between, scene.options)
        try:
            old.start()
            doomed.run(site, ("--identity", NEW, *scene.options))
            old.stop_at(pause)
            await scene.act(team)
            async with asyncio.timeout(doomed.PATIENCE_S):
                await old.stopped.wait()
            await pause.meanwhile(team)
            await taken_over(team)
            await scene.after(team)
            await another(team)
            before = len(between.seen)
            await old.go_on()
            assert late(between.seen[before:]) == []
        finally:
            old.hold.opened.set()
            old.end()


async def taken_over(team: teams.Team) -> None:
    async def leads() -> bool:
        return bool((await team.api.get(doomed.LEASE))["spec"]["holderIdentity"] == NEW)

    await team.until(leads, doomed.PATIENCE_S)


async def another(team: teams.Team) -> None:
    """Have the new leader place a gang more, on every machine that is free."""
    size = MACHINES - sum(bool(pod["spec"].get("nodeName")) for pod in await team.pods())
    await team.create(work.gang("more", size))
    await doomed.whole(team, [f"more-{i}" for i in range(size)])


def late(seen: list[proxy.Seen]) -> list[tuple[str, str, int]]:
    """Return the writes that the server did, of all that the old leader sent."""
    return [
        (request.asked.verb, request.asked.path, request.status)
        for request in seen
        if rules.Match(CHANGES).fits(request.asked)
        and request.asked.resource in PLANNED
        and 200 <= request.status < 300
    ]


async def still_there(team: teams.Team) -> None:
    """Assert that all that was bound is, whole."""
    pods = [pod for pod in await team.pods() if teams.alive(pod)]
    bound = [pod["metadata"]["name"] for pod in pods if pod["spec"].get("nodeName")]
    assert len(bound) == MACHINES
    await doomed.whole(team, bound)
    gated = [pod for pod in pods if any(gate["name"] == names.GATE for gate in pod["spec"].get("schedulingGates", ()))]
    assert len(bound) + len(gated) == len(pods)
