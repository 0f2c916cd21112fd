"""Resolves ``KIND/NAME`` as kubectl does, and finds the objects between a workload and its pods."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple
from urllib import parse

from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.common.scheduler_client import Refused
from scheduler.core.model import names
from scheduler.core.model.queue_controls import Target
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import operators, services

USUAL = ("v1", "batch/v1", "apps/v1")
DEEPEST = 8
"""The most owners above a pod that are followed. Owner references can form a cycle."""


class Object(NamedTuple):
    api_version: str
    kind: str
    plural: str
    item: JsonDict

    @property
    def target(self) -> Target:
        metadata = self.item["metadata"]
        return Target(self.api_version, self.kind, metadata["namespace"], metadata["name"], metadata["uid"])

    @property
    def path(self) -> str:
        return paths.of(self.api_version, self.plural, self.target.namespace, self.target.name)

    @property
    def hold(self) -> str:
        return str((self.item["metadata"].get("annotations") or {}).get(names.HOLD, ""))

    @property
    def is_read(self) -> bool:
        """Whether the scheduler finds gangs in objects of this kind."""
        own = self.api_version.rpartition("/")[0], self.plural
        known = ((each.group, each.plural) for each in operators.registry().kinds_of_gangs.values())
        return self.plural in ("pods", *services.SERVICE_KINDS_BY_STORE) or own in known

    def __str__(self) -> str:
        return f"{self.kind} {self.target.namespace}/{self.target.name}"


@dataclass(slots=True, eq=False)
class Finder:
    """Reads the objects of one namespace, each once."""

    api: client.Client
    namespace: str
    _resources: dict[str, list[JsonDict]] = field(default_factory=dict)
    _owners: dict[str, Object | None] = field(default_factory=dict)

    async def named(self, text: str) -> Object:
        """Return the object ``KIND[[.VERSION].GROUP]/NAME``, or raise `Refused`."""
        called, _, name = text.partition("/")
        if not (called.partition(".")[0] and name.strip(".")):
            raise Refused(f"{text!r}: write the workload as KIND/NAME, such as job/train")
        problem = f"the cluster has no namespaced kind {called}; kubectl api-resources --namespaced lists the kinds"
        async for version, resource in self.kinds(called):
            if found := await self._get(version, resource, name):
                return found
            problem = f"there is no {resource['kind']} {self.namespace}/{name}; check the name and -n"
        raise Refused(problem, missing=True)

    async def kinds(self, called: str) -> AsyncIterator[tuple[str, JsonDict]]:
        """Yield the API version and the discovery entry of each kind that has a name such as lws or jobs.v1.batch."""
        word, _, suffix = called.lower().partition(".")
        async for versions in self._versions():
            suited = [each for each in versions if paths.is_in_group(each, suffix)]
            for version, resources in zip(suited, await asyncio.gather(*map(self._served, suited)), strict=True):
                for each in resources:
                    if word in (
                        each["name"],
                        each["kind"].lower(),
                        each.get("singularName"),
                        *(each.get("shortNames") or ()),
                    ):
                        yield version, each

    async def ownership_chains(self, top: Object) -> list[list[Object]]:
        """Return, for each unfinished pod of a workload, the objects from the workload down to that pod."""
        if top.plural == "pods":
            return [[top]]
        found = []
        for pod in await self._unfinished_pods():
            chain = [Object("v1", "Pod", "pods", pod)]
            while len(chain) <= DEEPEST and (above := await self._owner(chain[0])):
                chain.insert(0, above)
                if above.target.uid == top.target.uid:
                    found.append(chain)
                    break
        return found

    async def users(self, used: Object) -> list[str] | None:
        """Return the unfinished pods that use a ResourceClaim or are in an InferencePool, or None for other kinds."""
        uses = {"ResourceClaim": _has_claim, "InferencePool": _is_in_pool}.get(used.kind)
        if uses is None:
            return None
        return sorted(pod["metadata"]["name"] for pod in await self._unfinished_pods() if uses(pod, used.item))

    async def _unfinished_pods(self) -> list[JsonDict]:
        items, _ = await self.api.list(paths.of("v1", "pods", self.namespace))
        return [pod for pod in items if (pod.get("status") or {}).get("phase") not in ("Succeeded", "Failed")]

    async def _owner(self, child: Object) -> Object | None:
        owner = pods.controller(child.item["metadata"])
        if owner.uid and owner.uid not in self._owners:
            self._owners[owner.uid] = None
            for each in await self._served(owner.api_version):
                with contextlib.suppress(errors.ApiError):  # The user may not read other people's kinds.
                    found = await self._get(owner.api_version, each, owner.name) if each["kind"] == owner.kind else None
                    if found and found.target.uid == owner.uid:
                        self._owners[owner.uid] = found
        return self._owners.get(owner.uid)

    async def _get(self, version: str, resource: JsonDict, name: str) -> Object | None:
        path = f"{paths.of(version, resource['name'], self.namespace)}/{parse.quote(name, safe='')}"
        item = await errors.ignore_not_found(self.api.get(path))
        return Object(version, resource["kind"], resource["name"], item) if item else None

    async def _versions(self) -> AsyncIterator[Sequence[str]]:
        yield USUAL
        groups = (await self.api.get("/apis"))["groups"]
        yield [
            each["groupVersion"] for group in groups for each in group["versions"] if each["groupVersion"] not in USUAL
        ]

    async def _served(self, version: str) -> list[JsonDict]:
        if version not in self._resources:
            self._resources[version] = []
            with contextlib.suppress(errors.ApiError):  # An aggregated API may be down.
                listed = await self.api.get("/api/v1" if version == "v1" else f"/apis/{parse.quote(version)}")
                every = listed.get("resources") or ()
                self._resources[version] = [each for each in every if each["namespaced"] and "/" not in each["name"]]
        return self._resources[version]


def _has_claim(pod: JsonDict, claim: JsonDict) -> bool:
    status = pod.get("status") or {}
    made = (*(status.get("resourceClaimStatuses") or ()), status.get("extendedResourceClaimStatus") or {})
    references = (*(pod["spec"].get("resourceClaims") or ()), *made)
    return any(each.get("resourceClaimName") == claim["metadata"]["name"] for each in references)


def _is_in_pool(pod: JsonDict, pool: JsonDict) -> bool:
    selector = (pool.get("spec") or {}).get("selector") or {}
    wanted = selector.get("matchLabels", selector)  # The alpha API has the labels directly in the selector.
    return bool(wanted) and wanted.items() <= (pod["metadata"].get("labels") or {}).items()


def highest_read(chains: Sequence[Sequence[Object]]) -> list[Object]:
    """Return the highest objects that the scheduler reads, from the result of `Finder.ownership_chains`."""
    highest = (next(each for each in chain if each.is_read) for chain in chains)
    return list({each.target.uid: each for each in highest}.values())
