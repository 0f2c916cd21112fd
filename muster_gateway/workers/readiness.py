"""Whether a worker can decide, for the kubelet's probe and for Envoy's health checks."""

import asyncio
import contextlib
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc
import structlog
from starlette.requests import Request
from starlette.responses import PlainTextResponse
from starlette.routing import Route

from muster_gateway.audit import journals
from muster_gateway.endpoints import envoy_configs
from muster_gateway.workers.published_knowledge import PublishedKnowledge

CHECK_S = 0.5
SERVING, NOT_SERVING = b"\x08\x01", b"\x08\x02"
"""Encoded messages ``grpc.health.v1.HealthCheckResponse``."""

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class Readiness:
    """The state of one worker; `problem` is "" while it is ready."""

    published: PublishedKnowledge
    journal: journals.Journal
    problem: str = "the worker is starting"

    async def report(self, path: Path) -> None:
        """Touch a file while the worker is ready, so that the keeper also notices one that hangs."""
        while True:
            former, self.problem = self.problem, self._problem(time.time())
            with contextlib.suppress(OSError):  # the run folder and the log may be on the full disk too
                if not self.problem:
                    path.touch()
                elif self.problem != former:
                    path.unlink(missing_ok=True)
                    log.error("the worker is not ready", problem=self.problem)
            await asyncio.sleep(CHECK_S)

    def _problem(self, now: float) -> str:
        known = self.published.known
        if known.policy is None:
            return "no policy was read yet"
        degradation = known.policy.document.spec.degradation
        if degradation.log == "refuse" and (problem := self.journal.problem()):
            return f"the audit log can't be written: {problem}"
        if known.age("endpoints", now) > degradation.api_server_s:
            return "the API server is unreachable"
        return "" if now <= self.published.keys_until else "no issuer's keys are known"

    def route(self) -> Route:
        """Return the health check over HTTP."""

        async def check(request: Request) -> PlainTextResponse:
            return PlainTextResponse(self.problem or "ok", 503 if self.problem else 200)

        return Route(envoy_configs.READY_PATH, check)

    def service(self) -> grpc.GenericRpcHandler:
        """Return the health check over gRPC."""

        async def check(request: bytes, context: Any) -> bytes:
            return NOT_SERVING if self.problem else SERVING

        methods: dict[str, Any] = {"Check": grpc.unary_unary_rpc_method_handler(check)}
        return grpc.method_handlers_generic_handler("grpc.health.v1.Health", methods)
