"""Stand-ins for model servers: each answers with its own address and the headers that reached it.

    python -m tests.gateway.model_servers PORT ADDRESS...

All have one port and an address of the loopback range each, as pods of a pool have.
"""

import asyncio
import sys

import orjson
import uvloop


class ModelServer(asyncio.Protocol):
    """One connection."""

    def __init__(self, address: str) -> None:
        self.address, self.request = address, bytearray()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.request += data
        while (end := self.end()) > 0:
            lines = self.request.partition(b"\r\n\r\n")[0].decode("latin-1").split("\r\n")
            headers = dict(line.split(": ", 1) for line in lines[1:])
            body = orjson.dumps({"served": self.address, "request": lines[0], "headers": headers})
            head = f"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: {len(body)}\r\n\r\n"
            self.transport.write(head.encode() + body)
            del self.request[:end]

    def end(self) -> int:
        """Return where the first request ends, 0 where it is not whole."""
        head, mark, body = self.request.partition(b"\r\n\r\n")
        if not mark:
            return 0
        lowered, begin = head.lower(), len(head) + len(mark)
        if b"transfer-encoding: chunked" in lowered:  # Envoy sends chunks after a hook that sees bodies
            last = self.request.find(b"0\r\n\r\n", begin)
            return last + 5 if last >= 0 else 0
        length = int(lowered.split(b"content-length: ")[1].split(b"\r")[0]) if b"content-length: " in lowered else 0
        return begin + length if len(body) >= length else 0


async def main(port: int, addresses: list[str]) -> None:
    loop = asyncio.get_running_loop()
    for address in addresses:
        await loop.create_server(lambda address=address: ModelServer(f"{address}:{port}"), address, port)
    await asyncio.Event().wait()


if __name__ == "__main__":
    uvloop.run(main(int(sys.argv[1]), sys.argv[2:]))
