"""A stand-in for the API of ResourceSlices."""

import copy
from collections.abc import Callable
from typing import Any

from scheduler.common.apiserver import errors


class Api:
    """Keeps slices; `gates` names fields that are dropped, and quantities come back as the real server writes them."""

    def __init__(self, minor: int = 37, gates_off: tuple[str, ...] = ()) -> None:
        self.minor, self.gates_off = minor, gates_off
        self.items: dict[str, dict[str, Any]] = {}
        self.writes: list[str] = []
        self.conflicts = 0
        self.version = 0
        self.node_uid = "node-uid"
        self.asked = 0
        self.lists = 0
        self.changes: Callable[[dict[str, Any]], None] = lambda item: None

    async def get(self, path: str) -> Any:
        if path == "/version":
            self.asked += 1
            return {"minor": f"{self.minor}+"}
        if not self.node_uid:
            raise errors.ApiError(404, "NotFound", 'nodes "n1" not found')
        return {"metadata": {"uid": self.node_uid}}

    async def list(self, path: str, **params: str) -> tuple[list[dict[str, Any]], str]:
        assert params["fieldSelector"] == "spec.driver=gpu.muster.dev,spec.nodeName=n1"
        self.lists += 1
        return copy.deepcopy(list(self.items.values())), str(self.version)

    async def create(self, path: str, obj: dict[str, Any], dryRun: str = "") -> Any:  # noqa: N803 (API's word)
        kept = self._taken(obj)
        if dryRun:
            return kept
        assert obj["metadata"]["name"] not in self.items
        return self._stored("create", kept)

    async def replace(self, path: str, obj: dict[str, Any]) -> Any:
        name = obj["metadata"]["name"]
        if self.conflicts:
            self.conflicts -= 1
            raise errors.ApiError(409, "Conflict", name)
        assert obj["metadata"]["resourceVersion"] == self.items[name]["metadata"]["resourceVersion"]
        return self._stored("update", self._taken(obj))

    async def delete(self, path: str, uid: str, version: str) -> Any:
        name = path.rpartition("/")[2]
        assert self.items[name]["metadata"]["resourceVersion"] == version
        self.writes.append("delete")
        return self.items.pop(name)

    def _taken(self, obj: dict[str, Any]) -> dict[str, Any]:
        """Refuse the layout of another version, as validation does; change what a policy changes."""
        spec = obj["spec"]
        if self.minor >= 35 and spec.get("devices") and spec.get("sharedCounters"):
            raise errors.ApiError(422, "Invalid", "spec: only one of devices and sharedCounters")
        kept: dict[str, Any] = self._kept(obj)
        self.changes(kept)
        return kept

    def _stored(self, verb: str, kept: dict[str, Any]) -> dict[str, Any]:
        self.version += 1
        kept["metadata"] |= {"uid": "u", "resourceVersion": str(self.version)}
        self.items[kept["metadata"]["name"]] = kept
        self.writes.append(verb)
        return copy.deepcopy(kept)

    def _kept(self, part: Any) -> Any:
        if isinstance(part, dict):
            return {key: self._kept(value) for key, value in part.items() if key not in self.gates_off}
        if isinstance(part, list):
            return [self._kept(value) for value in part]
        return {"1000": "1k", "81920Mi": "80Gi"}.get(part, part) if isinstance(part, str) else part
