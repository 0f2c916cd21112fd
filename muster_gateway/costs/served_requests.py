"""What became of each allowed request: which pod and GPUs served it, for the audit log and for the accounts.

A worker hears of it from Envoy's access log. It writes the record, and hands the use of the GPUs to the keeper, which alone sees
the requests of all workers.
"""

import asyncio
import dataclasses
import socket
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

import orjson
import structlog

from muster_gateway.audit import journals
from muster_gateway.costs import access_logs, token_counts
from muster_gateway.endpoints import envoy_configs, hints, pool_views

SOCKET = "served.sock"
UNKNOWN = pool_views.Endpoint("")
FLUSH_S = 0.5
RECORD_S = 0.1
"""No answer waits for these records, so they go to the disk with a decision's if one comes in this time."""

TOGETHER = 100
"""Usage records per datagram, which could hold several times as many."""

MOST = 100_000
"""Uses that wait for the keeper while it is away."""

log = structlog.get_logger()


class Report(NamedTuple):
    """One request's usage, sent by a worker to the keeper; `missing` names what the gateway did not report.

    `decision` is set only for a request that may have several reports. Each has all tokens since the request's start.
    `prefill` is a second server, which had the request until `prefill_end`. `issuer` and `number` are those of the receipt.
    The keeper sets `heard` to the time of the report's arrival.
    """

    server: str
    tenant: str
    pool: str
    start: float
    end: float
    is_successful: bool
    input_tokens: int = 0
    output_tokens: int = 0
    source: str = ""
    missing: Sequence[str] = ()
    slot: int = 0
    decision: str = ""
    is_running: bool = False
    issuer: str = ""
    number: int = 0
    prefill: str = ""
    prefill_end: float = 0.0
    heard: float = 0.0


@dataclass(slots=True, eq=False)
class ServedRequests:
    """Writes the audit records of served requests, and sends their usage to the keeper process."""

    journal: journals.Journal
    hints: Callable[[], hints.Hints | None]
    keeper: Path
    _socket: socket.socket = field(default_factory=lambda: socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
    _uses: list[tuple[Any, ...]] = field(default_factory=list)
    _flush: asyncio.TimerHandle | None = None
    _tasks: set[asyncio.Task[None]] = field(default_factory=set)
    _unwritten: list[Mapping[str, Any]] = field(default_factory=list)
    _allowed: Counter[tuple[str, int]] = field(default_factory=Counter)
    _running: dict[str, float] = field(default_factory=dict)  # by decision, until when its use was handed over

    def __post_init__(self) -> None:
        self._socket.setblocking(False)

    def allowed(self, pool: str, slot: int) -> None:
        """Take note that a request was allowed, so that the keeper expects to hear of it."""
        self._allowed[pool, slot] += 1
        self._send_soon()

    def served(self, requests: Iterable[access_logs.ServedRequest]) -> None:
        """Take note of requests that the access log reports."""
        known, records = self.hints(), []
        for reported in requests:
            if not reported.decision:
                continue  # the gateway refused it before it asked us
            request, endpoint, prefill = _located(reported, known)
            if len(self._uses) < MOST:
                self._uses.append((*self._use(request, endpoint), *request.serial, prefill.uid, _prefill_end(request)))
            if request.is_running:
                continue
            is_foreign = request.pool and known and known.is_foreign(request.pool, request.tenant, request.endpoint)
            if is_foreign and not request.is_outside_hint:  # it had no hint, and Envoy did not follow the picker
                access_logs.OUTSIDE_HINT.labels(request.tenant, request.pool).inc()
            if is_outside := bool(is_foreign or request.is_outside_hint):
                log.warning(
                    "served by an endpoint that the hint did not allow",
                    decision=request.decision,
                    endpoint=request.endpoint,
                )
            records.append(_record(request, endpoint, prefill) | {"outside_hint": is_outside})
        self._send_soon()
        self._write_soon(records)

    def _write_soon(self, records: Sequence[Mapping[str, Any]]) -> None:
        if not records:
            return
        task = asyncio.create_task(self._write(records))
        self._tasks.add(task)  # the loop itself keeps no reference
        task.add_done_callback(self._tasks.discard)

    async def finish(self) -> None:
        """Hand over what waits, before the worker ends."""
        if self._flush is not None:
            self._flush.cancel()
            self._send()
        await asyncio.gather(*self._tasks)

    def _use(self, request: access_logs.ServedRequest, endpoint: pool_views.Endpoint) -> tuple[Any, ...]:
        """Return the first fields of a `Report`, for the part of a request that is new."""
        start, end = request.busy or (request.start, request.end)
        is_long = request.end - request.start > envoy_configs.REPORT_S - 1  # another worker may have heard of it
        decision = request.decision if is_long or request.is_running or request.decision in self._running else ""
        start = max(start, self._running.pop(request.decision, start))  # it may have been reported while it was queued
        if request.is_running:
            if len(self._running) >= MOST:  # their ends went to another worker
                self._running.clear()
            self._running[request.decision] = max(start, end)
        is_successful, tokens = (
            request.is_successful and not request.is_running,
            request.tokens or token_counts.Tokens(),
        )
        is_missing_by_name = {
            "pool": endpoint is not UNKNOWN and not request.pool,
            "hint": request.pool and not request.has_hint,
            "tokens": request.tokens is None,
        }
        missing = [name for name, is_absent in is_missing_by_name.items() if is_absent and is_successful]
        counted = (tokens.input, tokens.output, tokens.source, missing, request.slot, decision, request.is_running)
        return endpoint.uid, request.tenant, request.pool, start, end, is_successful, *counted

    def _send_soon(self) -> None:
        if self._flush is None:
            self._flush = asyncio.get_running_loop().call_later(FLUSH_S, self._send)

    def _send(self) -> None:
        """Hand over what waits; the keeper may be starting, or busy for a moment."""
        self._flush = None
        if self._unwritten and self.journal.problem():
            self._send_soon()
        else:
            self._write_soon(self._unwritten)
            self._unwritten = []
        try:
            if self._allowed:
                counts = [(*key, count) for key, count in self._allowed.items()]
                self._socket.sendto(orjson.dumps({"allowed": counts}), str(self.keeper))
                self._allowed.clear()
            while self._uses:
                self._socket.sendto(orjson.dumps(self._uses[:TOGETHER]), str(self.keeper))
                del self._uses[:TOGETHER]
        except OSError:
            self._send_soon()

    async def _write(self, records: Sequence[Mapping[str, Any]]) -> None:
        try:
            await self.journal.append_all(records, RECORD_S)
        except OSError as error:
            self._unwritten += records[: MOST - len(self._unwritten)]  # until the disk has space again
            self._send_soon()
            decisions = [record["decision"] for record in records]
            log.warning("it is not yet on record where requests were served", decisions=decisions, problem=str(error))


def _located(
    request: access_logs.ServedRequest, known: hints.Hints | None
) -> tuple[access_logs.ServedRequest, pool_views.Endpoint, pool_views.Endpoint]:
    """Return a request with its server and its prefill server. It keeps its server busy only until that pod ends."""
    if known is None or not request.endpoint:
        return request, UNKNOWN, UNKNOWN
    start, end = request.busy or (request.start, request.end)
    (endpoint, until), (prefill, _) = known.server(request.endpoint, start), known.server(request.prefill, start)
    if 0 < until < end:
        request = dataclasses.replace(request, busy=(start, max(start, until)))
    endpoint = endpoint or UNKNOWN
    return request, endpoint, prefill if prefill and prefill.uid != endpoint.uid else UNKNOWN


def _prefill_end(request: access_logs.ServedRequest) -> float:
    """Return the latest time at which prefill can have ended. The gateway does not see the call to the prefill pod."""
    return request.first_byte or (request.busy[1] if request.busy else request.end)


def _server(endpoint: pool_views.Endpoint, start: float, end: float) -> dict[str, Any]:
    """Return the fields of a record that describe a model server, and when it had the request."""
    return {
        "pod": endpoint.pod,
        "pod_uid": endpoint.uid,
        "placement": endpoint.decision,  # the decision that placed the pod
        "node": endpoint.node,
        "claims": endpoint.claims,
        "gpus": endpoint.gpus,
        **({"workers": endpoint.workers} if endpoint.workers else {}),
        **({"gpu_milli": endpoint.gpu_milli, "busy": (round(start, 3), round(end, 3))} if endpoint.uid else {}),
    }


def _record(
    request: access_logs.ServedRequest, endpoint: pool_views.Endpoint, prefill: pool_views.Endpoint
) -> dict[str, Any]:
    start, end = request.busy or (request.start, request.end)
    tokens = request.tokens
    counted = {}
    if tokens and (tokens.input or tokens.output):
        counted = {"input_tokens": tokens.input, "output_tokens": tokens.output, "tokens_from": tokens.source}
    return {
        **counted,
        "time": request.end,
        "decision": request.decision,
        "hook": "served",
        "outcome": "served" if request.is_successful else "failed",
        "status": request.status,
        "seconds": round(request.end - request.start, 6),
        "tenant": request.tenant,
        "pool": request.pool,
        "endpoint": request.endpoint,
        "plan_traceparent": endpoint.traceparent,
        "traceparent": request.traceparent,
        **_server(endpoint, start, end),
        **({} if prefill is UNKNOWN else {"prefill": _server(prefill, start, _prefill_end(request))}),
    }
