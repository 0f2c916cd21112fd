"""Parses DeviceTaintRules, with which administrators taint devices independently of the driver."""

from dataclasses import dataclass

import structlog

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.inputs.objects import resource_slices

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Rule:
    """A parsed DeviceTaintRule. An empty `driver`, `pool` or `device` matches any.

    Attributes
    ----------
    device_class : str
        Restricts the rule to devices of this class. Like `selectors`, it exists only up to Kubernetes 1.34.
    selectors : tuple of str
        CEL expressions, all of which must match.
    """

    name: str
    taint: resource_slices.DeviceTaint | None
    driver: str = ""
    pool: str = ""
    device: str = ""
    device_class: str = ""
    selectors: tuple[str, ...] = ()

    def selects(self, driver: str, pool: str, device: str) -> bool:
        """Return whether the rule matches a device by name. Always false for a rule with a DeviceClass or CEL selectors."""
        if self.device_class or self.selectors:
            return False
        wanted = (self.driver, self.pool, self.device)
        return all(not want or want == own for want, own in zip(wanted, (driver, pool, device), strict=True))


def read(item: JsonObject) -> Rule:
    """Parse a DeviceTaintRule. `taint` is None if the rule selects nothing or its effect does not block pods.

    As in the API, a missing selector matches no device and an empty selector matches all, as `all: true` does.
    """
    spec, name = item["spec"], item["metadata"]["name"]
    taints = tuple(resource_slices.barring({"taints": [spec["taint"]]}))
    selector = spec.get("deviceSelector")
    if selector is None:
        return Rule(name, None)
    unknown = selector.keys() - {"driver", "pool", "device", "deviceClassName", "selectors", "all"}
    if unknown:  # ignoring these fields would taint too many devices
        log.warning("a taint rule selects by unknown fields, and is not followed", rule=name, fields=sorted(unknown))
        return Rule(name, None)
    fields = {field: selector.get(field) or "" for field in ("driver", "pool", "device")}
    texts = tuple((each.get("cel") or {}).get("expression", "") for each in selector.get("selectors") or ())
    device_class = selector.get("deviceClassName") or ""
    return Rule(name, taints[0] if taints else None, **fields, device_class=device_class, selectors=texts)
