"""The status of the custom resources, which the leader writes."""

import asyncio
from typing import Any

import structlog

from scheduler.common.apiserver import errors, timestamps
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.documents import condition_reasons, definitions, in_force, interfaces, objects, registry
from scheduler.controller.writer import fenced_client

REFRESH_S = 5.0
"""The interval for refreshing kind-specific status fields and retrying failed writes."""

log = structlog.get_logger()


async def keep(api: fenced_client.FencedClient, loop: interfaces.Loop, documents: in_force.Documents) -> None:
    """Keep the status of all muster.dev configuration resources up to date, until cancelled."""
    reported: set[str] = set()
    while True:
        documents.updated.clear()
        failures = set()
        for kind, resource in registry.RESOURCES.items():
            store = loop.cache.store[resource.name]
            for key in list(store):
                item = store.get(key)
                if item is None or kind in documents.pending:
                    continue
                wanted = status(loop, documents.resources[kind], item)
                if wanted != item.get("status"):
                    failures.add(await _write(api, resource.path(key[1], "status"), kind.name, item, wanted))
        for problem in sorted(failures - reported - {""}):
            log.warning("status of a document not written", problem=problem)
        reported = failures
        exist = any(loop.cache.store[resource.name] for resource in registry.RESOURCES.values())
        try:
            async with asyncio.timeout(REFRESH_S if exist else None):
                await documents.updated.wait()
        except TimeoutError:
            continue


async def _write(api: fenced_client.FencedClient, path: str, kind: str, item: JsonDict, wanted: JsonDict) -> str:
    """Update an object's status, and return an error message or "". Conflicts and deleted objects are ignored.

    The write is conditional on the evaluated resource version, so a former leader cannot undo newer changes.
    """
    try:
        await api.replace(path, item | {"kind": kind, "status": wanted})
    except errors.Conflict, errors.NotFound:
        return ""  # the watch brings the newer version
    except (*errors.FAILED, fenced_client.Fenced) as error:
        return fenced_client.describe_error(error)
    return ""


def status(loop: interfaces.Loop, evaluated: objects.Objects[Any], item: JsonDict) -> JsonDict:
    """Compute a muster.dev resource's desired status: its `Accepted` condition, last valid spec and kind-specific fields."""
    name, generation = item["metadata"]["name"], item["metadata"].get("generation", 0)
    version, problem = evaluated.accepted.get(name), evaluated.problems.get(name)
    fields: JsonDict = {"observedGeneration": generation}
    condition = {
        "type": definitions.ACCEPTED,
        "status": "True",
        "reason": condition_reasons.Accepted.IN_FORCE.value,
        "message": "The spec is in effect.",
    }
    if problem:
        stays = (
            f"Generation {version.generation} stays in effect."
            if version
            else "No version of this object is in effect."
        )
        condition |= {
            "status": "False",
            "reason": condition_reasons.Accepted.INVALID.value,
            "message": f"{problem}. {stays}",
        }
    if version is not None:
        fields |= {"accepted": version.spec, "acceptedGeneration": version.generation}
        if evaluated.kind.status is not None:
            own = evaluated.kind.status(loop, name, version.value)
            fields |= {key: value for key, value in own.items() if value is not None}
    before = (item.get("status") or {}).get("conditions") or ()
    since = {(each["type"], each["status"]): each.get("lastTransitionTime") for each in before}
    # a kind may override Accepted
    by_type = {each["type"]: each for each in (condition, *fields.get("conditions", ()))}
    if problem:
        by_type[definitions.ACCEPTED] = condition
    fields["conditions"] = [
        {
            **each,
            "observedGeneration": generation,
            "lastTransitionTime": since.get((each["type"], each["status"])) or timestamps.timestamp(),
        }
        for each in by_type.values()
    ]
    return fields
