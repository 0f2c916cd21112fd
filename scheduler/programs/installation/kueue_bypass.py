"""Takes Muster's admission checks out of Kueue's queues, and puts them back. It needs only the API server."""

import functools
from collections.abc import Callable, Collection, Sequence

import orjson

from scheduler.common.apiserver import client, errors, paths, timestamps
from scheduler.common.apiserver.json_objects import JsonDict, JsonObject
from scheduler.controller.kueue import admission_check, quota_releases
from scheduler.core.model import names, reasons
from scheduler.inputs.objects import kueue

KUEUE = f"{kueue.GROUP}/{kueue.VERSIONS[0]}"

ATTEMPTS = 10
"""How often a write is tried. Kueue updates the same objects meanwhile."""

type Report = Callable[[str], None]
type Change = Callable[[JsonDict], JsonDict | None]
"""Returns the merge patch for an object, or None if it needs none."""


async def own_checks(api: client.Client) -> dict[str, kueue.AdmissionCheck]:
    """Return by name the AdmissionChecks that Muster answers."""
    checks = map(kueue.read_check, await _listed(api, KUEUE, kueue.CHECKS))
    return {check.name: check for check in checks if check.controller == admission_check.CONTROLLER}


def checks_of(queue: JsonObject) -> list[JsonObject]:
    """Return the entries with which a ClusterQueue requires admission checks."""
    return list((queue["spec"].get("admissionChecksStrategy") or {}).get("admissionChecks") or ())


def bypassed(queue: JsonObject) -> list[JsonObject]:
    """Return the entries that a bypass has removed from a ClusterQueue; none if the annotation is malformed."""
    try:
        entries = orjson.loads((queue["metadata"].get("annotations") or {}).get(names.BYPASSED_CHECKS, "[]"))
        return [entry for entry in entries if isinstance(entry["name"], str)]
    except ValueError, TypeError, KeyError:
        return []


async def remove_checks(api: client.Client, ours: Collection[str], report: Report, remember: bool) -> None:
    """Remove the checks `ours` from all ClusterQueues, and end the Retries that only Muster would have ended."""
    for name in await _patch_all(api, KUEUE, "clusterqueues", functools.partial(_without, ours, remember)):
        report(f"removed the admission check from clusterqueue/{name}")
    if requeued := await _patch_all(api, KUEUE, kueue.WORKLOADS, functools.partial(_requeued, ours), "status"):
        report(f"requeued {reasons.format_count(len(requeued), 'Workload')}")


async def restore_checks(api: client.Client, report: Report) -> None:
    """Give the ClusterQueues back the checks that `remove_checks` remembered."""
    for name in await _patch_all(api, KUEUE, "clusterqueues", _restored):
        report(f"restored the admission check of clusterqueue/{name}")


def _without(ours: Collection[str], remember: bool, queue: JsonDict) -> JsonDict | None:
    others = [entry for entry in checks_of(queue) if entry["name"] not in ours]
    if others == checks_of(queue) and (remember or not bypassed(queue)):
        return None
    removed = {entry["name"]: entry for entry in (*bypassed(queue), *checks_of(queue)) if entry["name"] in ours}
    return _queue_patch(others, [*removed.values()] if remember else [])


def _restored(queue: JsonDict) -> JsonDict | None:
    entries = {entry["name"]: entry for entry in (*bypassed(queue), *checks_of(queue))}
    return _queue_patch([*entries.values()], []) if bypassed(queue) else None


def _queue_patch(required: Sequence[JsonObject], removed: Sequence[JsonObject]) -> JsonDict:
    return {
        "metadata": {"annotations": {names.BYPASSED_CHECKS: orjson.dumps(removed).decode() if removed else None}},
        "spec": {"admissionChecksStrategy": {"admissionChecks": required} if required else None},
    }


def _requeued(ours: Collection[str], workload: JsonDict) -> JsonDict | None:
    """Return the end of a Retry for which Muster has evicted a Workload. Kueue ignores it while Requeued is False."""
    status = workload.get("status") or {}
    conditions = {each["type"]: each for each in status.get("conditions") or ()}
    evicted = conditions.get("Evicted", {})
    if evicted.get("status") != "True" or evicted.get("message") != quota_releases.RELEASED:
        return None
    if conditions.get("QuotaReserved", {}).get("status") == "True":
        return None  # Kueue has yet to take the quota, and would then overwrite Requeued
    message = {"message": "Muster's admission check was removed from the queue"}
    requeued = {"type": "Requeued", "status": "True", "reason": "BackoffFinished", **message}
    conditions |= {"Evicted": evicted | message, "Requeued": requeued | {"lastTransitionTime": timestamps.timestamp()}}
    checks = [check for check in status.get("admissionChecks") or () if check["name"] not in ours]
    return {"status": {"conditions": [*conditions.values()], "admissionChecks": checks}}


async def _listed(api: client.Client, version: str, plural: str) -> list[JsonDict]:
    listed = await errors.ignore_not_found(api.list(paths.of(version, plural)))
    return listed[0] if listed else []


async def _patch_all(api: client.Client, version: str, plural: str, change: Change, subresource: str = "") -> list[str]:
    """Apply a change to all objects of a kind, and return the names of those that needed it."""
    changed = []
    for item in await _listed(api, version, plural):
        metadata = item["metadata"]
        path = paths.of(version, plural, metadata.get("namespace", ""), metadata["name"], subresource)
        if await errors.ignore_not_found(patch_one(api, path, item, change)):
            changed.append(metadata["name"])
    return changed


async def patch_one(api: client.Client, path: str, item: JsonDict, change: Change, attempts: int = ATTEMPTS) -> bool:
    """Apply a change to the object `item` at `path`, and return whether it needed one."""
    if (patch := change(item)) is None:
        return False
    # A merge patch replaces whole lists, so it must not overwrite a newer version.
    patch.setdefault("metadata", {})["resourceVersion"] = item["metadata"]["resourceVersion"]
    try:
        await api.patch(path, patch, client.MERGE)
    except errors.Conflict:
        if attempts == 1:
            raise
        return await patch_one(api, path, await api.get(path), change, attempts - 1)
    return True
