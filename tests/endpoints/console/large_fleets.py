"""A fleet of 5,000 nodes behind the console, with the real machine and no cluster."""

import asyncio
import collections
import types
from collections.abc import Callable
from typing import Any

import msgspec
from starlette.routing import Route

from scheduler.core.gang import decision_machine, events
from scheduler.endpoints import explain_routes
from scheduler.endpoints.console import pages
from scheduler.endpoints.explain import explain_gangs, history
from scheduler.programs.service import explanation
from scheduler.programs.service.replica import console_questions, memory_uses
from tests.core.placement import fleets
from tests.testbed.fleet import presets


def machine(preset: str) -> decision_machine.Machine:
    """Return a machine for the nodes of a preset, each with eight GPUs."""
    members = list(presets.PRESETS[preset].members())
    paths = {member.name: (member.zone, member.block, member.rack) for member in members}
    built = {name: fleets.machine(name, 8) for name in paths}
    return decision_machine.Machine(fleets.compiled(fleets.fleet(paths, built, ("zone", "block", "rack"))))


def start(core: decision_machine.Machine, name: str, nodes: int, gpus: int = 8) -> None:
    """Have a gang run on whole nodes."""
    core.handle(events.GangSubmitted(fleets.workers(nodes, name, gpus=gpus)), core.now + 1)
    assert name in core.placed_gangs


def explainer(
    core: decision_machine.Machine, leads: bool = True, past: history.History | None = None
) -> explain_gangs.Explain:
    """Return who answers for a machine without a cluster."""
    cache = types.SimpleNamespace(
        gangs=types.SimpleNamespace(heeded=lambda: ()),
        admission=types.SimpleNamespace(stops=(), tenant_namespaces={}),
        tenant=lambda namespace: namespace,
        live=types.SimpleNamespace(machine=lambda _: None),
        store=collections.defaultdict(dict),
    )
    compiled = types.SimpleNamespace(
        topology=core.scoring.topology, failed=(), tainted=(), closed_gpus_at=(), closed={}, rejected={}
    )
    loop: Any = types.SimpleNamespace(
        machine=core,
        compiled=compiled,
        leads=leads,
        tracked={},
        cache=cache,
        expected={},
        metrics_problem="",
        journal=core,
        declined=lambda: (),
        untracked=list,
        clock=lambda: core.now,
    )
    return explain_gangs.Explain(loop, "test", past or history.History(), lambda _: explain_gangs.NodeVerdicts((), {}))


class Known(memory_uses.MemoryUses):
    """What Prometheus would know."""

    def __init__(self, **used_mib: int) -> None:
        super().__init__()
        self.use = memory_uses.MemoryUse(used_mib)

    async def latest(self) -> memory_uses.MemoryUse:
        return self.use


def routes(
    core: decision_machine.Machine,
    memory: memory_uses.MemoryUses | None = None,
    past: history.History | None = None,
) -> tuple[Route, ...]:
    """Return the console's routes before a machine."""
    explains = explainer(core, past=past)

    async def run(job: Callable[[], msgspec.Struct]) -> msgspec.Struct:
        return await asyncio.to_thread(job)

    asked = console_questions.Console(lambda _: explains, run, memory or memory_uses.MemoryUses()).questions()
    return *explain_routes.routes(asked, explanation.problem), *pages.routes()
