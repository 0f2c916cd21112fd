"""Gives each namespace an IMEX channel of its own, which is the same on all nodes.

A process can import GPU memory that another process in its NVLink domain has exported only if both have the same channel.
The unit is the namespace, as for other Kubernetes permissions, because separate gangs such as prefill and decode servers
also exchange memory. The drivers record the channels in a ConfigMap: a hash alone would sometimes give two namespaces one.
"""

import contextlib
import zlib
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from dra_driver.claim_lifecycle import claims_api
from dra_driver.claims import preparation
from scheduler.common.apiserver import client, errors, paths

CONFIG_MAP = "muster-imex-channels"


@dataclass(frozen=True, slots=True)
class ImexChannels:
    """The ConfigMap in the driver's namespace `home`. Its keys are namespaces, and its values their channels."""

    api: client.Client
    home: str

    async def of(self, namespace: str, count: int) -> int:
        """Return a namespace's channel, and assign one if it has none; the GPU driver has `count` channels.

        Raises
        ------
        ClaimError, UnreachableError
        """
        what = f"the IMEX channel of namespace {namespace} in the ConfigMap {self.home}/{CONFIG_MAP}"
        text = await claims_api.asked(what, self._assigned(namespace, count))
        if not text.isdecimal() or int(text) >= count:
            raise preparation.DeviceError(f"{what} is {text!r}; set it to a number below {count}, or remove the entry")
        return int(text)

    async def _assigned(self, namespace: str, count: int) -> str:
        path = paths.of("v1", "configmaps", self.home, CONFIG_MAP)
        while True:
            with contextlib.suppress(errors.Conflict, errors.AlreadyExists):  # another node was first
                stored = await self._read(path)
                channels: dict[str, str] = stored.get("data") or {}
                if namespace not in channels:
                    free = await self._free(namespace, channels, count)
                    channels = {name: own for name, own in channels.items() if own != free} | {namespace: free}
                    await self.api.replace(path, stored | {"data": channels})
                return channels[namespace]

    async def _read(self, path: str) -> dict[str, Any]:
        try:
            return dict(await self.api.get(path))
        except errors.NotFound:  # the chart creates it, because RBAC can't permit creating just one name
            empty = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": CONFIG_MAP}}
            return dict(await self.api.create(paths.of("v1", "configmaps", self.home), empty))

    async def _free(self, namespace: str, channels: Mapping[str, str], count: int) -> str:
        """Return an unused channel, or else one whose namespaces have been deleted.

        The search begins at a hash of the name, so that most namespaces get the same channel again if the ConfigMap is
        lost. Channel 0 is left to the pods that have it without this table.
        """
        start = zlib.crc32(namespace.encode())
        candidates = [str(1 + (start + step) % (count - 1)) for step in range(count - 1)]
        used = set(channels.values())
        if unused := next((each for each in candidates if each not in used), ""):
            return unused
        for candidate in candidates:
            if not any([await self._exists(name) for name, own in channels.items() if own == candidate]):
                return candidate
        raise preparation.DeviceError(
            f"none of the GPU driver's {count} IMEX channels is free for namespace {namespace}; raise the kernel module's "
            "parameter NVreg_ImexChannelCount on all nodes"
        )

    async def _exists(self, namespace: str) -> bool:
        try:
            await self.api.get(paths.of("v1", "namespaces", name=namespace))
        except errors.NotFound:
            return False
        return True
