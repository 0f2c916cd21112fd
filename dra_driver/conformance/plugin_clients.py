"""The kubelet's side of the plugin protocol: finds a driver by its registration socket, and calls it."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc

from dra_driver.protocols.dra.v1 import dra_v1_pb2, dra_v1_pb2_grpc
from dra_driver.protocols.dra.v1beta1 import dra_v1beta1_pb2, dra_v1beta1_pb2_grpc
from dra_driver.protocols.pluginregistration import pluginregistration_pb2, pluginregistration_pb2_grpc

DEADLINE_S = 45.0
"""The kubelet waits no longer for a call."""

HANDSHAKE_S = 10.0

SERVICES: dict[str, tuple[Any, Any]] = {
    "v1.DRAPlugin": (dra_v1_pb2, dra_v1_pb2_grpc),
    "v1beta1.DRAPlugin": (dra_v1beta1_pb2, dra_v1beta1_pb2_grpc),
}


@dataclass(frozen=True, slots=True)
class Reference:
    """The identity of a claim in a request to the driver."""

    namespace: str
    name: str
    uid: str


@dataclass(frozen=True, slots=True)
class PreparedDevice:
    """A device in the driver's response to NodePrepareResources."""

    requests: tuple[str, ...]
    pool: str
    device: str
    cdi: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Prepared:
    """The driver's response for one claim; `error` is "" if its devices are ready."""

    devices: tuple[PreparedDevice, ...]
    error: str


@dataclass(frozen=True, slots=True)
class Registration:
    """The driver's response to the registration call GetInfo."""

    type: str
    name: str
    endpoint: str
    versions: tuple[str, ...]


async def registered(socket: Path) -> Registration:
    """Ask a registration socket who is behind it.

    Raises
    ------
    RpcError
    """
    async with grpc.aio.insecure_channel(f"unix:{socket}") as channel:
        stub = pluginregistration_pb2_grpc.RegistrationStub(channel)
        info = await stub.GetInfo(pluginregistration_pb2.InfoRequest(), timeout=HANDSHAKE_S)
        return Registration(info.type, info.name, info.endpoint, tuple(info.supported_versions))


async def find(registry: Path, driver: str) -> Registration:
    """Return the registration of a driver.

    Raises
    ------
    LookupError
        No socket of the folder is that of this driver.
    """
    names = []
    for socket in sorted(registry.glob("*.sock")):
        try:
            registration = await registered(socket)
        except grpc.RpcError:
            continue  # one that is left from a driver that has ended
        if registration.name == driver:
            return registration
        names.append(registration.name)
    raise LookupError(f"{registry}: no driver {driver} is registered there; {', '.join(names) or 'nobody'} is")


@dataclass(slots=True, eq=False)
class PluginClient:
    """A connection to a driver, by the first version of the protocol that both know."""

    registration: Registration
    _channel: grpc.aio.Channel
    _messages: Any
    _stub: Any

    @classmethod
    def connect(cls, registration: Registration) -> PluginClient:
        """Return a connection.

        Raises
        ------
        LookupError
            The driver offers no version that kubelets know.
        """
        known = [version for version in registration.versions if version in SERVICES]
        if not known:
            listed = ", ".join(registration.versions) or "none"
            raise LookupError(f"driver {registration.name} offers {listed}; kubelets know {', '.join(SERVICES)}")
        messages, services = SERVICES[known[0]]
        channel = grpc.aio.insecure_channel(f"unix:{registration.endpoint}")
        return cls(registration, channel, messages, services.DRAPluginStub(channel))

    async def close(self) -> None:
        """End the connection."""
        await self._channel.close()

    async def prepare(self, *claims: Reference) -> dict[str, Prepared]:
        """Return the driver's answers by UID.

        Raises
        ------
        RpcError
            The whole call failed.
        """
        request = self._messages.NodePrepareResourcesRequest(claims=self._named(claims))
        answer = await self._stub.NodePrepareResources(request, timeout=DEADLINE_S, wait_for_ready=True)
        return {
            uid: Prepared(
                tuple(
                    PreparedDevice(
                        tuple(each.request_names), each.pool_name, each.device_name, tuple(each.cdi_device_ids)
                    )
                    for each in claim.devices
                ),
                claim.error,
            )
            for uid, claim in answer.claims.items()
        }

    async def unprepare(self, *claims: Reference) -> dict[str, str]:
        """Return the errors by UID, "" for none.

        Raises
        ------
        RpcError
        """
        request = self._messages.NodeUnprepareResourcesRequest(claims=self._named(claims))
        answer = await self._stub.NodeUnprepareResources(request, timeout=DEADLINE_S, wait_for_ready=True)
        return {uid: claim.error for uid, claim in answer.claims.items()}

    def _named(self, claims: Sequence[Reference]) -> list[Any]:
        return [self._messages.Claim(namespace=each.namespace, uid=each.uid, name=each.name) for each in claims]
