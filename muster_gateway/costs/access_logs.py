"""Envoy's access log service: how long each request took and where it was served, joined with our decision."""

import time
import urllib.parse
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import grpc
import prometheus_client

from muster_gateway.costs import open_requests, receipts, token_counts
from muster_gateway.costs.token_counts import Tokens
from muster_gateway.endpoints.envoy_configs import AUTHORISATION, DECISION_HEADER, HINT, PICKER, SUBSET, USAGE
from muster_gateway.policies import model_routes
from muster_gateway.protocols.access_log import access_log_pb2, access_log_pb2_grpc

OUTSIDE_HINT = prometheus_client.Counter(
    "muster_gateway_outside_hint",
    "Requests that were served by an endpoint which their hint did not allow.",
    ["tenant", "pool"],
)
UNDECIDED = prometheus_client.Counter(
    "muster_gateway_undecided_requests",
    "Requests that Envoy refused before it asked Muster, or for which it got no answer.",
)
UNAUTHORISED = prometheus_client.Counter(
    "muster_gateway_unauthorised_reports",
    "Entries of the access log that were ignored, because this installation did not authorise their request.",
)

PERIODIC, POST, OPTIONS = 5, 3, 7
"""Envoy's numbers for an entry about a request that still runs, and for methods."""

GATEWAY_USAGE = "io.envoy.ai_gateway"
"""Namespace of Envoy AI Gateway's own count of tokens."""

MOVE_S = 10.0

TRANSIT_S = 2.0
"""An entry about a running request has no duration, and is at most this old on arrival: Envoy sends entries every second."""


@dataclass(frozen=True, slots=True)
class ServedRequest:
    """An allowed request, as Envoy's access log reports it.

    Attributes
    ----------
    decision, tenant, pool : str
        Of the answer that let it pass.
    endpoint : str
        Where it was served, "" where it reached no server.
    start, end : float
        Seconds since 1970.
    status : int
        0 where the client got no answer.
    is_outside_hint : bool
        It was served by an endpoint that the hint did not allow: an incident.
    traceparent : str
        Of the decision, "" where there is none.
    is_running : bool
        It has not ended; it was still running at `end`.
    busy : tuple of float, or None
        From when to when the server had it; None where the gateway does not say.
    tokens : Tokens or None
        Since its start. None where nothing in the gateway counts them.
    has_hint : bool
        Whether the hint reached the place where endpoint pickers read it, or none was needed.
    slot : int
        In which it was allowed, see `open_requests`.
    paused_ticket : str
        Of an approved MCP call that the server answered with a request for input.
    prefill : str
        The endpoint to which the picker sent the prompt, in a pool with separate prefill pods.
    first_byte : float or None
        When the response began. Prefill has ended by then.
    serial : Serial
        Of its receipt.
    """

    decision: str
    tenant: str
    pool: str
    endpoint: str
    start: float
    end: float
    status: int
    is_outside_hint: bool = False
    traceparent: str = ""
    is_running: bool = False
    busy: tuple[float, float] | None = None
    tokens: Tokens | None = Tokens()
    has_hint: bool = True
    slot: int = 0
    paused_ticket: str = ""
    prefill: str = ""
    first_byte: float | None = None
    serial: receipts.Serial = receipts.Serial()

    @property
    def is_successful(self) -> bool:
        """Return whether a server has answered, and with no fault of its own."""
        return bool(self.endpoint) and 0 < self.status < 500


class AccessLogs(access_log_pb2_grpc.AccessLogServiceServicer):
    """The service to which Envoy sends its access log.

    Parameters
    ----------
    record : callable
        Gets the requests of a message that were let pass; it must not wait.
    verifier : Receipts
        Decides which entries are about requests that this installation has allowed.
    is_ready : callable
        Whether this worker can record and charge them.
    paused : callable
        Gets each `ServedRequest.paused_ticket`.
    """

    def __init__(
        self,
        record: Callable[[Sequence[ServedRequest]], None],
        verifier: receipts.Receipts,
        is_ready: Callable[[], bool] = lambda: True,
        paused: Callable[[str], None] = lambda ticket: None,
    ) -> None:
        self._record, self._verifier, self._is_ready, self._paused = record, verifier, is_ready, paused

    async def StreamAccessLogs(  # noqa: N802
        self,
        request_iterator: AsyncIterator[access_log_pb2.StreamAccessLogsMessage],
        context: grpc.aio.ServicerContext[Any, Any],
    ) -> access_log_pb2.StreamAccessLogsResponse:
        """Read the log until Envoy ends it, or until Envoy had better send it to another replica."""
        # Ending a stream can lose a message. One that begins here although we are not ready has no better place yet.
        earliest = time.monotonic() + (0.0 if self._is_ready() else MOVE_S)
        async for message in request_iterator:
            requests = list(read(message, self._verifier))
            for request in requests:
                if request.paused_ticket:
                    self._paused(request.paused_ticket)
                if request.is_outside_hint:
                    OUTSIDE_HINT.labels(request.tenant, request.pool).inc()
            self._record(requests)
            if not self._is_ready() and time.monotonic() >= earliest:
                break
        return access_log_pb2.StreamAccessLogsResponse()


def read(message: access_log_pb2.StreamAccessLogsMessage, verifier: receipts.Receipts) -> Iterator[ServedRequest]:
    """Yield the requests of a message that this installation has allowed. Count those without a decision or a valid receipt."""
    for entry in message.http_logs.log_entry:
        common = entry.common_properties
        metadata = common.metadata.filter_metadata
        decision = metadata[AUTHORISATION].fields if AUTHORISATION in metadata else {}
        is_running = common.access_log_type == PERIODIC
        is_preflight = entry.request.request_method == OPTIONS and entry.response.response_code.value == 200
        if not (is_running or is_preflight or _text(decision, "decision")):
            UNDECIDED.inc()
        if _text(decision, "outcome") != "allowed":
            continue
        signed = {name: _text(decision, name) for name in receipts.SIGNED}
        serial = verifier.verify(_text(decision, "receipt"), signed, time.time())
        if serial is None:
            UNAUTHORISED.inc()
            continue
        address = common.upstream_remote_address.socket_address
        endpoint = _address(address.address, address.port_value) if address.address else ""
        start = common.start_time.seconds + common.start_time.nanos / 1e9
        took = common.duration if common.HasField("duration") else common.time_to_last_downstream_tx_byte
        hint = metadata[HINT].fields if HINT in metadata else {}
        end = max(start, time.time() - TRANSIT_S) if is_running else start + _seconds(took)
        pool = signed["pool"]
        busy = None
        if common.HasField("time_to_first_upstream_tx_byte"):
            answered = _seconds(common.time_to_last_upstream_rx_byte)
            busy = (start + _seconds(common.time_to_first_upstream_tx_byte), start + answered if answered else end)
        needs_hint = not _text(decision, "known")
        is_hinted = needs_hint and bool(pool and endpoint) and SUBSET in hint and not is_running
        is_paused = not is_running and USAGE in metadata and "paused" in metadata[USAGE].fields
        first_byte = _seconds(common.time_to_first_upstream_rx_byte)
        yield ServedRequest(
            decision=signed["decision"],
            tenant=signed["tenant"],
            pool=pool,
            endpoint=endpoint,
            start=start,
            end=end,
            status=entry.response.response_code.value,
            is_outside_hint=is_hinted and not _allows(hint[SUBSET], endpoint),
            traceparent=_text(decision, "traceparent"),
            is_running=is_running,
            busy=busy,
            tokens=_tokens(entry, decision, bool(pool)),
            has_hint=SUBSET in hint or not needs_hint,
            slot=open_requests.parse_slot(signed["slot"]),
            paused_ticket=signed["ticket"] if is_paused else "",
            prefill=_text(metadata[PICKER].fields, "prefill").partition(",")[0].strip() if PICKER in metadata else "",
            first_byte=start + first_byte if first_byte else None,
            serial=serial,
        )


def _seconds(duration: Any) -> float:
    return float(duration.seconds + duration.nanos / 1e9)


def _tokens(entry: access_log_pb2.HTTPAccessLogEntry, decision: Any, has_pool: bool) -> Tokens | None:
    """Return the tokens that a request has used so far."""
    path, status = urllib.parse.unquote(entry.request.path.partition("?")[0]), entry.response.response_code.value
    if model_routes.NO_MODEL.search(path):
        return Tokens()
    if status == 101:  # nothing reads the frames of a WebSocket
        return None
    if entry.request.request_method != POST:  # fetching a stored answer repeats its usage
        return Tokens()
    metadata = entry.common_properties.metadata.filter_metadata

    def numbers(namespace: str) -> dict[str, int]:
        fields = metadata[namespace].fields if namespace in metadata else {}
        return {name: int(value.number_value) for name, value in fields.items() if 0 < value.number_value < 1e12}

    if own := numbers(GATEWAY_USAGE):
        output = own.get("llm_output_token", 0)
        if given := own.get("llm_input_token") or max(0, own.get("llm_total_token", 0) - output):
            return Tokens(given, output, "gateway")
    if USAGE not in metadata:
        return None
    estimate = _number(decision, "input") or entry.request.request_body_bytes // token_counts.BYTES_PER_TOKEN
    is_inference = 200 <= status < 300 and model_routes.runs_model(path, has_pool)
    return token_counts.of_response(numbers(USAGE), estimate, is_inference)


def _number(fields: Any, name: str) -> int:
    text = _text(fields, name)
    return int(text) if text.isdecimal() else 0


def _text(fields: Any, name: str) -> str:
    """Return a part of a decision. Over HTTP Envoy knows it by its header, and keeps only those that let a request pass."""
    if name in fields:
        return str(fields[name].string_value)
    if name == "outcome" and DECISION_HEADER in fields:
        return "allowed"
    header = f"x-muster-{name}"
    return str(fields[header].string_value) if header in fields else ""


def _address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _allows(hint: Any, endpoint: str) -> bool:
    """Return whether a hint holds an endpoint."""
    return any(value.string_value == endpoint for value in hint.list_value.values)
