"""Sends requests at a steady rate and prints what became of them, as one line of JSON.

    python -m benchmarks.gateway.load PORT PATH RATE SECONDS [--burst CONNECTIONS] [--token FILE]

Latency counts from the moment at which a request was due, so waiting for a free connection counts too. With ``--burst`` so many
connections are opened at once instead, each for one request.

The client waits with ``select``. The clocks of event loops count milliseconds, which would stand in each latency.
"""

import argparse
import collections
import json
import math
import select
import socket
import time
from collections.abc import Sequence
from pathlib import Path

CONNECTIONS = 32
PATIENCE_S = 20.0


class Connection:
    """One kept connection, and when the request on it was due."""

    __slots__ = ("answer", "due", "socket")

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)  # so that a large request does not block
        self.answer, self.due = b"", 0.0


class Load:
    """The requests and what came back."""

    def __init__(self, port: int, request: bytes) -> None:
        self.port, self.request = port, request
        self.poll = select.epoll()
        self.connections: dict[int, Connection] = {}
        self.idle: list[Connection] = []
        self.due: collections.deque[float] = collections.deque()
        self.seconds: list[float] = []
        self.codes: collections.Counter[str] = collections.Counter()
        self.ended = 0

    def connect(self, count: int) -> None:
        for _ in range(count):
            connection = Connection(self.port)
            self.connections[connection.socket.fileno()] = connection
            self.poll.register(connection.socket, select.EPOLLIN)
            self.idle.append(connection)

    def offer(self, due: float) -> None:
        if self.idle:
            self.send(self.idle.pop(), due)
        else:
            self.due.append(due)

    def send(self, connection: Connection, due: float) -> None:
        connection.due = due
        connection.socket.sendall(self.request)

    def receive(self, wait: float) -> None:
        """Take the answers that come within a time."""
        if not select.select((self.poll,), (), (), max(0.0, wait))[0]:
            return
        for number, _ in self.poll.poll(0):
            connection = self.connections[number]
            try:
                data = connection.socket.recv(1 << 16)
            except ConnectionError:
                data = b""
            if not data:
                self.lose(connection)
                continue
            connection.answer += data
            if is_whole(connection.answer):
                self.end(connection)

    def end(self, connection: Connection) -> None:
        self.seconds.append(time.perf_counter() - connection.due)
        self.codes[connection.answer[9:12].decode()] += 1
        self.ended += 1
        connection.answer = b""
        if self.due:
            self.send(connection, self.due.popleft())
        else:
            self.idle.append(connection)

    def lose(self, connection: Connection) -> None:
        self.poll.unregister(connection.socket)
        connection.socket.close()
        if connection in self.idle:
            self.idle.remove(connection)
        else:
            self.codes["lost"] += 1
            self.ended += 1

    def steady(self, rate: float, seconds: float) -> None:
        """Offer requests at a rate, then wait for the last answers."""
        self.connect(CONNECTIONS)
        start, total, offered = time.perf_counter(), int(rate * seconds), 0
        until = start + seconds + PATIENCE_S
        while self.ended < total and (now := time.perf_counter()) < until:
            while offered < total and start + offered / rate <= now:
                self.offer(start + offered / rate)
                offered += 1
            next_due = start + offered / rate if offered < total else until
            self.receive(next_due - time.perf_counter())

    def burst(self, count: int) -> None:
        """Open many connections, then send on all of them at once."""
        self.connect(count)
        due = time.perf_counter()
        while self.idle:
            self.send(self.idle.pop(), due)
        while self.ended < count and (left := due + PATIENCE_S - time.perf_counter()) > 0:
            self.receive(left)

    def result(self) -> dict[str, object]:
        ordered = sorted(self.seconds) or [math.nan]
        percentiles = {f"p{part}": 1e3 * ordered[math.ceil(len(ordered) * part / 100) - 1] for part in (50, 95, 99)}
        return {"codes": dict(self.codes), **percentiles}


def is_whole(answer: bytes) -> bool:
    """Return whether an answer has ended; Envoy writes names of headers in lower case."""
    end = answer.find(b"\r\n\r\n")
    if end < 0:
        return False
    if (place := answer.find(b"\r\ncontent-length: ", 0, end)) >= 0:
        return len(answer) >= end + 4 + int(answer[place + 18 : answer.index(b"\r", place + 18)])
    return answer.find(b"\r\ntransfer-encoding: chunked", 0, end) < 0 or answer.endswith(b"0\r\n\r\n")


def main(words: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("port", type=int)
    parser.add_argument("path")
    parser.add_argument("rate", type=float)
    parser.add_argument("seconds", type=float)
    parser.add_argument("--burst", type=int, default=0)
    parser.add_argument("--token", type=Path)
    parser.add_argument("--body", default="", help="JSON, or @FILE")
    chosen = parser.parse_args(words)
    if chosen.body.startswith("@"):
        chosen.body = Path(chosen.body[1:]).read_text()
    lines = [f"{'POST' if chosen.body else 'GET'} {chosen.path} HTTP/1.1", "host: models.example.org"]
    lines += [f"authorization: Bearer {chosen.token.read_text().strip()}"] if chosen.token else []
    lines += ["content-type: application/json", f"content-length: {len(chosen.body.encode())}"] if chosen.body else []
    load = Load(chosen.port, "\r\n".join([*lines, "", chosen.body]).encode())
    began = time.process_time()
    if chosen.burst:
        load.burst(chosen.burst)
    else:
        load.steady(chosen.rate, chosen.seconds)
    print(json.dumps({**load.result(), "processor_s": time.process_time() - began}), flush=True)


if __name__ == "__main__":
    main()
