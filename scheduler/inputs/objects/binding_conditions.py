"""Reads the DRA binding conditions that a claim's devices must meet before kube-scheduler binds its pods (KEP-5007)."""

from collections.abc import Mapping
from dataclasses import dataclass

from scheduler.common.apiserver.json_objects import JsonObject


@dataclass(frozen=True, slots=True)
class Attachment:
    """An allocated device whose binding conditions are not met.

    Attributes
    ----------
    missing : tuple of str
        The conditions that the driver has not set yet.
    failure : str
        The driver's failure message, or "" if it has not failed.
    """

    device: str
    missing: tuple[str, ...]
    failure: str = ""


def pending(status: JsonObject) -> tuple[Attachment, ...]:
    """Return the devices in a claim's status whose binding conditions are still unmet or have failed."""
    results = ((status.get("allocation") or {}).get("devices") or {}).get("results") or ()
    waited = [result for result in results if result.get("bindingConditions")]
    if not waited:
        return ()
    conditions = {_device(device): device.get("conditions") or () for device in status.get("devices") or ()}
    attachments = (_attachment(result, conditions.get(_device(result), ())) for result in waited)
    return tuple(each for each in attachments if each.missing or each.failure)


def _attachment(result: JsonObject, conditions: tuple[JsonObject, ...]) -> Attachment:
    true: Mapping[str, JsonObject] = {item["type"]: item for item in conditions if item.get("status") == "True"}
    failed = next((true[name] for name in result.get("bindingFailureConditions") or () if name in true), None)
    missing = tuple(name for name in result["bindingConditions"] if name not in true)
    return Attachment(result["device"], missing, _in_words(failed) if failed else "")


def _in_words(condition: JsonObject) -> str:
    return ": ".join(filter(None, (condition["type"], condition.get("message") or condition.get("reason"))))


def _device(item: JsonObject) -> tuple[str, str, str]:
    return item["driver"], item["pool"], item["device"]
