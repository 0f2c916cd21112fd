"""A managed namespace of one team: what its users apply, and what they and the API show of it afterwards."""

import asyncio
import contextlib
import functools
import json
import time
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Any, Self

from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from tests.live import sites, work
from tests.patience import patient, pause_s
from tests.support import live
from tests.testbed.controllers import manifests, webhooks

WAIT_S = 30.0
COUNTS = {1: "one", 2: "two", 4: "four", 8: "eight"}


@dataclass(frozen=True, slots=True)
class Team:
    """One namespace of a site."""

    site: sites.Site
    api: client.Client
    name: str

    @classmethod
    @contextlib.asynccontextmanager
    async def open(cls, site: sites.Site, api: client.Client, managed: bool = True) -> AsyncIterator[Self]:
        """Make a namespace with templates of claims, whose pods are gated if it is managed; take it away at the end."""
        made = cls(site, api, f"team-{uuid.uuid4().hex[:6]}")
        await made.found(managed)
        try:
            yield made
        finally:
            await made.close()

    async def found(self, managed: bool = True) -> None:
        """Make the namespace, and wait until pods in it can be made and are gated."""
        labels = {names.MANAGED: "true"} if managed else {}
        space = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.name, "labels": labels}}
        await self.api.create(paths.of("v1", "namespaces"), space)
        await self.until(lambda: self.get("v1", "serviceaccounts", "default"))
        for count, name in COUNTS.items():
            await self.apply(live.template(name, count))
        if managed:
            probe = work.pod("probe")
            probe["metadata"]["namespace"] = self.name
            await webhooks.answer(self.api, probe, ("spec", "schedulingGates"))

    async def close(self) -> None:
        """Delete everything, and the namespace, whose own end takes some seconds that nobody has to wait for."""
        await self.empty()
        await self.api.delete(paths.of("v1", "namespaces", "", self.name))

    # What users do.

    async def apply(self, *items: JsonDict) -> list[JsonDict]:
        """Apply objects into this namespace."""
        placed = [item | {"metadata": {**item["metadata"], "namespace": self.name}} for item in items]
        return await manifests.apply(self.api, placed)

    async def create(self, items: Iterable[JsonDict]) -> None:
        for item in items:
            await self.until(functools.partial(self._created, item))

    async def _created(self, pod: JsonDict) -> bool:
        """Create a pod, unless its PriorityClass is too new: the API server reads classes from a cache."""
        try:
            await self.api.create(self.path("v1", "pods"), pod)
        except errors.ApiError as error:
            if "no PriorityClass with name" not in error.message:
                raise
            return False
        return True

    async def delete(self, api_version: str, plural: str, name: str) -> None:
        await self.api.delete(self.path(api_version, plural, name), propagation="Background")

    async def empty(self) -> None:
        """Delete all pods, however they came, and wait until they and their claims are gone."""
        for api_version, plural in ((work.JOBSET, "jobsets"), (work.LWS, "leaderworkersets"), (work.BATCH, "jobs")):
            with contextlib.suppress(errors.ApiError):  # a controller that this site does not have
                await self.api.delete(self.path(api_version, plural), propagation="Background")
        await self.api.delete(self.path("v1", "pods"), grace_s=0)

        await self.until(self.nothing)

    async def nothing(self) -> bool:
        """Return whether no pod, no claim and no gang is left."""
        kinds = (("v1", "pods"), (paths.RESOURCE, "resourceclaims"), (names.API_VERSION, names.PLURAL))
        return not any([await self.list(*kind) for kind in kinds])

    def kubectl(self, *args: str) -> str:
        return self.site.home.kubectl("-n", self.name, *args)

    # What they see.

    def path(self, api_version: str, plural: str, name: str = "", sub: str = "") -> str:
        return paths.of(api_version, plural, self.name, name, sub)

    async def get(self, api_version: str, plural: str, name: str) -> Any:
        """Return an object, None where there is none."""
        try:
            return await self.api.get(self.path(api_version, plural, name))
        except errors.ApiError as error:
            if error.missing:
                return None
            raise

    async def list(self, api_version: str, plural: str) -> list[JsonDict]:
        return (await self.api.list(self.path(api_version, plural)))[0]

    async def pods(self) -> list[JsonDict]:
        return await self.list("v1", "pods")

    async def placement(self, name: str) -> Any:
        return await self.get(names.API_VERSION, names.PLURAL, name)

    async def phase(self, name: str, *wanted: str, within_s: float = WAIT_S) -> Any:
        """Wait until a gang's placement is in a phase, and return it."""

        async def ask() -> Any:
            placement = await self.placement(name)
            return placement if placement and placement.get("status", {}).get("phase") in wanted else None

        return await self.until(ask, within_s)

    async def verdict(self, path: str) -> Any:
        """Wait for Muster's condition about the present spec of the object at `path`."""

        async def ask() -> Any:
            item = await self.api.get(path)
            status = item.get("status") or {}
            return status.get("observedGeneration") == item["metadata"]["generation"] and status["conditions"][0]

        return await self.until(ask, within_s=60)

    async def bound(self, count: int, within_s: float = WAIT_S) -> dict[str, JsonDict]:
        """Wait until the namespace has so many pods that live, all bound, and return them by name."""

        async def ask() -> Any:
            pods = [pod for pod in await self.pods() if alive(pod)]
            return pods if len(pods) == count and all(pod["spec"].get("nodeName") for pod in pods) else None

        return {pod["metadata"]["name"]: pod for pod in await self.until(ask, within_s)}

    async def bound_of(self, *gangs: str, within_s: float = WAIT_S) -> str:
        """Wait until all pods of one of some gangs of plain pods are bound, and return its name."""

        async def ask() -> str:
            pods = await self.pods()
            for gang in gangs:
                mine = [pod for pod in pods if pod["metadata"]["annotations"].get(names.GANG_NAME) == gang]
                if mine and all(pod["spec"].get("nodeName") for pod in mine):
                    return gang
            return ""

        return str(await self.until(ask, within_s))

    async def claims_of(self, pod: str) -> list[JsonDict]:
        """Wait until the claims of a pod exist, and return them."""

        async def ask() -> list[JsonDict]:
            claims = await self.list(paths.RESOURCE, "resourceclaims")
            return [claim for claim in claims if claim["metadata"]["ownerReferences"][0]["name"] == pod]

        claims: list[JsonDict] = await self.until(ask)
        return claims

    async def devices(self) -> dict[str, list[str]]:
        """Return ``pool/device`` of every allocated claim by the pod that owns it."""
        given = {}
        for claim in await self.list(paths.RESOURCE, "resourceclaims"):
            if rows := allocated(claim):
                given[claim["metadata"]["ownerReferences"][0]["name"]] = rows
        return given

    async def planned(self, name: str, count: int) -> list[JsonDict]:
        """Wait until a gang runs with so many pods, each where the plan has it and with exactly the planned devices.

        Returns its pods in rank order.
        """
        order = (await self.until(lambda: self._whole(name, count)))["spec"]["plan"]["pods"]
        assert [planned["rank"] for planned in order] == list(range(count))
        pods = {pod["metadata"]["name"]: pod for pod in await self.pods()}
        devices = await self.devices()
        for planned in order:
            assert pods[planned["name"]]["metadata"]["uid"] == planned["uid"]
            assert pods[planned["name"]]["spec"]["nodeName"] == planned["node"]
            [claim] = planned["claims"]
            assert devices[planned["name"]] == [
                f"{row.get('pool', planned['node'])}/{row['device']}" for row in claim["devices"]
            ]
        return [pods[planned["name"]] for planned in order]

    async def _whole(self, name: str, count: int) -> Any:
        """Return a placement that runs with so many pods, all of which are bound; None while there is none."""
        placement = await self.placement(name)
        if not placement or placement.get("status", {}).get("phase") != "Running":
            return None
        placed = {pod["uid"] for pod in (placement["spec"].get("plan") or {}).get("pods", ())}
        bound = {pod["metadata"]["uid"] for pod in await self.pods() if pod["spec"].get("nodeName")}
        return placement if len(placed) == count and placed <= bound else None

    async def racks(self, pods: Iterable[JsonDict]) -> set[str]:
        """Return the racks on whose machines pods run."""
        return await self.labels(pods, work.RACK)

    async def labels(self, pods: Iterable[JsonDict], key: str) -> set[str]:
        """Return what a label says on the machines on which pods run; a machine without it fails."""
        nodes = {node["metadata"]["name"]: node for node in await self.nodes()}
        return {nodes[pod["spec"]["nodeName"]]["metadata"]["labels"][key] for pod in pods}

    async def nodes(self) -> list[JsonDict]:
        return (await self.api.list("/api/v1/nodes"))[0]

    def events(self) -> list[tuple[str, str, str]]:
        """Return object, reason and message of each Event, as ``kubectl events`` shows them."""
        listed = json.loads(self.kubectl("get", "events.events.k8s.io", "-o", "json"))["items"]
        return [
            (f"{event['regarding']['kind']}/{event['regarding']['name']}", event["reason"], event["note"])
            for event in listed
        ]

    async def event_notes(self, reason: str, namespace: str = "") -> list[str]:
        """Wait for an Event with a reason, and return the notes of all such Events. An Event may lag behind its cause."""

        async def ask() -> list[str]:
            events, _ = await self.api.list(paths.of("events.k8s.io/v1", "events", namespace or self.name))
            return [event["note"] for event in events if event["reason"] == reason]

        return list(await self.until(ask))

    async def event_note(self, regarding: str, reason: str, note: str = "") -> str:
        """Wait for the Event of an object with a reason, and a note that holds some words; returns the whole note."""

        async def ask() -> str:
            for event in await self.list("events.k8s.io/v1", "events"):
                about = f"{event['regarding']['kind']}/{event['regarding']['name']}"
                if (about, event["reason"]) == (regarding, reason) and note in event["note"]:
                    return str(event["note"])
            return ""

        return str(await self.until(ask))

    async def until(self, ask: Callable[[], Awaitable[Any]], within_s: float = WAIT_S) -> Any:
        """Ask until the answer is true, and return it."""
        began, answer = time.monotonic(), None
        while time.monotonic() - began < patient(within_s):
            if answer := await ask():
                return answer
            await asyncio.sleep(pause_s(time.monotonic() - began))
        raise AssertionError(
            f"not within {patient(within_s):g} s; the last answer was {str(answer)[:500]}; {await self.story()}"
        )

    async def passed_over(self, *pods: str) -> None:
        """Check that pods have no node when a gang that came after them has one; the later gang is gone at the end."""
        [later] = work.gang("later", 1, "one")
        await self.create([later])
        await self.bound_of("later")
        bound = {pod["metadata"]["name"] for pod in await self.pods() if pod["spec"].get("nodeName")}
        assert bound.isdisjoint(pods), bound
        await self.api.delete(self.path("v1", "pods", "later-0"), grace_s=0)

        async def gone() -> bool:
            return "later-0" not in await self.devices()

        await self.until(gone)

    async def story(self) -> str:
        """Return a line for each pod and placement, for a failure."""
        states = [f"{pod['metadata']['name']}: {state(pod)}" for pod in await self.pods()]
        for placement in await self.list(names.API_VERSION, names.PLURAL):
            states.append(f"{placement['metadata']['name']}: {json.dumps(placement.get('status'))}")
        return "; ".join(states)[:2000]


async def controlled(team: Team, pods: list[JsonDict]) -> list[JsonDict]:
    """Give pods, in place, a controller that the test plays itself. Muster moves no pods without one."""
    kind = {"apiVersion": "v1", "kind": "ConfigMap"}
    made = await team.api.create(team.path("v1", "configmaps"), kind | {"metadata": {"generateName": "owner-"}})
    for pod in pods:
        named = {key: made["metadata"][key] for key in ("name", "uid")}
        pod["metadata"]["ownerReferences"] = [kind | named | {"controller": True}]
    return pods


async def remove(team: Team, node: str) -> None:
    """Take a machine out of the cluster for good, as people and autoscalers do."""
    path = paths.of("v1", "nodes", "", node)
    await team.api.patch(path, {"spec": {"unschedulable": True}})
    await team.api.delete(path)


def alive(pod: JsonDict) -> bool:
    """Return whether a pod has not ended and is not being deleted."""
    return "deletionTimestamp" not in pod["metadata"] and pod.get("status", {}).get("phase") not in (
        "Succeeded",
        "Failed",
    )


def allocated(claim: JsonDict) -> list[str]:
    """Return ``pool/device`` of a claim's allocation, in its order."""
    allocation = (claim.get("status") or {}).get("allocation") or {"devices": {"results": []}}
    return [f"{row['pool']}/{row['device']}" for row in allocation["devices"]["results"]]


def state(pod: JsonDict) -> str:
    gates = [gate["name"] for gate in pod["spec"].get("schedulingGates") or ()]
    going = " going" if "deletionTimestamp" in pod["metadata"] else ""
    return f"{pod['status'].get('phase')}{going} on {pod['spec'].get('nodeName', '-')} gates {gates}"
