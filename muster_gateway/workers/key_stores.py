"""Stores private keys by name, in a Secret or in a folder. A stored key is never replaced, so the first writer wins."""

import base64
import contextlib
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from scheduler.common import files
from scheduler.common.apiserver import client, errors, paths


class Store(Protocol):
    """Holds private keys."""

    async def add(self, keys: Mapping[str, bytes]) -> dict[str, bytes]:
        """Store the keys whose names are new, and return all stored keys."""


@dataclass(frozen=True, slots=True)
class Folder:
    """A folder with one file for each key, which only its owner can read."""

    path: Path

    async def add(self, keys: Mapping[str, bytes]) -> dict[str, bytes]:
        """Store the keys whose names are new, and return all stored keys."""
        files.make_folder(self.path)
        with files.locked(self.path / ".lock"):
            for name, key in keys.items():
                if not (self.path / name).exists():
                    files.replace(self.path / name, key)
            return {path.name: path.read_bytes() for path in self.path.glob("[!.]*") if path.is_file()}


@dataclass(frozen=True, slots=True)
class Secret:
    """A Secret. The chart creates it, because RBAC can't permit creating just one name."""

    api: client.Client
    namespace: str
    name: str

    async def add(self, keys: Mapping[str, bytes]) -> dict[str, bytes]:
        """Store the keys whose names are new, and return all stored keys."""
        path = paths.of("v1", "secrets", self.namespace, self.name)
        encoded = {name: base64.b64encode(key).decode() for name, key in keys.items()}
        while True:
            with contextlib.suppress(errors.Conflict, errors.AlreadyExists):  # another replica was first
                try:
                    secret = await self.api.get(path)
                except errors.NotFound:
                    empty = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": self.name}}
                    secret = await self.api.create(paths.of("v1", "secrets", self.namespace), empty)
                stored = secret.get("data") or {}
                if not encoded.keys() <= stored.keys():
                    await self.api.replace(path, secret | {"data": encoded | stored})
                return {name: base64.b64decode(text) for name, text in (encoded | stored).items()}
