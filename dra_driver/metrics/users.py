"""Who uses a device: claims from our own checkpoint, and the pods behind them from the kubelet."""

import asyncio
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import grpc
import structlog

from dra_driver.claims import prepared_claims
from dra_driver.protocols.podresources.v1 import podresources_v1_pb2, podresources_v1_pb2_grpc

ASK_S = 2.0
FRESH_S = 2.0
KEEP_S = 60.0  # what a kubelet said that is restarted meanwhile
MAX_ANSWER = 16 * 1024 * 1024
MAX_USERS = 64
"""Users of one device that have series of their own; a GPU that more of them share has one series without names."""

log = structlog.get_logger()


@dataclass(frozen=True, slots=True, order=True)
class Container:
    """A container of a pod."""

    namespace: str = ""
    pod: str = ""
    name: str = ""


@dataclass(frozen=True, slots=True, order=True)
class ClaimedDevice:
    """A device as a claim holds it: names of the claim and of the device, and the share id of a shared one."""

    namespace: str
    claim: str
    pool: str
    device: str
    share_id: str = ""


@dataclass(frozen=True, slots=True, order=True)
class User:
    """A claim that holds a device, and one container that uses it; an empty container as long as none is known.

    Several shares of one device in one claim are one user, and have no share id here.
    """

    device: ClaimedDevice
    container: Container = Container()


type Containers = Mapping[ClaimedDevice, Sequence[Container]]

type Place = tuple[str, int, int]
"""A GPU by UUID, or a part of it by MIG profile id and first slice; (uuid, -1, -1) is the whole GPU."""


def whole(gpu_uuid: str) -> Place:
    """Return the place of a whole GPU."""
    return gpu_uuid, -1, -1


class Kubelet:
    """Caches the kubelet's list of each container's devices, and requests it at most every `FRESH_S`."""

    def __init__(self, socket: Path, driver: str) -> None:
        self._socket = socket
        self._driver = driver
        self._containers: Containers = {}
        self._asked_at = self._said_at = float("-inf")
        self._problem = ""
        self._lock = asyncio.Lock()

    async def containers(self) -> Containers:
        """Return the containers of each held device; without an answer for `KEEP_S` none."""
        async with self._lock:
            if time.monotonic() - self._asked_at >= FRESH_S:
                await self._ask()
                self._asked_at = time.monotonic()
            if time.monotonic() - self._said_at > KEEP_S:
                self._containers = {}
            return self._containers

    async def claims(self) -> frozenset[tuple[str, str]] | None:
        """Return namespaces and names of the claims that containers use now; None if the kubelet does not answer."""
        async with self._lock:
            begun = time.monotonic()
            await self._ask()
            if self._said_at < begun:
                return None
            return frozenset((device.namespace, device.claim) for device in self._containers)

    async def _ask(self) -> None:
        try:
            answer = await self._answer()
        except (grpc.aio.AioRpcError, TimeoutError, OSError) as error:
            reason = error.details() if isinstance(error, grpc.aio.AioRpcError) else str(error) or "no answer"
            self._log(f"{self._socket}: {reason}; metrics lack the names of pods")
            return
        self._log("")
        self._containers = containers(answer, self._driver)
        self._said_at = time.monotonic()

    async def _answer(self) -> podresources_v1_pb2.ListPodResourcesResponse:
        if not self._socket.exists():
            raise FileNotFoundError("the kubelet's socket does not exist")
        limit = [("grpc.max_receive_message_length", MAX_ANSWER)]
        async with (
            asyncio.timeout(ASK_S),
            grpc.aio.insecure_channel(f"unix:{self._socket}", options=limit) as channel,
        ):
            stub = podresources_v1_pb2_grpc.PodResourcesListerStub(channel)
            answer: podresources_v1_pb2.ListPodResourcesResponse = await stub.List(
                podresources_v1_pb2.ListPodResourcesRequest()
            )
            return answer

    def _log(self, problem: str) -> None:
        """Write one line for each change, not for each scrape."""
        if bool(problem) != bool(self._problem):
            if problem:
                log.warning("the kubelet does not say which pods use devices", problem=problem)
            else:
                log.info("the kubelet says which pods use devices")
        self._problem = problem


def containers(answer: podresources_v1_pb2.ListPodResourcesResponse, driver: str) -> Containers:
    """Return the containers of each device of ours."""
    by_device: dict[ClaimedDevice, set[Container]] = defaultdict(set)
    for pod in answer.pod_resources:
        for container in pod.containers:
            for resource in container.dynamic_resources:
                for device in resource.claim_resources:
                    if device.driver_name == driver:
                        claimed = ClaimedDevice(
                            resource.claim_namespace,
                            resource.claim_name,
                            device.pool_name,
                            device.device_name,
                            device.share_id,
                        )
                        by_device[claimed].add(Container(pod.namespace, pod.name, container.name))
    return {claimed: sorted(used) for claimed, used in by_device.items()}


def users(checkpoint: prepared_claims.Checkpoint, used: Containers) -> dict[Place, list[User]]:
    """Return the users of each GPU and MIG device; what the kubelet says counts only for claims that are prepared."""
    by_place: dict[Place, set[User]] = defaultdict(set)
    for entry in checkpoint.claims.values():
        if entry.phase is prepared_claims.Phase.COMPLETED:
            for place, device in _places(entry):
                whole_held = replace(device, share_id="")
                known = used.get(device) or used.get(whole_held)  # older kubelets report no share ids
                by_place[place] |= {User(whole_held, each) for each in known or (Container(),)}
    return {place: sorted(known) if len(known) <= MAX_USERS else [] for place, known in by_place.items()}


def _places(entry: prepared_claims.Claim) -> Iterator[tuple[Place, ClaimedDevice]]:
    for device in entry.devices:
        if device.gpu_uuid:
            part = device.partition
            place = (device.gpu_uuid, part.profile_id, part.start) if part else whole(device.gpu_uuid)
            yield place, ClaimedDevice(entry.namespace, entry.name, device.pool, device.name, device.share_id)
