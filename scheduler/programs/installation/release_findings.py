"""Finds what the cluster's programs have gained since this release of Muster, and what Muster therefore does not read."""

import contextlib
import re
from collections.abc import AsyncIterator

from scheduler.common.apiserver import client, errors, paths
from scheduler.inputs.cluster import caches
from scheduler.programs.installation import device_protection, findings
from scheduler.programs.installation.findings import Finding

NEWEST_KUBERNETES = (1, 38)
"""The newest minor release whose scheduling rules Muster follows."""

CLASS_FIELDS = frozenset(("selectors", "config", "extendedResourceName"))
"""The fields of a DeviceClass's spec that Muster applies."""

UPGRADE = "upgrade Muster; see docs/reference/versions.md"


async def examine(api: client.Client) -> list[Finding]:
    """Return the warnings of all checks that the user is allowed to make. Other checks report an API server's failure."""
    found = []
    for check in (_of_kubernetes, _of_api_versions, _of_device_classes):
        with contextlib.suppress(*errors.FAILED):
            found += [finding async for finding in check(api)]
    return found


async def _of_kubernetes(api: client.Client) -> AsyncIterator[Finding]:
    version = str((await api.get("/version")).get("gitVersion", ""))
    if tuple(map(int, re.findall(r"\d+", version)[:2])) > NEWEST_KUBERNETES:
        observation = (
            f"{version} is newer than {'.'.join(map(str, NEWEST_KUBERNETES))}, the newest release that Muster knows. "
            "If a pod uses a newer scheduling feature, kube-scheduler may refuse the node that Muster has planned"
        )
        yield Finding("kubernetes", "warn", observation, UPGRADE)


async def _of_api_versions(api: client.Client) -> AsyncIterator[Finding]:
    """Yield each watched resource that is served only in unknown versions. To the scheduler, it seems not installed."""
    served = await device_protection.api_groups(api)
    for (group, plural), known in sorted(_watched_versions().items()):
        others = [
            each for each in sorted(served.get(group, set()) - set(known)) if await _has(api, group, each, plural)
        ]
        if others and not any([await _has(api, group, each, plural) for each in known]):
            observation = (
                f"Muster cannot read {plural}.{group}: the cluster serves {', '.join(others)}, and Muster reads only "
                f"{', '.join(known)}"
            )
            yield Finding("versions", "warn", observation, f"serve one of the versions that Muster reads, or {UPGRADE}")


def _watched_versions() -> dict[tuple[str, str], list[str]]:
    """Return the versions that Muster reads, by API group and resource. Required kinds stop the scheduler if missing."""
    versions: dict[tuple[str, str], list[str]] = {}
    for kind in caches.KINDS:
        parts = [path.split("/")[2:] for path in kind.paths if path.startswith("/apis/") and not kind.required]
        if parts:
            versions[parts[0][0], parts[0][2]] = [version for _, version, _ in parts]
    return versions


async def _has(api: client.Client, group: str, version: str, plural: str) -> bool:
    try:
        return any(each["name"] == plural for each in (await api.get(f"/apis/{group}/{version}"))["resources"])
    except errors.NotFound:
        return False


async def _of_device_classes(api: client.Client) -> AsyncIterator[Finding]:
    classes, _ = await api.list(paths.of(paths.RESOURCE, "deviceclasses"))
    for field in sorted({field for each in classes for field in each.get("spec") or ()} - CLASS_FIELDS):
        named = findings.some(each["metadata"]["name"] for each in classes if field in (each.get("spec") or ()))
        observation = f"Muster ignores spec.{field} of DeviceClass {named} in the claims that it creates or allocates"
        yield Finding("versions", "warn", observation, "have pods request such devices in ResourceClaims of their own")
