"""Answers to tickets as files, for trials without an API server.

``tickets/TICKET.json`` is what a worker asks, ``answers/TICKET.json`` is what ``muster-gateway approve`` has answered.
"""

import asyncio
import time
from pathlib import Path
from typing import Any

import orjson
import structlog

from muster_gateway.admission import approval_answers
from muster_gateway.authorisation.deciders import Journal
from muster_gateway.workers import approval_objects, state_files, tickets
from scheduler.common import bad_input
from scheduler.common.apiserver import timestamps
from scheduler.common.apiserver.json_objects import JsonDict

FOLDER = "answers"

log = structlog.get_logger()


class AnswerError(bad_input.BadInput):
    """An answer that can't be given."""


def read(run_folder: Path) -> dict[str, JsonDict]:
    """Return the tickets in the form of Approvals; files that can't be read are left out."""
    items = {}
    for path in (run_folder / tickets.FOLDER).glob("t-*.json"):
        try:
            item = approval_objects.from_ticket(orjson.loads(path.read_bytes()), "")
            item["metadata"]["creationTimestamp"] = item["spec"]["asked"]
            answer = run_folder / FOLDER / path.name
            if answer.exists():
                item["status"] = orjson.loads(answer.read_bytes())
            items[path.stem] = item
        except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
            log.warning("a ticket can't be read", file=path.name, problem=str(error))
    return items


def write_answer(run_folder: Path, ticket: str, status: dict[str, Any], now: float) -> JsonDict:
    """Answer a ticket, and return it.

    Raises
    ------
    AnswerError
        There is no such ticket, it is answered, or it is asked by the one who answers.
    """
    item = read(run_folder).get(ticket)
    if item is None:
        raise AnswerError("no such ticket", file=str(run_folder), value=ticket, remedy="see the folder tickets there")
    spec = item["spec"]
    if approval_objects.is_answered(item) and approval_objects.end(item) > now:
        raise AnswerError(f"{item['status']['by']} has answered it: {item['status']['state']}", value=ticket)
    if any(approval_answers.is_same(identity, status["by"]) for identity in (spec["principal"], *spec["actors"])):
        raise AnswerError(f"{status['by']} asked for it, somebody else has to answer", value=ticket)
    folder = run_folder / FOLDER
    folder.mkdir(mode=0o700, exist_ok=True)
    item["status"] = status | {"at": timestamps.timestamp(now)}
    state_files.replace(folder / f"{ticket}.json", item["status"])
    return item


async def follow(run_folder: Path, publish: approval_objects.Publish, journal: Journal) -> None:
    """Publish the answers as topic ``approvals``, until cancelled."""
    answers = approval_objects.Answers.resumed(run_folder, publish, journal)
    while True:
        now, items = time.time(), read(run_folder)
        try:
            await answers.update(items, now)
        except OSError as error:
            log.warning("approvals wait", problem=str(error))
        for name, item in items.items():
            if approval_objects.end(item) + approval_objects.KEPT_S <= now:
                for folder in (tickets.FOLDER, FOLDER):
                    (run_folder / folder / f"{name}.json").unlink(missing_ok=True)
        await asyncio.sleep(approval_objects.TICK_S)
