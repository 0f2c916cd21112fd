"""Reads a cluster from its API server, by discovery and paged lists alone."""

import asyncio
from dataclasses import dataclass

from scheduler.common import bad_input, scheduler_client
from scheduler.common.apiserver import client, errors, timestamps
from scheduler.kubectl.assess import inputs, permissions
from scheduler.programs.service.offline import listings


@dataclass(frozen=True, slots=True)
class _Probe:
    """The result of a trial list: the served `version` ("" if not served), and the error if the list failed."""

    resource: listings.Resource
    version: str = ""
    error: errors.ApiError | None = None


async def read(where: scheduler_client.Location, into: inputs.Input) -> None:
    """List every relevant resource that is served and that the user may list, and add the objects to `into`.

    Raises `BadInput` if the user may not list nodes, pods or Jobs.
    """
    async with scheduler_client.api_server(where) as api:
        into.source, into.listed_at = api.server, timestamps.timestamp()
        into.progress(f"connecting to {api.server}")
        groups = (await api.get("/apis"))["groups"]
        served = {"v1", *(version["groupVersion"] for group in groups for version in group["versions"])}
        probes = await asyncio.gather(*(_probe(api, resource, served) for resource in listings.resources()))
        skipped = _skipped([probe for probe in probes if probe.error], into)
        for probe in probes:
            if probe.version and probe.resource.store not in skipped:
                await _list(api, probe, into)
    older = sorted(version for version in served if version.startswith("resource.k8s.io/"))
    if older and "resource.k8s.io/v1" not in served:
        into.notes.append(
            f"The cluster serves only {', '.join(older)}, and Muster reads resource.k8s.io/v1 (Kubernetes 1.34): "
            f"{permissions.UNKNOWN[permissions.DEVICES]}."
        )


async def _probe(api: client.Client, resource: listings.Resource, served: set[str]) -> _Probe:
    """List one object of a resource, to find its served version and any missing permission before the full lists."""
    for version in (version for version in resource.versions if version in served):
        path = resource.path(version)
        try:
            await api.request("GET", path, params={"limit": "1"})
        except errors.NotFound:
            continue
        except errors.ApiError as error:
            # Authorization comes before routing, so the server also returns 403 for resources that do not exist.
            if error.status == 403 and not await _has(api, path):
                continue
            return _Probe(resource, version, error)
        return _Probe(resource, version)
    return _Probe(resource)


async def _has(api: client.Client, path: str) -> bool:
    version, _, plural = path.rpartition("/")
    try:
        return any(each["name"] == plural for each in (await api.get(version))["resources"])
    except errors.ApiError:
        return True


def _skipped(failed: list[_Probe], into: inputs.Input) -> set[str]:
    """Return the resource types to skip because a trial list request failed, and note the effect on the report in `into`.

    Raises if nodes, pods or Jobs cannot be listed.
    """
    required = [probe for probe in failed if probe.resource.store in permissions.REQUIRED]
    for error in (probe.error for probe in required if probe.error and probe.error.status != 403):
        raise error
    if required:
        raise bad_input.BadInput(permissions.missing([probe.resource for probe in required]), remedy=permissions.REMEDY)
    denied: dict[str, list[listings.Resource]] = {}
    for probe in failed:
        unknown = permissions.unknown_without(probe.resource)
        if probe.error and probe.error.status == 403:
            denied.setdefault(unknown, []).append(probe.resource)
        else:
            into.notes.append(f"Listing {probe.resource.name} failed ({probe.error}): {unknown}.")
    into.notes += (f"You have {permissions.missing(resources)}: {unknown}." for unknown, resources in denied.items())
    if denied:
        into.notes.append(f"For the missing permissions, {permissions.REMEDY}.")
    stores = {probe.resource.store for probe in failed}
    return stores.union(*(together for together in permissions.TOGETHER if not stores.isdisjoint(together)))


async def _list(api: client.Client, probe: _Probe, into: inputs.Input) -> None:
    async for page in api.pages(probe.resource.path(probe.version)):
        head = {"apiVersion": probe.version, "kind": page.kind.removesuffix("List")}  # list items omit both
        items = list(page.items)
        for item in items:
            item.update(head)
        into.add(probe.resource, probe.version, items)
