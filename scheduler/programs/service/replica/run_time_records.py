"""Persists the learned run times and the tenants' past borrowing in a ConfigMap that is part of the installation.

The data is optional. If the ConfigMap is missing or malformed, the leader learns from scratch. Past use does not decay
while there is no leader.
"""

import asyncio
from typing import Any

import msgspec
import structlog

from scheduler.common.apiserver import errors, paths
from scheduler.controller.writer import fenced_client
from scheduler.core.gang.parts import run_times
from scheduler.core.gang.tenants import fair_shares
from scheduler.programs.service.loop import control_loop

NAME = "muster-run-times"
KEY = "runs.json"
PAST_USE_KEY = "past-use.json"

REST_S = 60.0
"""The interval between writes of the ConfigMap."""

Runs = tuple[run_times.KnownRuns, ...]
PastUse = tuple[fair_shares.PastUse, ...]
UNANSWERED = (*errors.FAILED, fenced_client.Fenced)

log = structlog.get_logger()


async def restore(api: fenced_client.FencedClient, namespace: str) -> tuple[Runs, PastUse]:
    """Read the previous leader's run times and tenants' past use from the ConfigMap. Unreadable entries come back empty."""
    try:
        data = (await api.get(path(namespace))).get("data") or {}
    except UNANSWERED as error:
        log.warning(
            "run times and past use are learned from scratch", configmap=f"{namespace}/{NAME}", problem=str(error)
        )
        return (), ()

    def decoded(key: str, kind: Any) -> Any:
        try:
            return msgspec.json.decode(data.get(key) or "[]", type=kind)
        except msgspec.MsgspecError as error:
            log.warning(
                "an entry is learned from scratch", configmap=f"{namespace}/{NAME}", key=key, problem=str(error)
            )
            return ()

    return decoded(KEY, Runs), decoded(PAST_USE_KEY, PastUse)


async def read_entry[Entry](
    api: fenced_client.FencedClient, namespace: str, key: str, kind: type[Entry]
) -> Entry | None:
    """Read another entry of the ConfigMap, or return None if it is absent or unreadable."""
    try:
        text = ((await api.get(path(namespace))).get("data") or {}).get(key)
        return msgspec.json.decode(text, type=kind) if text else None
    except UNANSWERED:
        return None  # `restore` reports this.
    except msgspec.MsgspecError as error:
        log.warning("an entry is learned from scratch", configmap=f"{namespace}/{NAME}", key=key, problem=str(error))
        return None


async def keep(api: fenced_client.FencedClient, namespace: str, loop: control_loop.ControlLoop) -> None:
    """Periodically save changed run times and tenants' past use to the ConfigMap, until cancelled."""
    machine = loop.machine
    written = machine.run_time_history.learned, loop.past_use
    while True:
        await asyncio.sleep(REST_S)
        learned, past_use = (
            machine.run_time_history.learned,
            machine.ledger.shares.export_average_borrowing(machine.ledger.use, loop.clock()),
        )
        data = {}
        if learned != written[0]:
            data[KEY] = msgspec.json.encode(machine.run_time_history.export_history()).decode()
        if past_use != written[1]:
            data[PAST_USE_KEY] = msgspec.json.encode(past_use).decode()
        if not data:
            continue
        try:
            await api.patch(path(namespace), {"data": data})
            written = learned, past_use
        except UNANSWERED as error:
            log.warning("run times and past use not written", configmap=f"{namespace}/{NAME}", problem=str(error))


def path(namespace: str) -> str:
    return paths.of("v1", "configmaps", namespace, NAME)
