"""Builds the patches that make a Job without retries wait for its evicted pods before it replaces them.

Such a Job never has two pods for the same work, because it fails with the first, and its clients rely on that. Muster's
evictions are not counted, so the Job would create a replacement as soon as the old pod begins to terminate.
"""

from scheduler.common.apiserver.json_objects import JsonDict, JsonObject
from scheduler.core.model import names

POLICY = "podReplacementPolicy"
AFTER_END, AT_ONCE = "Failed", "TerminatingOrFailed"


def delayed_since(item: JsonObject) -> str:
    """Return when Muster last delayed a Job's replacements, or "" if the Job has its own policy."""
    return str(((item.get("metadata") or {}).get("annotations") or {}).get(names.REPLACEMENT_DELAYED, ""))


def needs_delay(item: JsonObject) -> bool:
    """Return whether a Job rules out an overlap of old and new pods, but its own policy would not prevent one."""
    spec = item["spec"]
    waits = "podFailurePolicy" in spec or (spec.get(POLICY) == AFTER_END and not delayed_since(item))
    return not waits and 0 in (spec.get("backoffLimit"), spec.get("backoffLimitPerIndex"))


def delay(timestamp: str, item: JsonObject) -> JsonDict | None:
    """Return the merge patch that delays a Job's replacements, or None if the Job needs none."""
    if not needs_delay(item):
        return None
    return {"metadata": {"annotations": {names.REPLACEMENT_DELAYED: timestamp}}, "spec": {POLICY: AFTER_END}}


def restoration(item: JsonObject) -> JsonDict | None:
    """Return the merge patch that gives a Job its own policy back, or None if it has that already.

    With `AFTER_END`, a drained pod that exits with 0 would count as a success.
    """
    if not delayed_since(item):
        return None
    forgotten: JsonDict = {"metadata": {"annotations": {names.REPLACEMENT_DELAYED: None}}}
    return forgotten if "podFailurePolicy" in item["spec"] else forgotten | {"spec": {POLICY: AT_ONCE}}
