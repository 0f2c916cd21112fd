"""Objects of other projects: rendered from their module's folder at run time, and applied.

Nothing of theirs is committed here. ``config/default`` is what each project installs by ``kubectl apply -k``; the testbed
takes from it all but the parts that only make sense where the controller runs as a pod.
"""

import asyncio
import os
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import orjson
import yaml

from scheduler.common.apiserver import client, errors
from scheduler.common.apiserver.json_objects import JsonDict
from tests.patience import patient
from tests.testbed import build

MANAGER = "muster-testbed"  # field manager of everything that the testbed applies
IN_A_POD = {"Deployment", "Service", "Secret", "ConfigMap", "APIService"}
WEBHOOKS = {"MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"}
CRD = "CustomResourceDefinition"
RENDER_S = 60.0


def rendered(kubectl: Path, folder: Path) -> list[JsonDict]:
    """Return the objects of a kustomization."""
    done = subprocess.run(
        [kubectl, "kustomize", str(folder)], capture_output=True, text=True, timeout=RENDER_S, check=False
    )
    if done.returncode != 0:
        raise RuntimeError(f"kubectl kustomize {folder} ended with {done.returncode}: {done.stderr.strip()[:500]}")
    return [obj for obj in yaml.load_all(done.stdout, Loader=yaml.CSafeLoader) if obj]


def of_part(folder: Path) -> list[JsonDict]:
    """Return the objects of a kustomization in the folder of a built part, where they are cached.

    The descriptions in CRDs are left out. They are most of the bytes that the API server would have to process.
    """
    cached = folder / "rendered.json"
    if not cached.exists():
        objects = [_undescribed(obj) if obj["kind"] == CRD else obj for obj in rendered(build.kubectl(), folder)]
        temporary = cached.with_suffix(f".{os.getpid()}")
        temporary.write_bytes(orjson.dumps(objects))
        temporary.replace(cached)
    loaded: list[JsonDict] = orjson.loads(cached.read_bytes())
    return loaded


def _undescribed(value: Any) -> Any:
    if isinstance(value, list):
        return list(map(_undescribed, value))
    if not isinstance(value, dict):
        return value
    return {
        key: _undescribed(inner) for key, inner in value.items() if key != "description" or not isinstance(inner, str)
    }


def of_kind(objects: Iterable[JsonDict], kinds: Iterable[str]) -> list[JsonDict]:
    wanted = set(kinds)
    return [obj for obj in objects if obj["kind"] in wanted]


def outside_pods(objects: Iterable[JsonDict]) -> list[JsonDict]:
    """Leave out the controller's own deployment, and the webhooks: those are for when it answers."""
    return [obj for obj in objects if obj["kind"] not in IN_A_POD | WEBHOOKS]


def account(objects: Iterable[JsonDict]) -> tuple[str, str]:
    """Return namespace and name of the service account that the controller's deployment runs as."""
    [deployment] = of_kind(objects, ["Deployment"])
    return deployment["metadata"]["namespace"], deployment["spec"]["template"]["spec"]["serviceAccountName"]


class Paths:
    """Where objects live in the API, asked from the server's discovery once for each group."""

    def __init__(self, api: client.Client) -> None:
        self.api = api
        self._known: dict[str, dict[str, JsonDict]] = {}

    async def collection(self, obj: JsonDict) -> str:
        version, kind = obj["apiVersion"], obj["kind"]
        resource = (await self._resources(version)).get(kind)
        if resource is None:
            raise LookupError(f"the API server does not serve {kind} of {version}: apply its CRD before the object")
        inside = f"/namespaces/{obj['metadata']['namespace']}" if resource["namespaced"] else ""
        return f"{_group(version)}{inside}/{resource['name']}"

    async def of(self, obj: JsonDict) -> str:
        return f"{await self.collection(obj)}/{obj['metadata']['name']}"

    async def _resources(self, version: str) -> dict[str, JsonDict]:
        if version not in self._known:
            item = await self.api.get(_group(version))
            self._known[version] = {
                resource["kind"]: resource for resource in item["resources"] if "/" not in resource["name"]
            }
        return self._known[version]


def _group(version: str) -> str:
    return f"/apis/{version}" if "/" in version else f"/api/{version}"


async def apply(api: client.Client, objects: Sequence[JsonDict]) -> list[JsonDict]:
    """Apply the objects in their order (server-side), namespaces and CRDs first; return them as the server keeps them."""
    paths = Paths(api)
    first = [obj for obj in objects if obj["kind"] in (CRD, "Namespace")]
    rest = [obj for obj in objects if obj["kind"] not in (CRD, "Namespace")]
    kept = [await api.apply(await paths.of(obj), obj, MANAGER) for obj in first]
    await established(api, [obj["metadata"]["name"] for obj in of_kind(first, [CRD])])
    return kept + [await api.apply(await paths.of(obj), obj, MANAGER) for obj in rest]


async def delete(api: client.Client, objects: Sequence[JsonDict], deadline_s: float = 30.0) -> None:
    """Delete the objects, the last first, and wait until each is gone; a missing one is no error."""
    paths = Paths(api)
    for obj in reversed(objects):
        path = await paths.of(obj)
        try:
            await api.delete(path)
            async with asyncio.timeout(patient(deadline_s)):
                while await api.get(path):
                    await asyncio.sleep(0.1)
        except errors.ApiError as error:
            if not error.missing:
                raise


async def established(api: client.Client, names: Iterable[str], deadline_s: float = 30.0) -> None:
    """Wait until the server serves the custom resources."""
    for name in names:
        path = f"/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{name}"
        try:
            async with asyncio.timeout(patient(deadline_s)):
                while not _true((await api.get(path)).get("status", {}), "Established"):
                    await asyncio.sleep(0.1)
        except TimeoutError:
            raise TimeoutError(f"CRD {name} is not Established after {deadline_s:.0f} s") from None


async def served(api: client.Client, obj: JsonDict, deadline_s: float = 15.0) -> str:
    """Return the collection of an object; discovery and the handler of a new CRD lag its Established by a moment."""
    try:
        async with asyncio.timeout(patient(deadline_s)):
            while True:
                try:
                    path = await Paths(api).collection(obj)
                    await api.get(path, limit="1")
                    return path
                except errors.ApiError, LookupError:
                    await asyncio.sleep(0.1)
    except TimeoutError:
        raise TimeoutError(f"{obj['kind']} of {obj['apiVersion']} is not served after {deadline_s:.0f} s") from None


def _true(status: JsonDict, kind: str) -> bool:
    return any(
        condition["type"] == kind and condition["status"] == "True" for condition in status.get("conditions") or []
    )
