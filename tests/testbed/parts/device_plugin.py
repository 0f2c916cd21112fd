"""The smallest device plugin that a kubelet accepts: it serves extended resources and gives containers nothing.

The few messages of the protocol (``k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1``) are encoded by hand.
"""

import json
import threading
from collections.abc import Iterator, Mapping
from concurrent import futures

import grpc

from tests.patience import patient
from tests.testbed import clusters
from tests.testbed.machine import process


class DevicePlugin:
    """Serves so many devices of each resource on a real node, from `start` until `stop`."""

    def __init__(self, home: clusters.Cluster, node: str, resources: Mapping[str, int]) -> None:
        self.home, self.node, self.resources = home, home.nodes[node], resources
        self.folder = self.node.root / "device-plugins"
        self._servers: list[grpc.Server] = []

    def start(self) -> None:
        """Register with the kubelet, which puts the resources into the Node's status at its next update."""
        for number, (resource, count) in enumerate(self.resources.items()):
            endpoint = f"testbed-{number}.sock"
            server = grpc.server(futures.ThreadPoolExecutor(4), handlers=[_service(count)])
            server.add_insecure_port(f"unix:{self.folder / endpoint}")
            server.start()
            self._servers.append(server)
            request = _field(1, b"v1beta1") + _field(2, endpoint.encode()) + _field(3, resource.encode())
            with grpc.insecure_channel(f"unix:{self.folder / 'kubelet.sock'}") as channel:
                channel.unary_unary("/v1beta1.Registration/Register")(request, timeout=patient(20), wait_for_ready=True)

    def stop(self) -> None:
        """End as the pod of a plugin does: the kubelet zeroes the allocatable amounts, and the capacity five minutes later."""
        while self._servers:
            self._servers.pop().stop(None).wait()

    def remove(self) -> None:
        """Stop, and make kubelet and Node forget the resources; no pod may hold any of them."""
        self.stop()
        [former] = self.node.processes("kubelet")
        former.suspend()  # it would write the checkpoint again
        (self.folder / "kubelet_internal_checkpoint").unlink(missing_ok=True)
        former.kill()
        for _ in process.until(20):
            if not former.is_running():
                break
        self.home.parts.wait(self.home.parts.parts[self.node.part], self.node.answers, 20)
        gone = dict.fromkeys(self.resources)
        patch = json.dumps({"status": {"capacity": gone, "allocatable": gone}})
        self.home.kubectl("patch", "node", self.node.name, "--subresource=status", "--type=merge", "-p", patch)


def _service(count: int) -> grpc.GenericRpcHandler:
    def list_and_watch(_: bytes, context: grpc.ServicerContext) -> Iterator[bytes]:
        ended = threading.Event()
        if context.add_callback(ended.set):
            yield b"".join(_field(1, _field(1, b"%d" % number) + _field(2, b"Healthy")) for number in range(count))
            ended.wait()

    methods = {
        "GetDevicePluginOptions": grpc.unary_unary_rpc_method_handler(lambda *_: b""),
        "ListAndWatch": grpc.unary_stream_rpc_method_handler(list_and_watch),
        # A kubelet asks for one container at a time.
        "Allocate": grpc.unary_unary_rpc_method_handler(lambda *_: _field(1, b"")),
    }
    return grpc.method_handlers_generic_handler("v1beta1.DevicePlugin", methods)


def _field(number: int, value: bytes) -> bytes:
    """Encode a string or message field of Protocol Buffers whose length fits into one byte."""
    assert len(value) < 128
    return bytes((number << 3 | 2, len(value))) + value
