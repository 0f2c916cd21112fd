"""The part of a kubelet that has the driver prepare the claims of one node's pods, and gives their containers the result."""

import asyncio
import os
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import orjson

from dra_driver import config
from dra_driver.claims import allocated_claims
from dra_driver.containers import cdi_files
from scheduler.common.apiserver import client, paths
from scheduler.common.apiserver.json_objects import JsonDict
from tests.driver import kubelet_client


class NotPrepared(Exception):
    """A claim could not be prepared or unprepared; the kubelet tries again."""


@dataclass(slots=True)
class _Claim:
    reference: allocated_claims.Reference
    pods: set[str] = field(default_factory=set)
    devices: list[Any] = field(default_factory=list)
    """As the driver answered."""


class NodeDevices:
    """The prepared claims of one node. A claim stays prepared for as long as any pod uses it."""

    def __init__(self, api: client.Client, settings: config.Config, driver: kubelet_client.Kubelet) -> None:
        self._api, self._driver = api, driver
        self._cdi = cdi_files.CdiFolder(settings.cdi, settings.driver)
        self._claims: dict[tuple[str, str], _Claim] = {}
        self._lock = asyncio.Lock()

    async def prepare(self, pod: JsonDict) -> None:
        """Prepare all claims of a pod."""
        namespace, uid = pod["metadata"]["namespace"], pod["metadata"]["uid"]
        async with self._lock:
            for name in claim_names(pod).values():
                item = await self._api.get(paths.of(paths.RESOURCE, "resourceclaims", namespace, name))
                if uid not in {each["uid"] for each in item.get("status", {}).get("reservedFor", ())}:
                    raise NotPrepared(f"the ResourceClaim {name} is not reserved for the pod")
                reference = allocated_claims.reference(namespace, name, item["metadata"]["uid"])
                claim = self._claims.setdefault((namespace, name), _Claim(reference))
                if claim.reference != reference:
                    raise NotPrepared(f"an earlier ResourceClaim {name} is still prepared")
                claim.pods.add(uid)
                answer = (await self._driver.prepare(reference))[reference.uid]
                if answer.error:
                    raise NotPrepared(answer.error)
                claim.devices = list(answer.devices)

    async def release(self, pod: JsonDict) -> None:
        """Unprepare the claims that no other pod uses."""
        uid = pod["metadata"]["uid"]
        async with self._lock:
            for key, claim in list(self._claims.items()):
                if claim.pods == {uid}:
                    if error := (await self._driver.unprepare(claim.reference))[claim.reference.uid]:
                        raise NotPrepared(error)
                    del self._claims[key]
                claim.pods.discard(uid)

    async def describe(self, pod: JsonDict, container: JsonDict) -> bytes:
        """Return what the driver's `nvidia-smi` prints in a container; without one, the variables that name its devices."""
        edits = list(self._edits(pod, container))
        variables = dict(line.split("=", 1) for each in edits for line in each.get("env", ()))
        for mount in (mount for each in edits for mount in each.get("mounts", ())):
            if Path(mount["containerPath"]).name == "nvidia-smi":
                own = variables | {"PATH": os.environ["PATH"]}
                script = await asyncio.create_subprocess_exec(
                    "/bin/sh", mount["hostPath"], "-L", env=own, stdout=asyncio.subprocess.PIPE
                )
                return (await script.communicate())[0]
        named = (f"{name}={value}\n" for name, value in variables.items() if name.startswith("MUSTER_DEVICES_"))
        return "".join(named).encode()

    def _edits(self, pod: JsonDict, container: JsonDict) -> Iterator[JsonDict]:
        """Yield the CDI edits that a container runtime would apply."""
        names = claim_names(pod)
        extended = pod["status"].get("extendedResourceClaimStatus", {}).get("requestMappings", ())
        uses = [(each["name"], each.get("request")) for each in container.get("resources", {}).get("claims", ())]
        uses += [("", each["requestName"]) for each in extended if each["containerName"] == container["name"]]
        for name, request in uses:
            if claim := self._claims.get((pod["metadata"]["namespace"], names.get(name, ""))):
                given = (each for each in claim.devices if not request or request in each.request_names)
                wanted = {name.partition("=")[2] for each in given for name in each.cdi_device_ids}
                spec = orjson.loads(self._cdi.file(claim.reference.uid).read_bytes())
                yield spec.get("containerEdits", {})
                yield from (each["containerEdits"] for each in spec["devices"] if each["name"] in wanted)


def claim_names(pod: JsonDict) -> dict[str, str]:
    """Return the names of a pod's ResourceClaims by their names in the pod; "" is the one for extended resources."""
    entries = (*pod["spec"].get("resourceClaims", ()), *pod["status"].get("resourceClaimStatuses", ()))
    names = {each["name"]: each["resourceClaimName"] for each in entries if "resourceClaimName" in each}
    extended = pod["status"].get("extendedResourceClaimStatus")
    return names | ({"": extended["resourceClaimName"]} if extended else {})
