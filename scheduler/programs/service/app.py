"""The scheduler process: HTTP servers, an informer store, and a control loop that leads while it holds the Lease.

A standby replica also watches the cluster and serves the extender and the webhook, but never plans or writes. On
becoming the leader, it keeps its informer store after verifying that the store has the previous leader's last writes.
"""

import asyncio
import contextlib
import functools
import math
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

from scheduler.common import heap
from scheduler.common.apiserver import client, side_threads
from scheduler.controller.documents import files
from scheduler.controller.writer import fenced_client, leader_listeners, lease
from scheduler.core.model import plugin_resources
from scheduler.endpoints.explain import history
from scheduler.endpoints.extender import extenders
from scheduler.inputs.cluster import caches
from scheduler.programs.service import explanation
from scheduler.programs.service.config import Config
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.metrics import failures
from scheduler.programs.service.metrics import meters as metering
from scheduler.programs.service.replica import (
    certificates,
    defects,
    elections,
    extender_answers,
    log_senders,
    memory_uses,
    servers,
    terms,
    webhook_secrets,
)
from scheduler.programs.service.tracing import context, startup

if TYPE_CHECKING:
    from scheduler.programs.service.tracing import exporter

LEASE: dict[str, Any] = {}
"""Overrides for the timings of `lease.Lease`, which tests use to speed up elections."""

MOST_FAILURES = 3
"""A leader resigns after so many failed terms in a row that no object explains."""

BETWEEN_TERMS_S = 60.0
"""How long a replica stays ready without a running term. Its webhook then answers from the last term's cache.

A new leader is often the only replica left. If it left the Service, new pods would get neither gate nor claims.
"""

log = structlog.get_logger()


@dataclass(slots=True, eq=False, repr=False)
class Scheduler:
    """One replica of the scheduler. It runs a sequence of terms, each a period as the leader or as a standby.

    Attributes
    ----------
    loop : ControlLoop or None
        The loop of the latest synced term, or None before the first sync.
    live : bool
        Whether that term is still running.
    leading : bool
    connect : callable, optional
        Creates a separate API client for the Lease. Without it, the Lease is renewed on the main event loop.
    """

    config: Config
    api: client.Client
    identity: str
    loop: control_loop.ControlLoop | None = None
    live: bool = False
    leading: bool = False
    ready: asyncio.Event = field(default_factory=asyncio.Event)
    meters: metering.Meters = field(init=False)
    tracing: exporter.Tracing | None = field(init=False)
    past: history.History = field(default_factory=history.History)
    connect: side_threads.Connect | None = field(default=None, kw_only=True)
    _answers: extender_answers.ExtenderAnswers = field(init=False)
    _latest: fenced_client.IsLatestTerm = field(init=False)
    _lease: lease.Lease | None = field(default=None, init=False)
    _standby: control_loop.ControlLoop | None = field(default=None, init=False)
    _live_until: float = field(default=-math.inf, init=False)
    _mounted: files.Files = field(init=False)
    _webhook_secrets: webhook_secrets.WebhookSecrets | None = field(default=None, init=False)
    errors: defects.Defects = field(default_factory=defects.Defects, init=False)

    def __post_init__(self) -> None:
        plugin_resources.set_extra_accelerator_resources(self.config.extra_accelerators)
        failed = failures.Failures(self.errors.counts, self.errors.quarantine)
        self.meters = metering.new(lambda: self.loop, lambda: self.leading, failed)
        self.tracing = startup.begin(self.config.otlp_endpoint, self.identity, self.meters.registry, os.environ)
        self._answers = extender_answers.ExtenderAnswers(lambda: self.loop)
        self._latest = fenced_client.always_confirm_latest_term
        self._mounted = files.Files.of(dict(self.config))
        if self.config.tls_certificate:  # The API server calls no webhook over plain HTTP.
            self._webhook_secrets = webhook_secrets.WebhookSecrets(self.api, self.config.namespace, self.config.service)

    async def run(self) -> None:
        """Run the HTTP servers and take part in leader election until cancelled."""
        self.api.observe = self.meters.requests.observe
        webs = self.webs()
        async with asyncio.TaskGroup() as group:
            serving = [group.create_task(web.serve(), name="server") for web in webs]
            keeper = group.create_task(self._keep_webhook_secrets(), name="webhook secrets")
            try:
                if self.config.leader_elect:
                    async with self._candidate() as candidate:
                        self._latest = candidate.latest
                        await elections.take_part(candidate, self._term)
                else:
                    while True:
                        await self._term(1)
            finally:
                keeper.cancel()
                for web in webs:
                    web.should_exit = True
                await asyncio.gather(*serving, return_exceptions=True)
                if self.tracing is not None:
                    await self.tracing.close()

    async def _keep_webhook_secrets(self) -> None:
        if self._webhook_secrets is not None:
            await self.errors.keep_running("webhook secrets", self._webhook_secrets.keep)

    @contextlib.asynccontextmanager
    async def _candidate(self) -> AsyncIterator[elections.Candidate]:
        names = self.config.namespace, self.config.lease, self.identity
        if self.connect is None:
            self._lease = lease.Lease(self.api, *names, **LEASE)
            yield self._lease
            return
        async with side_threads.connected(self.connect) as thread:
            thread.api.observe = self.api.observe
            self._lease = lease.Lease(thread.api, *names, **LEASE)
            yield elections.ThreadedLease(self._lease, thread)

    def webs(self) -> list[uvicorn.Server]:
        """Create the HTTP servers for the extender, the webhook, the probes and the metrics."""
        explanations = explanation.Explainer(
            self.identity,
            self.present,
            self.decisions,
            self.past,
            memory_uses.MemoryUses(self.config.prometheus, secret_folder=self.config.prometheus_secret_folder),
        ).routes()
        hooks = None if self._webhook_secrets is None else self._webhook_secrets.registered
        served = servers.Served(
            self.decisions, self.cache, explanations, self._catch_up, self.present, self._changes_role, hooks
        )
        return servers.new(self.config, self.api, served, self.meters.registry, self.tracing)

    def cache(self) -> caches.ClusterCache | None:
        """Return the cluster cache, or None before the first sync."""
        return self.loop.cache if self.loop is not None else None

    def present(self) -> control_loop.ControlLoop | None:
        """Return the running control loop, or None before the first sync and during a change of leadership."""
        return self.loop if self.live else None

    def decisions(self) -> extenders.Decisions | None:
        """Return the object that answers extender requests, or None during a change of leadership.

        The previous term's state is then frozen while new pods are ungated. If the extender wrongly refused such a pod,
        kube-scheduler would retry only after minutes.
        """
        return self._answers.current() if self.live else None

    def _changes_role(self) -> bool:
        return not self.live and asyncio.get_running_loop().time() < self._live_until + BETWEEN_TERMS_S

    async def _catch_up(self) -> None:
        if (loop := self.present()) is not None:
            await loop.catch_up()

    async def _term(self, number: int, leads: Callable[[], bool] = fenced_client.always_leader) -> None:
        """Run until leadership changes or this is cancelled: as the leader if `number` is positive, otherwise as a standby.

        After an exception, to try quarantined objects again, and to restore saved state that was read late, a new term
        begins with a new cache. It keeps the Lease, because another replica would have to find the same objects first.
        """
        while True:
            term = self._new_term(number, leads)
            try:
                # A task of its own, because a TaskGroup cancels the task that it runs in.
                await asyncio.create_task(self._run_term(term), name="term")
            except Exception as error:
                self._standby = None
                if not self.errors.contain(error, term.cache, term.documents, term.began):
                    raise
                if number and self.config.leader_elect and self.errors.in_a_row[defects.TERM] >= MOST_FAILURES:
                    raise elections.Resigned("its terms keep failing") from None
            else:
                if not term.repeats:
                    return
                self._standby = None
                for suspect in term.retries:
                    log.info("trying a quarantined object again", kind=suspect.kind, object=suspect.key)
                    self.errors.quarantine.release(suspect)
            await asyncio.sleep(self.errors.pause_s(defects.TERM))

    def _new_term(self, number: int, leads: Callable[[], bool]) -> terms.Term:
        standby, self._standby = self._standby, None
        observer = self._observer() if number else leader_listeners.Observer()
        term = terms.Term(
            self.config,
            self.api,
            self.identity,
            number,
            leads,
            observer,
            self.meters.work.unlogged,
            latest=self._latest,
            secret=self._lease.uid if self._lease else "",
            mounted=self._mounted,
            standby=standby,
            errors=self.errors,
        )
        term.cache.listen(lambda change: self._answers.changed(term.cache, change))
        term.cache.store.report_events(self.meters.watches.heard)
        self.meters.watches.began()
        return term

    async def _run_term(self, term: terms.Term) -> None:
        number, standby = term.number, term.standby
        async with term.synced() as loop:
            self.loop = loop
            self.live = True
            self.leading = number > 0
            self._answers.reset()
            # Without the saved labels, a standby's nodes may lack some.
            self._standby = None if number or term.saved.may_lack_entries else loop
            if standby is None:
                heap.settle()  # the previous term's state has only now become garbage
            else:
                standby.retire()
                heap.freeze()
            self.ready.set()
            try:
                await term.over.wait()  # unless this term is cancelled before, or a part of it fails
            finally:
                self.live = False
                self.leading = False
                self._live_until = asyncio.get_running_loop().time()

    def _observer(self) -> leader_listeners.Observer:
        """Return an observer that forwards the leader's activity to the metrics, the history and the traces."""
        listeners = (self.meters.work, self.past)
        if self.tracing is None:
            return leader_listeners.Observer(listeners)
        spans = self.tracing.spans
        return leader_listeners.Observer((*listeners, spans), lambda gang: spans.header(context.of_gang(gang)))


async def main(config: Config) -> None:
    """Run until SIGTERM or SIGINT."""
    identity = config.identity or f"{socket.gethostname()}-{uuid.uuid4().hex[:6]}"
    path = Path(config.kubeconfig) if config.kubeconfig else None
    connect = functools.partial(client.Client.connect, path)
    async with await connect() as api, certificates.supplied(config, api) as supplied:
        scheduler = Scheduler(supplied, api, identity, connect=connect)
        async with contextlib.AsyncExitStack() as stack:
            if config.audit_folder and config.audit_to_observer:
                # It ends last: the Lease is released and the log is closed before the replica waits for the observer.
                observer, folder = log_senders.ObserverClient(api, config.namespace), Path(config.audit_folder)
                await stack.enter_async_context(
                    log_senders.send_logs_in_background(observer, folder, scheduler.meters.work.unlogged)
                )
            running = asyncio.create_task(scheduler.run(), name="scheduler")
            loop = asyncio.get_running_loop()
            for number in (signal.SIGTERM, signal.SIGINT):
                loop.add_signal_handler(number, running.cancel)
            log.info("starting", identity=identity, server=api.server, pid=os.getpid())
            releasing = asyncio.create_task(heap.release_regularly(), name="heap")
            with contextlib.suppress(asyncio.CancelledError):
                await running
            releasing.cancel()
