"""Uses of approvals, counted at their objects: replicas share them, and a new pod knows what was done before."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import structlog

from muster_gateway.policies.approval_uses import Use
from muster_gateway.policies.approvals import Answer
from muster_gateway.workers import approval_objects
from scheduler.common.apiserver import client, errors, paths
from scheduler.model import names

USES = "muster.dev/uses"
"""How many times the approved action has been performed.

Kind: annotation
Object: Approval
Set by: Muster
Values: a number
"""

USED_BY = "muster.dev/used-by"
"""The latest requests that used the approval, so that a gateway's retry does not use it again.

Kind: annotation
Object: Approval
Set by: Muster
Values: request IDs, separated by spaces
"""

LATEST = 100

ANSWER_S = 10.0
"""Gateways give up sooner. The use is then taken, since nobody knows what became of the request."""

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class ApprovalCounts:
    """Takes uses; approved actions are few, so each has a connection of its own.

    Attributes
    ----------
    kubeconfig : str
        The pod's service account where empty.
    """

    kubeconfig: str
    namespace: str
    _tasks: set[asyncio.Task[None]] = field(default_factory=set)

    def take(self, ticket: str, answer: Answer, taken: Callable[[Use], None], request_id: str = "") -> None:
        """Take one use of an approval, and call `taken` once the API server has noted it."""
        task = asyncio.create_task(self._take(ticket, answer, taken, request_id), name=f"use of {ticket}")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _take(self, ticket: str, answer: Answer, taken: Callable[[Use], None], request_id: str = "") -> None:
        use: Use = "unknown"
        try:
            async with (
                asyncio.timeout(ANSWER_S),
                await client.Client.connect(Path(self.kubeconfig) if self.kubeconfig else None) as api,
            ):
                use = await count(api, self.namespace, ticket, answer, request_id)
        except (*errors.FAILED, ValueError) as error:
            log.warning("a use can't be counted", ticket=ticket, problem=str(error) or type(error).__name__)
        finally:
            taken(use)


async def count(api: client.Client, namespace: str, ticket: str, answer: Answer, request_id: str = "") -> Use:
    """Add a use to an Approval, unless all are taken or it has another answer by now.

    Raises
    ------
    ApiError
    """
    path = paths.of(names.API_VERSION, approval_objects.PLURAL, namespace, ticket)
    while True:
        try:
            item = await api.get(path)
        except errors.NotFound:
            return "used up"
        known = approval_objects.is_answered(item) and Answer(**approval_objects.answer(item)) == answer
        annotations = item["metadata"].get("annotations") or {}
        done, users = int(annotations.get(USES, "0")), annotations.get(USED_BY, "").split()
        if known and request_id in users:
            return "taken"
        if not known or done >= answer.uses:
            return "used up"
        noted = {USED_BY: " ".join([*users, request_id][-LATEST:])} if request_id else {}
        changed = {"resourceVersion": item["metadata"]["resourceVersion"], "annotations": {USES: str(done + 1)} | noted}
        with contextlib.suppress(errors.Conflict):  # another request was quicker
            await api.patch(path, {"metadata": changed})
            return "taken"
