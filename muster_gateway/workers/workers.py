"""A worker process. It answers Envoy and HTTP clients from cached state, and records each decision first.

Envoy holds one connection to an address for each of its threads. So each worker also listens on a port of its own, which lets a
gateway that knows them all share out its checks.
"""

import asyncio
import functools
import gc
import os
import sys
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc
import prometheus_client
import structlog

from muster_gateway.admission import webhooks
from muster_gateway.audit import journals
from muster_gateway.authorisation import bodies, deciders, decisions, endpoint_hooks, envoy_checks, http_programs
from muster_gateway.config import Config
from muster_gateway.costs import access_logs, served_requests
from muster_gateway.policies import approval_uses, rate_limits
from muster_gateway.principals.possession import used_tokens
from muster_gateway.protocols.access_log import access_log_pb2_grpc
from muster_gateway.protocols.authz import authz_pb2_grpc
from muster_gateway.protocols.ext_proc import ext_proc_pb2_grpc
from muster_gateway.workers import (
    admission_objects,
    approval_counts,
    certificates,
    key_requests,
    meters,
    published_knowledge,
    readiness,
    state_files,
    tickets,
)
from scheduler.common import tasks
from scheduler.common.apiserver import client
from scheduler.common.http import registered_paths
from scheduler.common.telemetry import logs

REFRESH_S = 0.1
GRACE_S = 5.0
HEADERS_BYTES = 1 << 20
"""The size allowance for everything in a check request other than the body."""

KNOWN_S = 10.0
"""A worker waits this long for endpoints and keys before it first reports its readiness."""

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class Worker:
    """A worker process. It has no `api` if a file stands for the API server."""

    config: Config
    number: int
    api: client.Client | None

    async def run(self) -> None:
        """Answer until cancelled."""
        run_folder = Path(self.config.run_folder)
        journal = journals.Journal.open(
            Path(self.config.audit), f"worker-{self.number}", durable=self.config.audit_flush
        )
        hooks = webhooks.Webhooks(journal.append, registered=self._webhook_paths())
        used = used_tokens.UsedTokens(run_folder / "used-tokens")
        tls = certificates.files(self.config)
        published = published_knowledge.PublishedKnowledge(
            hooks, published_knowledge.Revocations(used), admits_only_gateways=bool(tls and tls.client_ca)
        )
        states = state_files.StateFiles(run_folder, published.listeners(), published.known.confirmed)
        states.refresh()
        served = served_requests.ServedRequests(journal, lambda: published.hints, run_folder / served_requests.SOCKET)
        counted = meters.Meters(prometheus_client.REGISTRY)

        def decided(hook: str, decision: decisions.Decision, seconds: float) -> None:
            counted.decided(hook, decision, seconds)
            if hook == "authorisation" and decision.outcome == "allowed":
                served.allowed(decision.pool, decision.slot)

        decider = deciders.Decider(
            published.known,
            journal,
            rate_limits.RateTable(run_folder / "rates"),
            self._approval_uses(run_folder),
            tickets.Tickets(run_folder / tickets.FOLDER).ask,
            self.config.replicas,
            decided,
            key_requests.KeyRequests(run_folder, published.known).hold,
        )
        ready = readiness.Readiness(published, journal)
        services = _Services(
            envoy_checks.Authorization(decider),
            endpoint_hooks.ExternalProcessor(lambda: published.hints, published.known.receipts),
            access_logs.AccessLogs(served.served, published.known.receipts, lambda: not ready.problem, decider.paused),
            ready,
        )
        servers = [self._envoy_server(services, port, is_shared) for port, is_shared in self._ports()]
        address = self.config.host, self.config.http_port
        web = http_programs.server(decider, address, tls, [ready.route(), *hooks.routes()])
        try:
            async with asyncio.TaskGroup() as group:
                for server in servers:
                    await server.start()
                group.create_task(web.serve())
                group.create_task(self._refresh(states))
                until = time.monotonic() + KNOWN_S
                while not web.started or (not published.is_settled and time.monotonic() < until):
                    await asyncio.sleep(0.01)
                gc.collect()
                gc.freeze()  # a look at all that was loaded would hold requests up for 50 ms, again and again
                group.create_task(ready.report(run_folder / f"ready-{self.number}"))
                log.info("answering", worker=self.number, pid=os.getpid())
        finally:
            web.should_exit = True
            await asyncio.gather(*(server.stop(GRACE_S) for server in servers))
            await served.finish()
            journal.close()

    def _webhook_paths(self) -> registered_paths.RegisteredPaths | None:
        if self.api is None:
            return None
        return registered_paths.RegisteredPaths(functools.partial(admission_objects.read_called_webhooks, self.api))

    def _approval_uses(self, run_folder: Path) -> approval_uses.Uses:
        if self.config.cluster_file:
            return approval_uses.TableUses(rate_limits.RateTable(run_folder / "uses"))
        return approval_counts.ApprovalCounts(self.config.kubeconfig, self.config.namespace)

    def _ports(self) -> tuple[tuple[int, bool], ...]:
        """Return the ports for Envoy, and whether other workers listen there too."""
        return (self.config.port, True), (self.config.own_port(self.number), False)

    def _envoy_server(self, services: _Services, port: int, is_shared: bool) -> grpc.aio.Server:
        longest = bodies.LONGEST + HEADERS_BYTES
        server = grpc.aio.server(
            options=[
                ("grpc.so_reuseport", int(is_shared)),
                ("grpc.max_receive_message_length", longest),
                ("grpc.http2.max_ping_strikes", 0),  # Envoy finds a hung worker by pings
            ]
        )
        services.add_to(server)
        certificates.listen(server, self.config.host, port, certificates.files(self.config))
        return server

    async def _refresh(self, states: state_files.StateFiles) -> None:
        while True:
            await asyncio.sleep(REFRESH_S)
            try:
                states.refresh()
            except ValueError, KeyError, TypeError:  # what the keeper published is for another version, say
                log.exception("a published state can't be used; the previous one stays in force")


@dataclass(frozen=True, slots=True)
class _Services:
    """What Envoy can ask of a worker."""

    authorization: envoy_checks.Authorization
    processor: endpoint_hooks.ExternalProcessor
    logs: access_logs.AccessLogs
    ready: readiness.Readiness

    def add_to(self, server: grpc.aio.Server) -> None:
        """Let a server offer them."""
        authz_pb2_grpc.add_AuthorizationServicer_to_server(self.authorization, server)
        ext_proc_pb2_grpc.add_ExternalProcessorServicer_to_server(self.processor, server)
        access_log_pb2_grpc.add_AccessLogServiceServicer_to_server(self.logs, server)
        server.add_generic_rpc_handlers((self.ready.service(),))


async def _until_left_alone(task: asyncio.Task[None]) -> None:
    """Cancel the task when the keeper has ended: its end of our standard input closes."""
    loop = asyncio.get_running_loop()
    reader = asyncio.StreamReader()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    await reader.read()
    task.cancel()


async def _run_connected(config: Config, number: int) -> None:
    if config.cluster_file:
        await Worker(config, number, None).run()
        return
    async with await client.Client.connect(Path(config.kubeconfig) if config.kubeconfig else None) as api:
        await Worker(config, number, api).run()


async def main(values: Mapping[str, Any], number: int) -> None:
    """Run a worker until SIGTERM, or until its keeper has ended."""
    config = Config.model_validate(values)
    logs.to_stderr(config.log_level)
    task = asyncio.create_task(_run_connected(config, number), name="worker")
    watch = asyncio.create_task(_until_left_alone(task))
    try:
        await tasks.run_until_stopped(task)
        log.info("stopped", worker=number)
    finally:
        watch.cancel()
