"""A SPIFFE Workload API for tests: ``python -m tests.gateway.principals.workload_api ADDRESS``.

Each line of its input is a state, which it serves from then on: ID, chain, key, root and JWK set of one workload. After each
it writes ``ready``.
"""

import base64
import json
import sys
import threading
from collections.abc import Iterator
from concurrent import futures
from typing import Any

import grpc
from spiffe._proto import workload_pb2, workload_pb2_grpc


class Workload(workload_pb2_grpc.SpiffeWorkloadAPIServicer):
    """The API as one workload sees it."""

    def __init__(self) -> None:
        self.states: list[dict[str, Any]] = []
        self.changed = threading.Condition()

    def tell(self, line: str) -> None:
        state = json.loads(line)
        with self.changed:
            self.states.append({name: part if name == "id" else base64.b64decode(part) for name, part in state.items()})
            self.changed.notify_all()

    def _each(self, context: grpc.ServicerContext) -> Iterator[dict[str, Any]]:
        """Yield the last state, and the new one whenever there is one."""
        if ("workload.spiffe.io", "true") not in context.invocation_metadata():
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, "the header workload.spiffe.io is missing")
        sent = 0
        while context.is_active():
            with self.changed:
                if len(self.states) == sent:
                    self.changed.wait(0.2)
                    continue
                sent = len(self.states)
                state = self.states[-1]
            yield state

    def FetchX509SVID(self, request: Any, context: grpc.ServicerContext) -> Iterator[Any]:
        for state in self._each(context):
            svid = workload_pb2.X509SVID(
                spiffe_id=state["id"], x509_svid=state["chain"], x509_svid_key=state["key"], bundle=state["root"]
            )
            yield workload_pb2.X509SVIDResponse(svids=[svid])

    def FetchJWTBundles(self, request: Any, context: grpc.ServicerContext) -> Iterator[Any]:
        for state in self._each(context):
            domain = "/".join(state["id"].split("/")[:3])
            yield workload_pb2.JWTBundlesResponse(bundles={domain: state["tokens"]})


def main() -> None:
    workload = Workload()
    server = grpc.server(futures.ThreadPoolExecutor(8))
    workload_pb2_grpc.add_SpiffeWorkloadAPIServicer_to_server(workload, server)
    server.add_insecure_port(sys.argv[1])
    for line in sys.stdin:
        workload.tell(line)
        if len(workload.states) == 1:
            server.start()
        print("ready", flush=True)


if __name__ == "__main__":
    main()
