"""Tells Muster's suspension of a Job or JobSet from anybody else's, and builds the patches that begin and end it."""

from scheduler.common.apiserver.json_objects import JsonDict, JsonObject
from scheduler.core.model import names


def is_annotated(item: JsonObject) -> bool:
    """Return whether Muster has suspended a job, and has not finished that step."""
    return names.SUSPENDED_FOR in ((item.get("metadata") or {}).get("annotations") or {})


def is_suspended(item: JsonObject) -> bool:
    """Return whether a user or Kueue has suspended a job. Muster's own suspension is only the way in which it evicts."""
    return bool((item.get("spec") or {}).get("suspend")) and not is_annotated(item)


def has_taken_effect(item: JsonObject) -> bool:
    """Return whether the controller has acted on the suspension, or has no suspension to act on any more.

    A JobSet reports its condition before its Jobs have deleted their pods.
    """
    status = item.get("status") or {}
    has_stopped = any(
        (each["type"], each["status"]) == ("Suspended", "True") for each in status.get("conditions") or ()
    )
    is_active = any(each.get("active") for each in status.get("replicatedJobsStatus") or ())
    return (has_stopped and not is_active) or not item["spec"].get("suspend")


def suspension(reason: str, item: JsonObject) -> JsonDict | None:
    """Return the merge patch that suspends a job, or None if it is suspended already."""
    if item["spec"].get("suspend"):
        return None
    return {"metadata": {"annotations": {names.SUSPENDED_FOR: reason}}, "spec": {"suspend": True}}


def resumption(item: JsonObject) -> JsonDict | None:
    """Return the merge patch that ends Muster's suspension, or None if there is none. `item` needs its managedFields."""
    if not is_annotated(item):
        return None
    forgotten: JsonDict = {"metadata": {"annotations": {names.SUSPENDED_FOR: None}}}
    return forgotten if _is_taken_over(item) else forgotten | {"spec": {"suspend": False}}


def _is_taken_over(item: JsonObject) -> bool:
    """Return whether somebody else has written ``spec.suspend`` since. Muster writes it together with the annotation."""
    owned = (entry.get("fieldsV1") or {} for entry in item["metadata"].get("managedFields") or ())
    return any(
        "f:suspend" in fields.get("f:spec", ())
        and f"f:{names.SUSPENDED_FOR}" not in fields.get("f:metadata", {}).get("f:annotations", ())
        for fields in owned
    )
