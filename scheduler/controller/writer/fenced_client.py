"""The leader's API client.

It limits concurrency, retries transient errors, and refuses writes after the term has ended.

A stamp is an annotation with the term number of the leader that wrote it. A paused leader can't write half a plan when
it resumes, for these reasons:

1. Every write first calls `is_leader`, which checks this process's own clock. After a pause, only the writes that had
   passed this check are still sent, and there are at most `MAX_IN_FLIGHT` + `MAX_BINDINGS_IN_FLIGHT`.
2. Such a write targets a GangPlacement, a claim or a pod. A claim is allocated only after the API server has confirmed
   that its plan is in a GangPlacement, or that the claim is stamped (for a standalone pod), so the next leader finds
   it. Before deciding anything, that leader stamps every such unallocated claim and every gated pod of a plan
   (`recovery.recover_unfinished_plans`). This changes the resourceVersion, so the delayed write, which carries the old
   version, is refused. Status updates and deletions of GangPlacements carry a version too. The next leader finds these
   claims and pods in lists, or in an informer store that is proven to be as fresh as a list (`watch.missed`). It
   decides only on data that it has read in this way after stamping.
3. An eviction condition that is written late is ignored and cleared (`eviction_marks`). A pod is deleted only after all
   pods of its gang have the condition, so a late deletion is one that the new leader would make too (ADR 0008).
4. A leader that reads a stamp or a plan of a later term stops (`Fenced`). So even a leader with a wrong clock, which
   reads and writes after the pause, does not get past step 2.

Objects restored from another cluster's backup, or older than a recreated Lease, may have terms that no leader here has
had. A leader that reads a later term therefore checks the Lease. If the Lease still has its own term, no later leader
existed when the object was read, and it continues. Any subsequent leader changes the version as in step 2. The result
is never cached, because the same number may belong to a real leader next time.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from scheduler.common import object_json
from scheduler.common.apiserver import backoffs, client, errors
from scheduler.common.apiserver.wire import metadata_fields
from scheduler.core.model import names

TERM = names.TERM

MAX_IN_FLIGHT = 32
"""The maximum number of concurrent requests. Each needs a connection, and a TLS handshake costs both ends milliseconds."""

MAX_BINDINGS_IN_FLIGHT = 128
"""The separate limit for Bindings. With fewer, a gang's last pods queue behind the status updates of its first ones."""

MAX_CONFLICT_ATTEMPTS = 6
"""The maximum number of read-modify-write attempts after conflicts."""

RETRY_TIMEOUT_S = 20.0
RETRY_BACKOFF = backoffs.Backoff(0.1, 2.0, jitter=0.25)


class Fenced(Exception):
    """This process is no longer the leader, and must not write."""


class Refused(Exception):
    """A write can't proceed because an API object is not in the state that the plan requires."""


class Contended(Refused):
    """All `MAX_CONFLICT_ATTEMPTS` attempts to write an object hit a conflict. A later attempt may succeed."""


class DeletedOrRecreated(Refused):
    """An object is being deleted, or another one has its name."""


def describe_error(error: BaseException) -> str:
    """Return a user-facing message for a failed request, including timeouts, which have no message of their own."""
    if isinstance(error, errors.NotFound):
        named = error.details if isinstance(error.details, dict) else {}
        if named.get("kind") and named.get("name"):
            return f"{str(named['kind']).removesuffix('s')} {named['name']} was deleted"
    if isinstance(error, errors.UNANSWERED):
        return f"the API server did not answer{f': {error}' if str(error) else ''}"
    return str(error)


def is_permanent_refusal(error: BaseException) -> bool:
    """Return whether an error is a permanent refusal by the API server, so that retrying is pointless."""
    return isinstance(error, errors.ApiError) and not error.passing


def _is_immutable_spec_error(error: errors.ApiError) -> bool:
    """Return whether the API server rejected a metadata write because it saw a change of the immutable spec."""
    causes = error.details.get("causes") if isinstance(error.details, dict) else None
    return error.status == 422 and any(cause.get("field") == "spec" for cause in causes or ())


def always_leader() -> bool:
    """Return True: without an election this process always leads."""
    return True


type IsLatestTerm = Callable[[int], Awaitable[bool]]
"""A callback that returns whether the given term is still the latest, so that no later leader exists."""


async def never_confirm_latest_term(_: int) -> bool:
    """Return False: this leadership term is not known to be the latest, so a later leader may exist.

    This is the default check when there is no Lease to read.
    """
    return False


async def always_confirm_latest_term(_: int) -> bool:
    """Return True: this leadership term is the latest. This is the check when leader election is off."""
    return True


def _read_term_annotation(item: Mapping[str, Any]) -> int:
    """Return the leadership term with which an object is annotated, or 0 if it has no valid annotation."""
    stamp = (item["metadata"].get("annotations") or {}).get(TERM) or "0"
    return int(stamp) if stamp.isdecimal() else 0


@dataclass(slots=True, eq=False)
class FencedClient:
    """An API client for one leadership term. It retries transient errors, and refuses writes once the term has ended.

    Attributes
    ----------
    is_leader : callable
        Returns whether the term is still running. It is called before each write.
    retry_timeout_s : float
        How long a request is retried.
    on_fenced : callable
        Called for each write that is refused because the term has ended.
    is_latest_term : callable
        Checks the Lease when an object carries a later term.
    """

    api: client.Client
    term: int
    is_leader: Callable[[], bool] = always_leader
    retry_timeout_s: float = RETRY_TIMEOUT_S
    on_fenced: Callable[[], None] = lambda: None
    _request_slots: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(MAX_IN_FLIGHT))
    is_latest_term: IsLatestTerm = field(default=never_confirm_latest_term, kw_only=True)
    _binding_slots: asyncio.Semaphore = field(
        default_factory=lambda: asyncio.Semaphore(MAX_BINDINGS_IN_FLIGHT), init=False
    )

    async def get(self, path: str, **params: str) -> Any:
        return await self._request_with_retries(lambda: self.api.get(path, **params))

    async def get_for_update(self, path: str, uid: str) -> Any:
        """Read an object for an update.

        Raise `DeletedOrRecreated` if it is terminating or has another UID, or `Fenced` if a later leader has annotated it.
        """
        item = await self.get(path)
        await self.drop_restored_term_annotation(item)
        self.raise_unless_writable(path, item, uid)
        return item

    async def list_objects(self, path: str, **params: str) -> list[Any]:
        items, _ = await self._request_with_retries(lambda: self.api.list(path, **params))
        return list(items)

    async def list_and_convert(self, path: str, convert: Callable[[dict[str, Any]], Any]) -> list[Any]:
        """List the objects at `path`, and return the results of calling `convert` on them."""
        items, _ = await self._request_with_retries(lambda: self.api.projected(path, convert))
        return list(items)

    async def create(self, path: str, item: Mapping[str, Any]) -> Any:
        return await self._write_if_leader(lambda: self.api.create(path, item))

    async def bind_pod(self, pod_path: str, binding: Mapping[str, Any]) -> None:
        await self._write_if_leader(lambda: self.api.create(f"{pod_path}/binding", binding), self._binding_slots)

    async def dry_run_binding(self, pod_path: str, binding: Mapping[str, Any]) -> None:
        await self._request_with_retries(lambda: self.api.create(f"{pod_path}/binding", binding, dryRun="All"))

    async def dry_run_patch(self, path: str, change: Any) -> None:
        await self._request_with_retries(lambda: self.api.patch(path, change, client.MERGE, dryRun="All"))

    async def replace(self, path: str, item: Mapping[str, Any]) -> Any:
        """Replace an object at its resourceVersion. A retry after a lost response fails with a conflict."""
        return await self._write_if_leader(lambda: self.api.replace(path, item))

    async def patch(self, path: str, change: Any, content: str = client.MERGE) -> Any:
        return await self._write_if_leader(lambda: self.api.patch(path, change, content))

    async def read_and_patch(
        self, path: str, uid: str, build_patch: Callable[[dict[str, Any]], dict[str, Any] | None]
    ) -> bool:
        """Read an object, apply the merge patch that `build_patch` returns for it, and return whether a patch was written.

        Nothing is written if the object was deleted or recreated. Raise `Contended` if every attempt hits a conflict.
        """
        for _ in range(MAX_CONFLICT_ATTEMPTS):
            item = await errors.ignore_not_found(self.get(path))
            if item is None or item["metadata"]["uid"] != uid or (patch := build_patch(item)) is None:
                return False
            metadata = patch.get("metadata", {}) | {"resourceVersion": item["metadata"]["resourceVersion"]}
            with contextlib.suppress(errors.Conflict, errors.NotFound):
                await self.patch(path, patch | {"metadata": metadata})
                return True
        raise Contended(f"{path} was modified concurrently on every attempt")

    async def patch_claim(self, path: str, change: Mapping[str, Any], content_type: str = client.MERGE) -> Any:
        """Set annotations and add finalizers on a ResourceClaim, using protobuf if its opaque config makes JSON writes fail."""
        try:
            return await self.patch(path, change, content_type)
        except errors.ApiError as error:
            if not _is_immutable_spec_error(error):
                raise
            refusal, wanted = error, change["metadata"]
        for _ in range(MAX_CONFLICT_ATTEMPTS):
            metadata = (await self.get(path))["metadata"]
            if metadata["uid"] != wanted["uid"]:
                raise refusal
            notes = (metadata.get("annotations") or {}) | wanted.get("annotations", {})
            finalizers = list(dict.fromkeys((*metadata.get("finalizers", ()), *wanted.get("finalizers", ()))))
            try:
                return await self._update_metadata_as_protobuf(
                    path, metadata | wanted | {"annotations": notes, "finalizers": finalizers}
                )
            except errors.Conflict:
                if "resourceVersion" in wanted:  # a patch that names no version has no conflict
                    raise
        raise Contended(f"{path.rpartition('namespaces/')[2]} was modified concurrently on every attempt")

    async def replace_claim(self, path: str, item: Mapping[str, Any]) -> Any:
        """Replace a ResourceClaim's annotations and finalizers, using protobuf if its opaque config makes JSON writes fail."""
        try:
            return await self.replace(path, item)
        except errors.ApiError as error:
            if not _is_immutable_spec_error(error):
                raise
        return await self._update_metadata_as_protobuf(path, item["metadata"])

    async def _update_metadata_as_protobuf(self, path: str, metadata: Mapping[str, Any]) -> Any:
        """Update an object's annotations and finalizers in protobuf, conditional on the resourceVersion in `metadata`."""
        body = await self._request_with_retries(lambda: self.api.request("GET", path, content=metadata_fields.CONTENT))
        try:
            fields = metadata["resourceVersion"], metadata.get("annotations") or {}, metadata.get("finalizers") or ()
            body = metadata_fields.changed(body, *fields)
        except ValueError as problem:
            raise Refused(f"{path.rpartition('namespaces/')[2]} cannot be written as JSON, and {problem}") from problem
        answer = await self._write_if_leader(lambda: self.api.request("PUT", path, body, metadata_fields.CONTENT))
        return object_json.loads(answer)

    async def server_side_apply(self, path: str, item: Mapping[str, Any], manager: str) -> Any:
        return await self._write_if_leader(lambda: self.api.apply(path, item, manager))

    async def delete(
        self, path: str, uid: str | None = None, version: str | None = None, grace_s: int | None = None
    ) -> None:
        await self._write_if_leader(lambda: self.api.delete(path, uid=uid, version=version, grace_s=grace_s))

    async def run_concurrently(self, jobs: Iterable[Awaitable[None]]) -> None:
        """Run all jobs concurrently, wait for all of them, and then raise the first error.

        Errors that leave the outcome of a write uncertain take precedence over definite refusals.
        """
        results = await asyncio.gather(*jobs, return_exceptions=True)
        errors_of = [result for result in results if isinstance(result, BaseException)]
        if errors_of:
            raise min(errors_of, key=is_permanent_refusal)

    async def is_term_from_restored_backup(self, term: int) -> bool:
        """Return whether a leadership term number is above this leader's although the Lease shows no later leader.

        That happens after a restore.
        """
        if term <= self.term:
            return False
        try:
            return bool(await self._request_with_retries(lambda: self.is_latest_term(self.term)))
        except errors.FAILED:
            return False

    async def drop_restored_term_annotation(self, item: Mapping[str, Any]) -> None:
        """Remove a later leadership term's annotation from the in-memory object if no real leader wrote it.

        It would otherwise stop this leader's writes.
        """
        if await self.is_term_from_restored_backup(_read_term_annotation(item)):
            del item["metadata"]["annotations"][TERM]

    def raise_if_written_by_later_leader(self, item: Mapping[str, Any]) -> None:
        """Raise `Fenced`, to stop a former leader's write, if the object is annotated with a later leadership term."""
        self.raise_if_later_term(_read_term_annotation(item))

    def raise_if_later_term(self, term: int) -> None:
        """Raise `Fenced`, to stop a former leader's write, if `term` is later than this process's leadership term."""
        if term > self.term:
            self.on_fenced()
            raise Fenced(f"the leader of term {term} has taken over from that of term {self.term}")

    def raise_unless_writable(self, path: str, item: Mapping[str, Any], uid: str) -> None:
        """Raise `Fenced` if a later leader annotated the object, `DeletedOrRecreated` if it terminates or has a new UID."""
        self.raise_if_written_by_later_leader(item)
        if item["metadata"]["uid"] != uid or "deletionTimestamp" in item["metadata"]:
            raise DeletedOrRecreated(f"{path.rpartition('namespaces/')[2]} has been recreated, or is being deleted")

    async def _write_if_leader(
        self, send_request: Callable[[], Awaitable[Any]], concurrency_limit: asyncio.Semaphore | None = None
    ) -> Any:
        """Send a write with retries, but raise `Fenced` instead of any attempt after this process's term has ended."""

        async def once() -> Any:
            if not self.is_leader():
                self.on_fenced()
                raise Fenced(f"the term {self.term} of this process has ended")
            return await send_request()

        return await self._request_with_retries(once, concurrency_limit)

    async def _request_with_retries(
        self, send_request: Callable[[], Awaitable[Any]], concurrency_limit: asyncio.Semaphore | None = None
    ) -> Any:
        """Send a request, retrying transient errors with back-off for up to `retry_timeout_s`."""
        loop = asyncio.get_running_loop()
        end, failures = loop.time() + self.retry_timeout_s, 0
        while True:
            failures += 1
            pause_s = RETRY_BACKOFF.pause_s(failures)
            try:
                async with concurrency_limit or self._request_slots:
                    return await send_request()
            except errors.ApiError as error:
                pause_s = max(error.retry_after_s or 0.0, pause_s)
                if not error.passing or error.budget or loop.time() + pause_s > end:
                    raise
            except errors.UNANSWERED:
                if loop.time() + pause_s > end:
                    raise
            await asyncio.sleep(pause_s)
