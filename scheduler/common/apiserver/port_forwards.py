"""One HTTP request to a port of a pod's loopback address, through the API server's port-forward.

Each message of the WebSocket begins with its channel: 0 for the port's data, 1 for errors. The first message of each channel
holds only the number of the port.
"""

import asyncio
import http.client
import io
from collections.abc import AsyncIterator

import aiohttp

from scheduler.common.apiserver import client, errors, paths

PROTOCOL = "v4.channel.k8s.io"
DATA = b"\0"
MESSAGE_BYTES = 32 << 10


class Broken(ConnectionError):
    """The pod's port can't be reached, or its answer is cut off."""


async def request(api: client.Client, namespace: str, pod: str, port: int, path: str, body: bytes = b"") -> bytes:
    """GET `path` from a pod's port, or POST a `body` to it, and return the response's body, whose length must be stated.

    Raises
    ------
    ApiError
        The API server refuses, or the pod responds with an error.
    Broken, TimeoutError, ClientError
    """
    forward = paths.of("v1", "pods", namespace, pod, "portforward")
    async with await api.websocket(forward, PROTOCOL, ports=str(port)) as socket:
        method = "POST" if body else "GET"
        sent = f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body
        async with asyncio.timeout(api.timeout_s):
            for start in range(0, len(sent), MESSAGE_BYTES):
                await socket.send_bytes(DATA + sent[start : start + MESSAGE_BYTES])
        received, head, length = bytearray(), b"", 0
        async for data in _data(socket, api.timeout_s):
            received += data
            if not head and (end := received.find(b"\r\n\r\n")) >= 0:
                head, received = bytes(received[: end + 2]), received[end + 4 :]
                length = _length(head)
            if head and len(received) >= length:
                if (status := int(head[9:12])) != 200:
                    raise errors.from_response(status, {}, bytes(received))
                return bytes(received)
    raise Broken("the connection was closed before the answer was complete")


def _length(head: bytes) -> int:
    stated = http.client.parse_headers(io.BytesIO(head.partition(b"\r\n")[2])).get("Content-Length", "")
    if not (head.startswith(b"HTTP/1.") and head[9:12].isdigit() and stated.isdecimal()):
        raise Broken("the port does not answer with HTTP of a stated length")
    return int(stated)


async def _data(socket: aiohttp.ClientWebSocketResponse, timeout_s: float) -> AsyncIterator[bytes]:
    opened = set()
    while True:
        async with asyncio.timeout(timeout_s):
            message = await socket.receive()
        if message.type is not aiohttp.WSMsgType.BINARY:
            return
        channel, data = message.data[:1], message.data[1:]
        if channel not in opened:
            opened.add(channel)
            data = data[2:]
        if data and channel != DATA:
            raise Broken(data.decode(errors="replace"))
        yield data
