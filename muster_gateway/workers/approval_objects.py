"""Creates an Approval object for each ticket, and watches for people's answers.

A ticket's file is a letter: it goes once its object is there, and a worker that is asked again writes a new one. Objects of a
ticket and their answers are the same for all replicas. An answer counts from the time that the API server noted for it, since
the clock of the person who answers may be wrong.
"""

import asyncio
import json
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import orjson
import structlog

from muster_gateway.audit import records
from muster_gateway.authorisation import bodies
from muster_gateway.authorisation.deciders import Journal
from muster_gateway.policies import mcp_calls, request_details
from muster_gateway.workers import state_files, tickets
from scheduler.common.apiserver import client, errors, paths, timestamps, watch
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.common.tasks import wait_for_event
from scheduler.core.model import names

KIND, PLURAL = "Approval", "approvals"

KEPT_S = 86_400.0
"""For how long an object stays after its end."""

TICK_S = 1.0
PAUSE_S = 10.0
"""Between attempts while the API server is away or does not know Approvals."""

MOST = 100
"""Unanswered objects of one principal; it gets more when one is answered."""

LONGEST = request_details.LONGEST
PRIVATE = ("arguments", *request_details.NAMES)
"""What approvers see of a request beside the fields that rules read."""

type Publish = Callable[[str, Any, float], None]

log = structlog.get_logger()


def from_ticket(ticket: Mapping[str, Any], namespace: str) -> JsonDict:
    """Return the object that asks people about a ticket."""
    request = {name: text for name, text in ticket["request"].items() if text}
    arguments = request.get("arguments", "")
    if len(arguments) > LONGEST:
        request["arguments"] = f"{arguments[:LONGEST]} ... and {len(arguments) - LONGEST} characters that are not shown"
    return {
        "apiVersion": names.API_VERSION,
        "kind": KIND,
        "metadata": {"name": ticket["ticket"], "namespace": namespace},
        "spec": {
            "principal": ticket["principal"],
            "actors": list(ticket["actors"]),
            "tenant": ticket["tenant"],
            "rule": ticket["rule"],
            "wants": _summary(request),
            "asked": timestamps.timestamp(ticket["asked"]),
            "validSeconds": ticket["valid_s"],
            "uses": ticket["uses"],
            "request": request,
        },
    }


def _summary(request: Mapping[str, str]) -> str:
    """Return a request in a line of at most 1,024 characters. A long field can't push another out of it."""

    def part(name: str, label: str = "", longest: int = 100) -> str:
        text = request.get(name, "")
        return text and label + (text if len(text) <= longest else f"{text[:longest]}[...]")

    address = part("host") + part("target" if "target" in request else "path", longest=400)
    place = " ".join(filter(None, (part("method", longest=20), address, part("pool", "in pool " if address else ""))))
    named = [part("tool", "call tool "), part("model", "use model ")]
    action = "" if any(named) and request.get("action") in bodies.OWN_ACTIONS else part("action")
    return " at ".join(filter(None, (", ".join(filter(None, (action, *named))), place)))


def is_answered(item: JsonDict) -> bool:
    """Return whether a person has answered."""
    return bool((item.get("status") or {}).get("state"))


def answered_at(item: JsonDict) -> float:
    """Return when the answer was given, in seconds since 1970."""
    fields = item["metadata"].get("managedFields") or ()
    noted = [entry["time"] for entry in fields if entry.get("subresource") == "status" and entry.get("time")]
    return timestamps.seconds(max(noted) if noted else item["status"]["at"])


def answer(item: JsonDict) -> dict[str, Any]:
    """Return an answer as workers read it from topic ``approvals``."""
    spec, status = item["spec"], item["status"]
    until = answered_at(item) + spec["validSeconds"]
    return {"approved": status["state"] == "Approved", "by": status["by"], "until": until, "uses": spec["uses"]}


def end(item: JsonDict) -> float:
    """Return when the object can go: its answer has ended, or it has had none for too long."""
    return answer(item)["until"] if is_answered(item) else timestamps.seconds(item["metadata"]["creationTimestamp"])


def record(item: JsonDict, now: float) -> dict[str, Any]:
    """Return what the audit log keeps of an answer."""
    spec, given = item["spec"], answer(item)
    return {
        "time": now,
        "decision": item["metadata"]["name"],
        "hook": "approval",
        "outcome": "approved" if given["approved"] else "denied",
        "rule": spec["rule"],
        "reason": item["status"].get("reason", ""),
        "message": f"answered by {given['by']}",
        "tenant": spec.get("tenant", ""),
        "ticket": item["metadata"]["name"],
        "principal": {"id": spec["principal"], "actors": spec.get("actors") or []},
        "request": _logged(spec.get("request") or {}),
        "by": given["by"],
        "answered": answered_at(item),
        "until": given["until"],
        "uses": given["uses"],
    }


def _logged(request: Mapping[str, str]) -> dict[str, Any]:
    """Return what was answered. Arguments are parsed, so that the log can remove secrets and prompts by their names."""
    logged: dict[str, Any] = {name: text for name, text in request.items() if name not in PRIVATE}
    if resource := mcp_calls.resource(request.get("body", "").encode()):
        logged["resource"] = resource
    if "arguments" in request:
        try:
            logged["arguments"] = json.loads(request_details.as_json(request["arguments"]))
        except ValueError, RecursionError:
            logged["arguments"] = records.REMOVED
    return logged


@dataclass(slots=True, eq=False)
class Answers:
    """The answers that workers know. Each is on record before it counts.

    Attributes
    ----------
    published : dict
        By ticket; None until the first time.
    """

    publish: Publish
    journal: Journal
    published: dict[str, Any] | None = None

    @classmethod
    def resumed(cls, run_folder: Path, publish: Publish, journal: Journal) -> Answers:
        """Go on from what was published last: those answers are on record already."""
        return cls(publish, journal, state_files.read(run_folder, "approvals"))

    async def update(self, items: Mapping[str, JsonDict], now: float) -> None:
        """Publish the answers of the objects that there are.

        Raises
        ------
        OSError
            One can't be put on record; then nothing changes.
        """
        known, answers = self.published or {}, {}
        for name, item in items.items():
            if is_answered(item):
                answers[name] = answer(item)
                if known.get(name) != answers[name]:
                    await self.journal.append(record(item, now))
                    known = known | {name: answers[name]}
        if answers != self.published:
            self.publish("approvals", answers, now)
            self.published = answers


@dataclass(slots=True, eq=False)
class _Objects:
    """The Approvals of a namespace."""

    api: client.Client
    namespace: str
    tickets: Path
    answers: Answers
    items: dict[str, JsonDict] = field(default_factory=dict)
    is_listed: bool = False
    changed: asyncio.Event = field(default_factory=asyncio.Event)

    def path(self, name: str = "") -> str:
        return paths.of(names.API_VERSION, PLURAL, self.namespace, name)

    async def listen(self) -> None:
        """Follow the objects; goes on for ever."""
        while True:
            try:
                async for event in watch.follow(self.api, self.path()):
                    self._take(event)
            except errors.ApiError as error:  # the kind is not served
                log.warning("approvals can't be read; apply deploy/gateway/approvals.yaml", problem=str(error))
                await asyncio.sleep(PAUSE_S)

    def _take(self, event: watch.Event) -> None:
        match event:
            case watch.Listed(items=items):
                self.items = {item["metadata"]["name"]: item for item in items}
                self.is_listed = True
            case watch.Changed(item=item):
                self.items[item["metadata"]["name"]] = item
            case watch.Deleted(item=item):
                self.items.pop(item["metadata"]["name"], None)
            case watch.Interrupted(cause=cause):
                log.info("the watch of approvals was interrupted", problem=cause)
        self.changed.set()

    async def work(self) -> None:
        """Publish answers, make objects of tickets and remove old ones; goes on for ever."""
        while True:
            await wait_for_event(self.changed, TICK_S)
            self.changed.clear()
            if not self.is_listed:
                continue
            try:
                await self.answers.update(self.items, time.time())
                await self._take_tickets()
                await self._remove_old(time.time())
            except errors.FAILED as error:
                log.warning("approvals wait", problem=str(error) or type(error).__name__)
                await asyncio.sleep(PAUSE_S)

    async def _take_tickets(self) -> None:
        for path in sorted(self.tickets.glob("t-*.json")):
            try:
                wanted = from_ticket(orjson.loads(path.read_bytes()), self.namespace)
            except ValueError, KeyError, TypeError, AttributeError:
                log.warning("a ticket can't be read", file=path.name)
                path.unlink(missing_ok=True)
                continue
            await self._make(wanted)
            path.unlink(missing_ok=True)

    async def _make(self, wanted: JsonDict) -> None:
        """Make an object, unless one is there whose answer is awaited or holds."""
        name, spec = wanted["metadata"]["name"], wanted["spec"]
        present = self.items.get(name)
        if present is not None and is_answered(present) and end(present) <= time.time():
            await self._delete(present)
        elif present is not None:
            return
        waiting = (item for item in self.items.values() if not is_answered(item))
        if sum(item["spec"]["principal"] == spec["principal"] for item in waiting) >= MOST:
            log.warning("too many approvals wait for an answer", principal=spec["principal"], most=MOST)
            return
        try:
            self.items[name] = await self.api.create(self.path(), wanted)
        except errors.ApiError as error:
            if error.exists:  # another replica was first
                return
            if error.status != 422:
                raise
            log.warning("no approval can be asked for", ticket=name, problem=error.message)

    async def _remove_old(self, now: float) -> None:
        for item in [item for item in self.items.values() if end(item) + KEPT_S <= now]:
            await self._delete(item)

    async def _delete(self, item: JsonDict) -> None:
        metadata = item["metadata"]
        try:
            # An answer that has just come makes a new version, and stays.
            await self.api.delete(self.path(metadata["name"]), metadata["uid"], metadata["resourceVersion"])
        except errors.NotFound, errors.Conflict:
            return
        self.items.pop(metadata["name"], None)


async def follow(api: client.Client, namespace: str, run_folder: Path, publish: Publish, journal: Journal) -> None:
    """Ask people by Approvals in a namespace, and publish their answers as topic ``approvals``, until cancelled."""
    objects = _Objects(api, namespace, run_folder / tickets.FOLDER, Answers.resumed(run_folder, publish, journal))
    async with asyncio.TaskGroup() as group:
        group.create_task(objects.listen())
        group.create_task(objects.work())
