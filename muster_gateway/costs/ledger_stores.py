"""Stores the ledger in a ConfigMap, or in a file without an API server. A write fails if the ledger has changed."""

import base64
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

from scheduler.common import files
from scheduler.common.apiserver import client, errors, paths

KEY = "ledger"


class Unusable(OSError):
    """A store that will not work until an administrator acts."""


class Store(Protocol):
    """Holds the ledger."""

    async def read(self) -> bytes:
        """Return the ledger; no bytes before the first write."""

    async def write(self, data: bytes) -> bool:
        """Replace what was read last; False if somebody else has replaced it."""


@dataclass(slots=True, eq=False)
class File:
    """A file that the replicas on one machine share."""

    path: Path
    _last: bytes = b""

    def load(self) -> bytes:
        """Return the ledger."""
        self._last = self._content()
        return self._last

    def save(self, data: bytes) -> bool:
        """Replace what was loaded last."""
        with files.locked(self.path.with_name(f"{self.path.name}.lock")):
            if self._content() != self._last:
                return False
            files.replace(self.path, data)
        return True

    async def read(self) -> bytes:
        """Return the ledger."""
        return self.load()

    async def write(self, data: bytes) -> bool:
        """Replace what was read last."""
        return self.save(data)

    def _content(self) -> bytes:
        return self.path.read_bytes() if self.path.exists() else b""


@dataclass(slots=True, eq=False)
class ConfigMap:
    """A ConfigMap; the chart creates it, since RBAC can't permit creating just one name."""

    api: client.Client
    namespace: str
    name: str
    _last: dict[str, Any] = field(default_factory=dict)

    async def read(self) -> bytes:
        """Return the ledger."""
        try:
            self._last = await self.api.get(paths.of("v1", "configmaps", self.namespace, self.name))
        except errors.NotFound:
            self._last = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": self.name}}
        except errors.ApiError as error:
            raise self._explained(error) from None
        return base64.b64decode((self._last.get("binaryData") or {}).get(KEY, ""))

    async def write(self, data: bytes) -> bool:
        """Replace what was read last."""
        changed = self._last | {"binaryData": {KEY: base64.b64encode(data).decode()}}
        try:
            if "resourceVersion" in changed["metadata"]:
                await self.api.replace(paths.of("v1", "configmaps", self.namespace, self.name), changed)
            else:
                await self.api.create(paths.of("v1", "configmaps", self.namespace), changed)
        except errors.ApiError as error:
            if error.status == 409:
                return False
            raise self._explained(error) from None
        return True

    def _explained(self, error: errors.ApiError) -> Exception:
        if error.status not in (403, 404):
            return error
        return Unusable(f"{error}; create the ConfigMap {self.namespace}/{self.name}, and permit get and update on it")
