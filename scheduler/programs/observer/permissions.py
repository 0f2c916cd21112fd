"""Tries each list and watch once, so that a start without a permission fails at once and names all that are missing."""

import asyncio
from collections.abc import Iterable

from scheduler.common import bad_input
from scheduler.common.apiserver import client, errors
from scheduler.inputs.cluster import informer_store


class MissingPermissions(bad_input.BadInput):
    """The API server refuses to list or watch something."""


async def check(api: client.Client, kinds: Iterable[informer_store.Kind]) -> None:
    """Raise `MissingPermissions` if listing or watching any kind is forbidden. The watches retry other failures later."""
    paths = sorted({kind.paths[0] for kind in kinds})
    if missing := [each for each in await asyncio.gather(*(_refused(api, path) for path in paths)) if each]:
        remedy = "add them to the ClusterRole muster-observer, as `helm upgrade` does"
        raise MissingPermissions(f"missing RBAC permissions in all namespaces: {', '.join(missing)}", remedy=remedy)


async def _refused(api: client.Client, path: str) -> str:
    verb = "list"
    try:
        version = (await api.get(path, limit="1"))["metadata"].get("resourceVersion", "")
        verb = "watch"
        (await api.stream(path, watch="1", resourceVersion=version, timeoutSeconds="1")).close()
    except errors.FAILED as error:
        if isinstance(error, errors.ApiError) and error.status == 403:
            _, root, *group, _, plural = path.split("/")
            return f"{verb} {'.'.join((plural, *group))}" if root == "apis" else f"{verb} {plural}"
    return ""
