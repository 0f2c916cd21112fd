"""Reads ResourceClaims from the API server, and writes the status of their devices."""

import asyncio
import zlib
from collections.abc import Awaitable, Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

import aiohttp
import orjson
import structlog

from dra_driver.claim_lifecycle import claim_owner
from dra_driver.claims import allocated_claims, device_configs, pod_containers, prepared_claims
from dra_driver.containers import cdi_files
from dra_driver.device_sharing import mig_instances
from scheduler.common.apiserver import backoffs, client, errors, timestamps
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import claims, mig_modes, nodes

GROUP = "/apis/resource.k8s.io/v1"
GET_S = 10.0  # of the kubelet's 45 s for a whole call
LIST_S = 120.0  # for all claims of a large cluster; the API can't select those of a node
WRITERS = 4  # of the status of claims: one that is not answered holds up no more than its part
PAUSE_S = 2.0  # after a first failure; it doubles with each further one
MAX_PAUSE_S = 120.0
MAX_MESSAGE = 1024
MAX_DATA = 10 * 1024  # bytes of status.devices[].data
PCI_ATTRIBUTES = ("pciBusID", "pciAddress")  # the standard name, and that of dranet and the SR-IOV driver

log = structlog.get_logger()


def path(reference: allocated_claims.Reference) -> str:
    """Return the path of a claim."""
    return f"{GROUP}/namespaces/{reference.namespace}/resourceclaims/{reference.name}"


async def asked(what: str, request: Awaitable[Any], limit_s: float | None = None) -> Any:
    """Return an answer of the API server; every reason for no answer is one kind of error.

    Raises
    ------
    ClaimError
        The object does not exist.
    UnreachableError
    """
    limit_s = limit_s or GET_S
    try:
        async with asyncio.timeout(limit_s):
            return await request
    except errors.NotFound as error:
        raise allocated_claims.ClaimError(f"{what}: the API server has no such object") from error
    except errors.ApiError as error:
        raise claim_owner.UnreachableError(f"{what}: {error}") from error
    except TimeoutError as error:
        raise claim_owner.UnreachableError(f"{what}: the API server did not answer within {limit_s:.0f} s") from error
    except (aiohttp.ClientError, OSError) as error:
        raise claim_owner.UnreachableError(f"{what}: the API server cannot be reached: {error}") from error


class ApiClaims:
    """Implements `claim_owner.ClaimReader`. Given a `pool`, it lists only the claims with a device of that pool."""

    def __init__(self, api: client.Client, pool: str = "") -> None:
        self._api, self._pool = api, pool

    async def get(self, reference: allocated_claims.Reference) -> JsonObject:
        claim: JsonObject = await asked(str(reference), self._api.get(path(reference)))
        return claim

    async def list_allocated_claims(self) -> list[JsonObject]:
        items, _ = await asked("list of claims", self._api.projected(f"{GROUP}/resourceclaims", self._in_use), LIST_S)
        return list(items)

    def _in_use(self, claim: JsonObject) -> JsonObject | None:
        status = claim.get("status") or {}
        if not (status.get("allocation") and status.get("reservedFor")):
            return None
        rows = (status["allocation"].get("devices") or {}).get("results") or ()
        return claim if not self._pool or any(row.get("pool") == self._pool for row in rows) else None

    async def find(self, namespace: str, name: str) -> JsonObject | None:
        return await self._find(f"claim {namespace}/{name}", f"{GROUP}/namespaces/{namespace}/resourceclaims/{name}")

    async def pod(self, namespace: str, name: str) -> pod_containers.Pod:
        obj = await self._find(f"pod {namespace}/{name}", f"/api/v1/namespaces/{namespace}/pods/{name}")
        try:
            return pod_containers.read(obj or {})
        except (KeyError, TypeError, AttributeError) as error:
            raise claim_owner.UnreachableError(f"pod {namespace}/{name}: not as the API has it: {error!r}") from error

    async def _find(self, what: str, path: str) -> JsonObject | None:
        try:
            obj: JsonObject = await asked(what, self._api.get(path))
        except allocated_claims.ClaimError:
            return None
        return obj

    async def pci_addresses(self, node: str) -> Mapping[tuple[str, str, str], str]:
        listing = self._api.list(f"{GROUP}/resourceslices", fieldSelector=f"spec.nodeName={node}")
        items, _ = await asked(f"ResourceSlices of node {node}", listing)
        return pci_addresses(items)


def pci_addresses(slices: Iterable[JsonObject]) -> dict[tuple[str, str, str], str]:
    """Return the PCI address, or "", of each device in some ResourceSlices, by driver, pool and name."""
    found = {}
    for spec in sorted((item["spec"] for item in slices), key=lambda spec: spec["pool"].get("generation", 0)):
        for device in spec.get("devices") or ():
            stated = (
                value.get("string")
                for name, value in (device.get("attributes") or {}).items()
                if name.rpartition("/")[2] in PCI_ATTRIBUTES
            )
            found[spec["driver"], spec["pool"]["name"], device["name"]] = next(filter(None, stated), "")
    return found


@dataclass(frozen=True, slots=True)
class Refusal:
    """A failed prepare, with the reason and message of its condition."""

    reference: allocated_claims.Reference
    results: tuple[allocated_claims.Result, ...]
    reason: str
    message: str

    @property
    def uid(self) -> str:
        return self.reference.uid


type Outcome = prepared_claims.Claim | Refusal


def refusal(wanted: allocated_claims.ResourceClaim, error: BaseException) -> Refusal:
    """Return the report of an error, by which the scheduler tells a fault of the claim from one of the node."""
    reason = claims.INVALID_CONFIG if isinstance(error, device_configs.OpaqueError) else claims.REFUSED
    return Refusal(wanted.reference, wanted.results, reason, f"claim {wanted.reference.name}: {error}"[:MAX_MESSAGE])


def status(entry: Outcome, driver: str, machine: nodes.NodeTopology, now: str) -> dict[str, Any]:
    """Return what a claim's status says about our devices, to be applied."""
    condition = {"type": claims.PREPARED, "lastTransitionTime": now}
    if isinstance(entry, Refusal):
        condition |= {"status": "False", "reason": entry.reason, "message": entry.message}
        rows = [_row(driver, each.pool, each.device, each.share_id, condition) for each in entry.results]
    else:
        condition |= {"status": "True", "reason": "Prepared", "message": f"prepared on node {machine.name}"}
        rows = [_row(driver, device.pool, device.name, device.share_id, condition) for device in entry.devices]
        for row, device, ids in zip(rows, entry.devices, cdi_files.ids(entry, driver), strict=True):
            data = _data(device, machine) | {"cdiDevices": ids}
            if len(orjson.dumps(data)) <= MAX_DATA:
                row["data"] = data
    return {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "ResourceClaim",
        # With its UID the status of a claim of the same name is never written by mistake.
        "metadata": {"namespace": entry.reference.namespace, "name": entry.reference.name, "uid": entry.uid},
        "status": {"devices": rows},
    }


def _row(driver: str, pool: str, device: str, share_id: str, condition: Mapping[str, str]) -> dict[str, Any]:
    share = {"shareID": share_id} if share_id else {}
    return {"driver": driver, "pool": pool, "device": device, **share, "conditions": [dict(condition)]}


def _data(device: prepared_claims.Device, machine: nodes.NodeTopology) -> dict[str, Any]:
    """Return facts about a device for people and for other programs."""
    data: dict[str, Any] = {"kind": device.kind.value}
    for name, value in (("uuid", device.uuid), ("pciBusID", device.pci_bus_id)):
        if value:
            data[name] = value
    if device.partition is not None:
        place = device.partition
        data |= {"parentUUID": device.gpu_uuid, "profile": place.profile}
        data["placement"] = {"start": place.start, "size": place.size}
    elif device.gpu_uuid:
        data["nvlinkPeers"] = _peers(device.gpu_uuid, machine)
    if device.is_share:
        data["milli"] = device.milli
    return data


def _peers(gpu_uuid: str, machine: nodes.NodeTopology) -> dict[str, int]:
    """Return the number of NVLinks to each other GPU."""
    mine = next((gpu.index for gpu in machine.gpus if gpu.uuid == gpu_uuid), -1)
    peers = {}
    for link in mig_modes.without_nvlinks_of_mig_gpus(machine).nvlinks:
        if mine in (link.a, link.b):
            peers[machine.gpus[link.b if link.a == mine else link.a].name] = link.links
    return peers


def merged(body: dict[str, Any], current: Mapping[str, Any]) -> dict[str, Any] | None:
    """Return what to apply, with the times of conditions that hold already; None if the claim says all of it."""
    had = {_key(row): row for row in (current.get("status") or {}).get("devices") or ()}
    rows = [_lasting(row, had.get(_key(row))) for row in body["status"]["devices"]]
    if all(had.get(_key(row)) == row for row in rows):
        return None
    return {**body, "status": {"devices": rows}}


def _key(row: Mapping[str, Any]) -> tuple[Any, ...]:
    return tuple(row.get(name) for name in ("driver", "pool", "device", "shareID"))


def _lasting(row: dict[str, Any], had: Mapping[str, Any] | None) -> dict[str, Any]:
    """Return a row with the time since when its conditions hold."""
    since = {
        (condition["type"], condition["status"]): condition["lastTransitionTime"]
        for condition in (had or {}).get("conditions") or ()
    }
    conditions = [
        {
            **condition,
            "lastTransitionTime": since.get((condition["type"], condition["status"]), condition["lastTransitionTime"]),
        }
        for condition in row["conditions"]
    ]
    return {**row, "conditions": conditions}


class StatusWriter:
    """Applies the status of claims in the background; a pod does not wait for it.

    A write that fails is tried again after others, for as long as the claim is prepared.
    """

    def __init__(
        self, api: client.Client, driver: str, machine: claim_owner.TopologySource, pause_s: float = PAUSE_S
    ) -> None:
        self._api = api
        self._driver = driver
        self._machine = machine
        self._pauses = backoffs.Backoff(pause_s, MAX_PAUSE_S)
        # A claim has its writer, so that an older status never overtakes a younger one.
        self._queues: list[asyncio.Queue[Outcome]] = [asyncio.Queue() for _ in range(WRITERS)]
        self._written: dict[str, Outcome] = {}
        self._failures: dict[str, int] = {}

    def update(self, entry: Outcome) -> None:
        """Write the status of a claim soon, unless it is written already."""
        if self._written.get(entry.uid) != entry:
            self._written[entry.uid] = entry
            self._put(entry)

    def _put(self, entry: Outcome) -> None:
        self._queues[zlib.crc32(entry.uid.encode()) % WRITERS].put_nowait(entry)

    def forget(self, uid: str) -> None:
        """Drop a claim that is not prepared any more."""
        self._written.pop(uid, None)
        self._failures.pop(uid, None)

    def keep(self, prepared_now: Collection[str]) -> None:
        """Drop all claims but some, by UID; what is left to write of the others is not written."""
        for uid in self._written.keys() - set(prepared_now):
            self.forget(uid)

    async def run(self) -> None:
        """Write until cancelled."""
        async with asyncio.TaskGroup() as group:
            for queue in self._queues:
                group.create_task(self._work(queue))

    async def _work(self, queue: asyncio.Queue[Outcome]) -> None:
        while True:
            entry = await queue.get()
            if self._written.get(entry.uid) != entry:
                continue  # it was unprepared, or has another status, meanwhile
            try:
                await self._write(entry)
            except allocated_claims.ClaimError as claim_error:
                log.debug("the status of a claim is not needed", claim=str(entry.reference), why=str(claim_error))
            except (claim_owner.UnreachableError, mig_instances.HardwareError) as error:
                self._try_again(entry, error)
            else:
                self._failures.pop(entry.uid, None)
            # The kubelet's next attempt repeats a refusal, and no unprepare need ever follow it.
            if isinstance(entry, Refusal) and self._written.get(entry.uid) == entry:
                self.forget(entry.uid)

    def _try_again(self, entry: Outcome, error: Exception) -> None:
        failures = self._failures[entry.uid] = self._failures.get(entry.uid, 0) + 1
        pause = self._pauses.pause_s(failures)
        log.error(
            "the status of a claim is not written yet", claim=str(entry.reference), error=str(error), pause_s=pause
        )
        asyncio.get_running_loop().call_later(pause, self._put, entry)

    async def _write(self, entry: Outcome) -> None:
        """Write what the claim does not say yet; raises `ClaimError` if it is gone, or another."""
        machine, target = self._machine.current(), path(entry.reference)
        current = await asked(str(entry.reference), self._api.get(target))
        if current["metadata"]["uid"] != entry.uid:
            raise allocated_claims.ClaimError(f"{entry.reference}: the claim was deleted and created again")
        body = merged(status(entry, self._driver, machine, timestamps.timestamp()), current)
        if body is not None:
            manager = f"{self._driver}-{machine.name}"[:128]
            await asked(str(entry.reference), self._api.apply(f"{target}/status", body, manager))
