"""Explain that Muster leaves pods in place because their job would not survive their deletion."""

from collections.abc import Iterator

from scheduler.controller.messages import waits, wording
from scheduler.core.gang.strategies import repairs
from scheduler.core.model import gangs
from scheduler.core.model.causes import Cause
from scheduler.inputs.node_rules import inter_pod_affinity

wording.define(
    NotMoved="the whole gang would fit elsewhere, but Muster does not move it",
    NotDeleted="Muster does not delete these pods",
)
wording.define(
    ", because ",
    TooFewRetries="{kind} {name} has too few retries left: {advice}",
    OneAttempt="{kind} {name} could fail: if it has retries, delete the pods yourself",
    NoController="no controller would recreate pod {pod}: recreate all its pods yourself",
)


@waits.when()
def not_moved(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield causes if a gang below its minimum would fit after a restart that its job has no retries for."""
    if wait.retry_limit is None:
        return
    if repairs.fits_after_evicting_gangs(wait.machine, inter_pod_affinity.without_affinity(gang), (), (gang.name,)):
        yield from (Cause("NotMoved"), wait.retry_limit)


def not_deleted(limit: Cause | None) -> str:
    """Return a message suffix on why pods that can't start are not replaced, or "" if no limit prevents that."""
    return wording.suffix((Cause("NotDeleted"), limit)) if limit else ""
