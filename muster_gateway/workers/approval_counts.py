"""Uses of approvals, counted at their objects: replicas share them, and a new pod knows what was done before."""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path

import structlog

from muster_gateway.policies import approval_uses
from muster_gateway.policies.approval_uses import Use
from muster_gateway.policies.approvals import Answer
from muster_gateway.workers import approval_objects
from scheduler.common.apiserver import client, errors, paths
from scheduler.core.model import names

USES = "muster.dev/uses"
"""How many times the approved action has been performed.

Kind: annotation
Object: Approval
Set by: Muster
Values: a number
"""

PAUSED = "muster.dev/paused-calls"
"""The number of approved MCP calls that are paused because their server has requested input. Each of them may send a
follow-up request.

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
"""After this, the use may or may not be taken. Only a retry of the same request can still have it."""

REPORT_S = 6.0
"""How long a round waits for another replica to store its pause. Only gateways that send a request ID wait so long."""

type _Work = Callable[[client.Client], Awaitable[Use]]

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class ApprovalCounts:
    """Counts a use in the Approval object. Approved requests are rare, so each opens its own connection.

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
        self._start(ticket, lambda api: count(api, self.namespace, ticket, answer, request_id), taken)

    def pause(self, ticket: str, answer: Answer) -> None:
        """Note a pause, for whichever replica gets the next round."""
        self._start(
            ticket, lambda api: count(api, self.namespace, ticket, answer, change=(PAUSED, 1)), lambda use: None
        )

    def resume(self, ticket: str, answer: Answer, taken: Callable[[Use], None], request_id: str = "") -> None:
        """Take one pause, as soon as there is one."""
        began, wait = time.monotonic(), REPORT_S if request_id else approval_uses.WAIT_S

        async def poll(api: client.Client) -> Use:
            while await count(api, self.namespace, ticket, answer, request_id, (PAUSED, -1)) != "taken":
                if (waited := time.monotonic() - began) >= wait:
                    return "not paused"
                await asyncio.sleep(max(approval_uses.POLL_S, waited / 4))
            return "taken"

        self._start(ticket, poll, taken)

    def _start(self, ticket: str, work: _Work, taken: Callable[[Use], None]) -> None:
        task = asyncio.create_task(self._take(ticket, work, taken), name=f"use of {ticket}")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _take(self, ticket: str, work: _Work, taken: Callable[[Use], None]) -> None:
        use: Use = "unknown"
        try:
            async with (
                asyncio.timeout(ANSWER_S),
                await client.Client.connect(Path(self.kubeconfig) if self.kubeconfig else None) as api,
            ):
                use = await work(api)
        except (*errors.FAILED, ValueError) as error:
            log.warning("a use can't be counted", ticket=ticket, problem=str(error) or type(error).__name__)
        finally:
            taken(use)


async def count(
    api: client.Client,
    namespace: str,
    ticket: str,
    answer: Answer,
    request_id: str = "",
    change: tuple[str, int] = (USES, 1),
) -> Use:
    """Change a count of an Approval, unless that exceeds its uses or is negative, or the answer is another by now.

    Raises
    ------
    ApiError
    """
    path = paths.of(names.API_VERSION, approval_objects.PLURAL, namespace, ticket)
    key, amount = change
    while True:
        try:
            item = await api.get(path)
        except errors.NotFound:
            return "used up"
        known = approval_objects.is_answered(item) and Answer(**approval_objects.answer(item)) == answer
        annotations = item["metadata"].get("annotations") or {}
        number, users = int(annotations.get(key, "0")) + amount, annotations.get(USED_BY, "").split()
        if known and request_id in users:
            return "taken"
        if not known or not 0 <= number <= answer.uses:
            return "used up"
        noted = {USED_BY: " ".join([*users, request_id][-LATEST:])} if request_id else {}
        changed = {"resourceVersion": item["metadata"]["resourceVersion"], "annotations": {key: str(number)} | noted}
        with contextlib.suppress(errors.Conflict):  # another request was quicker
            await api.patch(path, {"metadata": changed})
            return "taken"
