"""The running scheduler: one server, one mirror, and a loop that leads while it holds the Lease.

A replica that does not lead follows the cluster too and answers the extender and the webhook, but plans and writes
nothing. When it begins to lead it keeps its mirror, once that has proved to have what its predecessor wrote last.
"""

import asyncio
import contextlib
import functools
import os
import signal
import socket
import uuid
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

import structlog
import uvicorn

from scheduler.cluster import world
from scheduler.common import heap
from scheduler.common.apiserver import client, side_threads
from scheduler.documents import files
from scheduler.explain import history
from scheduler.service import explanation
from scheduler.service.config import Config
from scheduler.service.loop import control_loop
from scheduler.service.metrics import meters as metering
from scheduler.service.replica import certificates, elections, extender_answers, memory_uses, servers, terms
from scheduler.service.tracing import context, startup
from scheduler.web.extender_api import extenders
from scheduler.writer import fenced_client, lease, observers

if TYPE_CHECKING:
    from scheduler.service.tracing import exporter

LEASE: dict[str, Any] = {}
"""Other times than those of `lease`; tests are in a hurry."""

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class Scheduler:
    """One replica.

    Attributes
    ----------
    loop : ControlLoop or None
        Of the last term that was synced; None before the first.
    live : bool
        Whether that term still runs.
    leading : bool
    connect : callable, optional
        Makes another client, for the Lease. Without it the Lease is renewed on the event loop that plans.
    """

    config: Config
    api: client.Client
    identity: str
    loop: control_loop.ControlLoop | None = None
    live: bool = False
    leading: bool = False
    ready: asyncio.Event = field(default_factory=asyncio.Event)
    meters: metering.Meters = field(init=False)
    tracing: "exporter.Tracing | None" = field(init=False)
    past: history.History = field(default_factory=history.History)
    connect: side_threads.Connect | None = field(default=None, kw_only=True)
    _answers: extender_answers.ExtenderAnswers = field(init=False)
    _latest: fenced_client.Latest = field(init=False)
    _standby: control_loop.ControlLoop | None = field(default=None, init=False)
    _mounted: files.Files = field(init=False)

    def __post_init__(self) -> None:
        self.meters = metering.new(lambda: self.loop, lambda: self.leading)
        self.tracing = startup.begin(self.config.otlp_endpoint, self.identity, self.meters.registry, os.environ)
        self._answers = extender_answers.ExtenderAnswers(lambda: self.loop)
        self._latest = fenced_client.unopposed
        self._mounted = files.Files.of(dict(self.config))

    async def run(self) -> None:
        """Serve and lead until cancelled."""
        self.api.observe = self.meters.requests.observe
        webs = self.webs()
        async with asyncio.TaskGroup() as group:
            serving = [group.create_task(web.serve(), name="server") for web in webs]
            try:
                if self.config.leader_elect:
                    async with self._candidate() as candidate:
                        self._latest = candidate.latest
                        await elections.take_part(candidate, self._term)
                else:
                    while True:
                        await self._term(1)
            finally:
                for web in webs:
                    web.should_exit = True
                await asyncio.gather(*serving, return_exceptions=True)
                if self.tracing is not None:
                    await self.tracing.close()

    @contextlib.asynccontextmanager
    async def _candidate(self) -> AsyncIterator[elections.Candidate]:
        names = self.config.namespace, self.config.lease, self.identity
        if self.connect is None:
            yield lease.Lease(self.api, *names, **LEASE)
            return
        async with side_threads.connected(self.connect) as thread:
            thread.api.observe = self.api.observe
            yield elections.ThreadedLease(lease.Lease(thread.api, *names, **LEASE), thread)

    def webs(self) -> list[uvicorn.Server]:
        """Return the servers of extender, webhook, probes and metrics."""
        explanations = explanation.Explainer(
            self.identity, self.present, self.decisions, self.past, memory_uses.MemoryUses(self.config.prometheus)
        ).routes()
        served = servers.Served(self.decisions, self.known, explanations, self._catch_up, self.present)
        return servers.new(self.config, self.api, served, self.meters.registry, self.tracing)

    def known(self) -> world.World | None:
        """Return what is known of the cluster, None before the first sync."""
        return self.loop.known if self.loop is not None else None

    def present(self) -> control_loop.ControlLoop | None:
        """Return the control loop of the term that runs; None before the first sync, and between two terms."""
        return self.loop if self.live else None

    def decisions(self) -> extenders.Decisions | None:
        """Return what answers the extender now.

        Nothing does between two terms: what the last one knew stands still, while pods are released that it has no plan
        of. When kube-scheduler is refused such a pod, it comes back to it after minutes.
        """
        return self._answers.current() if self.live else None

    async def _catch_up(self) -> None:
        if (loop := self.present()) is not None:
            await loop.catch_up()

    async def _term(self, number: int, leads: Callable[[], bool] = fenced_client.always) -> None:
        """Follow the cluster until cancelled, or the term is over; plan and write in a term above 0."""
        standby, self._standby = self._standby, None
        observer = self._observer() if number else observers.Observer()
        term = terms.Term(
            self.config,
            self.api,
            self.identity,
            number,
            leads,
            observer,
            self.meters.work.unlogged,
            latest=self._latest,
            mounted=self._mounted,
            standby=standby,
        )
        term.known.listeners.append(lambda change: self._answers.changed(term.known, change))
        term.known.store.heard = self.meters.watches.heard
        self.meters.watches.began()
        async with term.synced() as loop:
            self.loop = loop
            self.live = True
            self.leading = number > 0
            self._answers.reset()
            self._standby = None if number else loop
            if standby is None:
                heap.settle()  # only now is all that the term before knew garbage
            else:
                standby.retire()
                heap.freeze()
            self.ready.set()
            try:
                await term.over.wait()  # unless this term is cancelled before, or a part of it fails
            finally:
                self.live = False
                self.leading = False

    def _observer(self) -> observers.Observer:
        """Return what passes on to metrics and traces what a leader does."""
        listeners = (self.meters.work, self.past)
        if self.tracing is None:
            return observers.Observer(listeners)
        spans = self.tracing.spans
        return observers.Observer((*listeners, spans), lambda gang: spans.header(context.of_gang(gang)))


async def main(config: Config) -> None:
    """Run until SIGTERM or SIGINT."""
    identity = config.identity or f"{socket.gethostname()}-{uuid.uuid4().hex[:6]}"
    path = Path(config.kubeconfig) if config.kubeconfig else None
    connect = functools.partial(client.Client.connect, path)
    async with await connect() as api, certificates.supplied(config, api) as supplied:
        running = asyncio.create_task(Scheduler(supplied, api, identity, connect=connect).run(), name="scheduler")
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, running.cancel)
        log.info("starting", identity=identity, server=api.server, pid=os.getpid())
        releasing = asyncio.create_task(heap.release_regularly(), name="heap")
        with contextlib.suppress(asyncio.CancelledError):
            await running
        releasing.cancel()
