"""Reloads the public keys and image signatures that the policy refers to, and publishes them to the workers."""

import asyncio
import contextlib
import math
import time
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

import aiohttp
import prometheus_client
import structlog

from muster_gateway.principals import key_sets, outside_texts, workload_bundles
from muster_gateway.principals.outside_texts import Outside
from muster_gateway.principals.trust_documents import KeySource, Trust
from scheduler.common.apiserver import client
from scheduler.common.apiserver.backoffs import Backoff

log = structlog.get_logger()

LEAST_HOLD_S = 60.0
POLL_S = 0.1
PAUSES = Backoff(0.5, 30.0, jitter=0.3)

FAILING = prometheus_client.Gauge(
    "muster_gateway_trust_source_failing",
    "1 while the keys of an issuer or trust domain, or a list of image signatures, cannot be refreshed.",
    ["source"],
    registry=None,
)

type Kind = Literal["trustDomains", "issuers", "imageSignatures"]
type Owner = tuple[Kind, str]
type Publish = Callable[[Mapping[str, Any]], None]

type Answer = tuple[Mapping[str, Any], float]
"""A source's response in its published form, and the seconds until the source is queried again."""


@dataclass(slots=True, eq=False)
class _Known:
    """What the source of each owner said last, and until when it counts."""

    hold_s: float
    sets: dict[Owner, dict[str, Any]]
    awaited: set[Owner]
    is_requested: Callable[[str], bool]
    changed: asyncio.Event = field(default_factory=asyncio.Event)
    requested_at: dict[Owner, float] = field(default_factory=dict)

    async def pause(self, owner: Owner, seconds: float) -> None:
        """Wait until a source is due, or until a worker misses one of its keys."""
        clock = asyncio.get_running_loop().time
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await asyncio.sleep(self.requested_at.get(owner, -math.inf) + outside_texts.REQUESTED_S - clock())
                while True:
                    if self.is_requested(owner[1]):
                        self.requested_at[owner] = clock()
                        return
                    await asyncio.sleep(POLL_S)

    def learn(self, owner: Owner, place: str, answer: Answer) -> None:
        content, lasting_s = answer
        former = self.sets.get(owner, {})
        self.sets[owner] = {**content, "from": place, "until": time.time() + lasting_s + self.hold_s}
        if any(former.get(name) != part for name, part in content.items()):
            self.changed.set()
            if not content.get("keys", True):
                log.warning("a source of the policy has no keys; nobody is recognised by it", of=owner[1])
        self.heard(owner)

    def heard(self, owner: Owner) -> None:
        """Note that a source has answered or failed; the first state waits for all of them."""
        if owner in self.awaited:
            self.awaited.remove(owner)
            self.changed.set()

    async def wait(self, holds: Callable[[], bool], longest_s: float) -> None:
        """Return once something holds, at the latest after `longest_s`."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(longest_s):
                while not holds():
                    self.changed.clear()
                    await self.changed.wait()

    def state(self) -> dict[str, dict[str, Any]]:
        state: dict[str, dict[str, Any]] = {"trustDomains": {}, "issuers": {}, "imageSignatures": {}}
        for (kind, name), keys in self.sets.items():
            state[kind][name] = keys
        return state


async def follow(
    trust: Trust,
    api: client.Client | None,
    publish: Publish,
    hold_s: float = 86_400.0,
    last: Mapping[str, Any] | None = None,
    is_requested: Callable[[str], bool] = lambda owner: False,
) -> None:
    """Follow the sources of a policy until cancelled, and publish all keys whenever some have changed.

    Parameters
    ----------
    hold_s : float
        How long the last keys of a source count while it is away; at least a minute.
    last : mapping, optional
        What was published last: sources that are away when the keeper starts go on with it.
    is_requested : callable
        Whether a key of an issuer or trust domain was missed since the last call.

    Notes
    -----
    The state is published again after a quarter of `hold_s` even if nothing has changed, since it says until when the keys count.
    """
    FAILING.clear()
    sources: dict[Owner, KeySource] = {("trustDomains", domain.name): domain.bundle for domain in trust.trust_domains}
    sources |= {("issuers", issuer.issuer): issuer.keys for issuer in trust.issuers}
    sources |= {("imageSignatures", source.place): source for source in trust.image_signatures}
    hold_s = max(hold_s, LEAST_HOLD_S)
    known = _Known(hold_s, _still_right(last or {}, sources), set(sources), is_requested)
    async with aiohttp.ClientSession(trust_env=True) as session, asyncio.TaskGroup() as group:
        for owner, source in sources.items():
            group.create_task(_follow(owner, source, Outside(api, session), known))
        await known.wait(lambda: not known.awaited, outside_texts.ANSWER_S)
        while True:
            known.changed.clear()
            publish(known.state())
            await known.wait(known.changed.is_set, hold_s / 4)


def _still_right(last: Mapping[str, Any], sources: Mapping[Owner, KeySource]) -> dict[Owner, dict[str, Any]]:
    """Return what was published last of owners whose source is still the same."""
    published = {owner: last.get(owner[0], {}).get(owner[1], {}) for owner in sources}
    return {owner: entry for owner, entry in published.items() if entry.get("from") == sources[owner].place}


async def _follow(owner: Owner, source: KeySource, outside: Outside, known: _Known) -> None:
    """Follow one source; each run of failures is logged once."""
    failures = 0
    while True:
        try:
            async for answer in _answers(owner, source, outside, known):
                if failures:
                    log.info("a source of the policy can be read again", of=owner[1])
                failures = 0
                FAILING.labels(owner[1]).set(0)
                known.learn(owner, source.place, answer)
        except Exception as error:  # what one source says, however odd, must not end the others
            failures += 1
            FAILING.labels(owner[1]).set(1)
            if failures == 1:
                log.warning(
                    "a source of the policy can't be read; its last answer counts for a while",
                    of=owner[1],
                    cause=_cause(error),
                )
            known.heard(owner)
        await known.pause(owner, PAUSES.pause_s(failures))


def _cause(error: Exception) -> str:
    return f"{type(error).__name__}: {error}"


async def _answers(owner: Owner, source: KeySource, outside: Outside, known: _Known) -> AsyncIterator[Answer]:
    """Yield what a source says, each time that it is read."""
    kind, name = owner
    if source.workload_api:
        async for keys in workload_bundles.follow(source.workload_api, name):
            yield {"keys": keys}, workload_bundles.QUIET_S
    while True:
        text, lasting_s = await outside_texts.read(source, outside)
        yield {"text": text.decode()} if kind == "imageSignatures" else {"keys": key_sets.read(text)}, lasting_s
        await known.pause(owner, lasting_s)
