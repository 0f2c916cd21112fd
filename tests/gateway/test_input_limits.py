"""The running gateway refuses inputs beyond each limit of the reference, with little memory, and goes on serving."""

import contextlib
import http.client
import json
import socket
from collections.abc import Iterator

import grpc
import psutil
import pytest

from muster_gateway.admission import api_server_policies, reviews
from muster_gateway.authorisation import bodies, evaluations
from muster_gateway.workers import workers
from scheduler.common.http import connection_limits
from tests.gateway import chains
from tests.patience import patient

pytestmark = [pytest.mark.testbed, pytest.mark.regression]

HEADROOM = 256 << 20
"""The memory that each process may use in addition to what it has at its start."""

POLICY = chains.POLICY.replace("  trust:\n", f'  trust:\n    gateways: ["{chains.PLANNER}"]\n')
CALLS = (
    "/envoy.service.auth.v3.Authorization/Check",
    "/envoy.service.ext_proc.v3.ExternalProcessor/Process",
    "/envoy.service.accesslog.v3.AccessLogService/StreamAccessLogs",
)
CHECK = b"GET /authorise/-/-/health HTTP/1.1\r\nhost: x\r\n"


def keeper(chain: chains.Chain) -> psutil.Process:
    return psutil.Process(chain.parts.parts["gateway"].pid)


@pytest.fixture(scope="module")
def capped(tmp_path_factory: pytest.TempPathFactory) -> Iterator[chains.Chain]:
    with chains.running(tmp_path_factory.mktemp("limits"), policy=POLICY) as chain:
        for each in (keeper(chain), *keeper(chain).children()):
            each.rlimit(psutil.RLIMIT_DATA, (each.memory_info().data + HEADROOM,) * 2)
        yield chain


@pytest.fixture
def chain(capped: chains.Chain) -> Iterator[chains.Chain]:
    before = set(keeper(capped).children())
    yield capped
    assert capped.ask(token=capped.token(), body={"model": "llama"}).status == 200
    assert set(keeper(capped).children()) == before, "a worker was replaced"


def status(port: int, request: bytes) -> int:
    """Return the status of the first answer, or 0 if the server closes the connection without one."""
    with socket.create_connection(("127.0.0.1", port), patient(10)) as connection:
        with contextlib.suppress(ConnectionError):
            connection.sendall(request)
        with contextlib.suppress(ConnectionError), http.client.HTTPResponse(connection) as answer:
            answer.begin()
            return answer.status
    return 0


def post(chain: chains.Chain, path: str, rest: bytes) -> int:
    head = f"POST {path} HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {chain.token()}\r\n"
    return status(chain.http_port, head.encode() + rest)


@pytest.mark.parametrize("method", CALLS)
@pytest.mark.parametrize("compression", [grpc.Compression.NoCompression, grpc.Compression.Gzip], ids=["plain", "gzip"])
def test_a_grpc_call_that_is_too_large(chain: chains.Chain, method: str, compression: grpc.Compression) -> None:
    port = next(word for word in keeper(chain).cmdline() if word.startswith("--port=")).removeprefix("--port=")
    message = bytes(bodies.LONGEST + workers.HEADERS_BYTES + 1)
    with grpc.insecure_channel(f"127.0.0.1:{port}") as channel, pytest.raises(grpc.RpcError) as refused:
        list(channel.stream_stream(method)(iter([message]), timeout=patient(10), compression=compression))
    assert refused.value.code() == grpc.StatusCode.RESOURCE_EXHAUSTED


@pytest.mark.parametrize("is_announced", [True, False], ids=["announced", "in chunks"])
@pytest.mark.parametrize(
    ("path", "limit"),
    [("/access/v1/evaluations", evaluations.MAX_BODY), (api_server_policies.VALIDATE_PATH, reviews.MAX_BYTES)],
)
def test_a_body_is_refused_before_its_end(chain: chains.Chain, path: str, limit: int, is_announced: bool) -> None:
    chunks = b"transfer-encoding: chunked\r\n\r\n%x\r\n%s" % (2 * HEADROOM, b" " * (limit + 1))
    assert post(chain, path, b"content-length: %d\r\n\r\n" % (limit + 1) if is_announced else chunks) == 400


@pytest.mark.parametrize(("count", "expected"), [(evaluations.MOST, 200), (evaluations.MOST + 1, 400)])
def test_the_number_of_evaluations(chain: chains.Chain, count: int, expected: int) -> None:
    body = json.dumps({"evaluations": [{}] * count}).encode()
    assert post(chain, "/access/v1/evaluations", b"content-length: %d\r\n\r\n%s" % (len(body), body)) == expected


@pytest.mark.parametrize("depth", [300, 100_000])
@pytest.mark.parametrize("path", ["/access/v1/evaluation", api_server_policies.VALIDATE_PATH])
def test_a_body_that_is_nested_too_deeply(chain: chains.Chain, path: str, depth: int) -> None:
    named = {"type": "user", "id": "a", "name": "a"}
    question = {**dict.fromkeys(("subject", "resource", "action"), named), "context": {"a": "deep"}}
    body = json.dumps(question).replace('"deep"', "[" * depth + "]" * depth).encode()
    assert post(chain, path, b"content-length: %d\r\n\r\n%s" % (len(body), body)) == 400


@pytest.mark.parametrize("port", ["http_port", "operations"])
def test_a_head_that_is_too_large(chain: chains.Chain, port: str) -> None:
    assert status(getattr(chain, port), (CHECK + b"x: ").ljust(connection_limits.MAX_HEAD + 1, b"x")) == 431


def test_too_many_pipelined_checks(chain: chains.Chain) -> None:
    assert status(chain.http_port, (CHECK + b"\r\n") * (connection_limits.MAX_PIPELINED + 2)) == 0
