"""The API endpoints that the web console needs in addition to those of `kubectl muster`."""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path

import msgspec
import structlog

from scheduler.core.gang.queries import queue_positions
from scheduler.endpoints import explain_routes
from scheduler.endpoints.console import console_types, fleet_maps, gang_capacity, gang_tables, node_devices, overviews
from scheduler.endpoints.explain import explain_gangs, loop_views
from scheduler.endpoints.explain.queue import listings, podless_gangs
from scheduler.programs.service.replica import memory_uses
from scheduler.record import gang_records, journals

FRESH_S, FRESH_STANDBY_S = 1.0, 10.0
"""How long the leader and a standby cache an overview. A standby has to derive every gang to build one."""

REST = 5
"""An overview is cached at least this many times as long as it took, which bounds the load of a long queue."""

MANY = 1000

log = structlog.get_logger()

LIMIT = explain_routes.Parameter("limit", "Maximum length of each list.", int, 200, MANY)
NAMESPACE = explain_routes.Parameter("namespace", "Namespace.")
KIND = explain_routes.Parameter("kind", "Kind of the owner, or `gang` for any.")
NAME = explain_routes.Parameter("name", "Name of the gang, or of its owner.")


@dataclass(slots=True, eq=False)
class Console:
    """Serves the web console's endpoints on one replica.

    Parameters
    ----------
    explainer : callable
        Returns the `Explain` for a request, or raises `NotSynced`.
    run : callable
        Runs an expensive job off the event loop.
    """

    explainer: Callable[[explain_routes.ExplainRequest], explain_gangs.Explain]
    run: Callable[[Callable[[], msgspec.Struct]], Awaitable[msgspec.Struct]]
    memory: memory_uses.MemoryUses = field(default_factory=memory_uses.MemoryUses)
    predictions: podless_gangs.Predictions = field(default_factory=podless_gangs.Predictions)
    _map: fleet_maps.FleetMap = field(default_factory=fleet_maps.FleetMap)
    _reading: asyncio.Task[None] | None = None
    _recorded: list[tuple[float, str]] = field(default_factory=list)
    _overviews: dict[tuple[object, ...], tuple[float, console_types.Overview]] = field(default_factory=dict)

    def questions(self) -> tuple[explain_routes.Question, ...]:
        """Return the definitions of the console's endpoints."""
        return (
            explain_routes.Question(
                "/explain/map",
                "showMap",
                "The owner of each GPU in the cluster, or the changes since a version.",
                console_types.Map,
                self._fleet,
                (explain_routes.Parameter("since", "`version` of an earlier answer; all where empty.", str, ""),),
            ),
            explain_routes.Question(
                "/explain/memory",
                "showMemory",
                "How much memory of each GPU of the map is in use.",
                console_types.Memory,
                self._memory,
            ),
            explain_routes.Question(
                "/explain/overview",
                "showOverview",
                "GPU use, tenants, recent decisions, and waiting, running and finished gangs.",
                console_types.Overview,
                self._overview,
                (LIMIT,),
            ),
            explain_routes.Question(
                "/explain/overview/{table}",
                "showOverviewWithTable",
                "The overview, with the table of running or finished gangs as `kubectl muster queue` prints it.",
                console_types.Overview,
                self._overview,
                (explain_routes.Parameter("table", "`running` or `finished`. Any other value adds no table."), LIMIT),
            ),
            explain_routes.Question(
                "/explain/nodes/{name}",
                "explainNode",
                "One node: its devices with health and gangs, and how they are connected.",
                console_types.Node,
                self._node,
                (
                    explain_routes.Parameter("name", "Name of the node."),
                    explain_routes.Parameter("gang", "`namespace/name` of a gang whose devices are marked.", str, ""),
                ),
            ),
            explain_routes.Question(
                "/explain/room/{namespace}/{kind}/{name}",
                "findRoom",
                "Which gangs would have to end for a waiting gang to start now. Nothing is changed.",
                console_types.Room,
                self._find_capacity,
                (NAMESPACE, KIND, NAME),
            ),
        )

    async def _fleet(self, asked: explain_routes.ExplainRequest) -> msgspec.Struct:
        return self._map.answer(self.explainer(asked), asked.words["since"])

    async def _memory(self, asked: explain_routes.ExplainRequest) -> msgspec.Struct:
        use = await self.memory.latest()
        return node_devices.memory(self.explainer(asked), use.used_mib, use.problem)

    async def _overview(self, asked: explain_routes.ExplainRequest) -> msgspec.Struct:
        """Return the cluster overview, cached briefly so that concurrent viewers share one computation."""
        explainer, most = self.explainer(asked), asked.numbers["limit"]
        self._read_log(explainer.loop)
        await asked.readable.learn({key.partition("/")[0] for _, key in self._recorded})
        now, fresh_s = time.monotonic(), FRESH_S if explainer.loop.leads else FRESH_STANDBY_S
        self._overviews = {key: kept for key, kept in self._overviews.items() if now <= kept[0]}
        table = asked.words["table"] if asked.words.get("table") in ("running", "finished") else ""
        key = id(explainer.loop), most, table, asked.readable.limits
        if key not in self._overviews:
            positions = queue_positions.compute_queue_positions(explainer.loop.machine, explainer.loop.clock())
            numbers = await asyncio.to_thread(lambda: {each.name: each.number for each in positions})
            running, finished_s = table == "running", math.inf if table == "finished" else 0
            listing = listings.Listing(
                explainer, self.predictions, "", most, running, finished_s, grouped=True, sweeps=True
            )
            queue = await listing.answer(numbers)
            overview = overviews.overview(explainer, most, self._recorded, list(numbers))
            if running:
                overview = msgspec.structs.replace(overview, table=gang_tables.running(overview, queue.running))
            elif finished_s:
                overview = msgspec.structs.replace(overview, table=gang_tables.finished(overview, queue.finished))
            until = now + max(fresh_s, REST * (time.monotonic() - now))
            self._overviews[key] = until, msgspec.structs.replace(overview, queue=queue.waiting)
        return self._overviews[key][1]

    def _read_log(self, loop: loop_views.LoopView) -> None:
        """Start a one-time background read of the decision log for the gangs that ended under previous leaders."""
        if self._reading is None and isinstance(loop.journal, journals.Journal):
            self._reading = asyncio.create_task(self._read(loop.journal.folder), name="decision log")

    async def _read(self, folder: Path) -> None:
        try:
            self._recorded = await asyncio.to_thread(gang_records.ended, folder, MANY)
        except (OSError, ValueError) as error:
            log.warning("the decision log can't be read", folder=str(folder), problem=str(error))

    async def _node(self, asked: explain_routes.ExplainRequest) -> msgspec.Struct:
        use = await self.memory.latest()
        return node_devices.node(self.explainer(asked), asked.words["name"], use.used_mib, asked.words["gang"])

    async def _find_capacity(self, asked: explain_routes.ExplainRequest) -> msgspec.Struct:
        words = asked.words
        return await self.run(
            gang_capacity.find_capacity(self.explainer(asked), words["namespace"], words["kind"], words["name"])
        )
