"""DeviceTaintRules: taints that an administrator puts on devices from outside."""

from dataclasses import dataclass

import structlog

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.objects import resource_slices

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Rule:
    """A taint and the devices that it is for; "" selects any driver, pool or device.

    Attributes
    ----------
    device_class : str
        Only devices that its selectors hold for; until Kubernetes 1.34, as `selectors`.
    selectors : tuple of str
        CEL expressions; all must hold.
    """

    name: str
    taint: resource_slices.DeviceTaint | None
    driver: str = ""
    pool: str = ""
    device: str = ""
    device_class: str = ""
    selectors: tuple[str, ...] = ()

    def selects(self, driver: str, pool: str, device: str) -> bool:
        """Return whether the names of a device suffice to say that the rule is for it; class and selectors ask for more."""
        if self.device_class or self.selectors:
            return False
        wanted = (self.driver, self.pool, self.device)
        return all(not want or want == own for want, own in zip(wanted, (driver, pool, device), strict=True))


def read(item: JsonObject) -> Rule:
    """Project a DeviceTaintRule; `taint` is None for effects that keep no pod off.

    Notes
    -----
    A selector that is missing selects nothing, one without fields everything, as in the API.
    """
    spec, name = item["spec"], item["metadata"]["name"]
    taints = tuple(resource_slices.barring({"taints": [spec["taint"]]}))
    selector = spec.get("deviceSelector")
    if selector is None:
        return Rule(name, None)
    unknown = selector.keys() - {"driver", "pool", "device", "deviceClassName", "selectors"}
    if unknown:  # it is for fewer devices than the known fields select
        log.warning("a taint rule selects by unknown fields, and is not followed", rule=name, fields=sorted(unknown))
        return Rule(name, None)
    fields = {field: selector.get(field) or "" for field in ("driver", "pool", "device")}
    texts = tuple((each.get("cel") or {}).get("expression", "") for each in selector.get("selectors") or ())
    device_class = selector.get("deviceClassName") or ""
    return Rule(name, taints[0] if taints else None, **fields, device_class=device_class, selectors=texts)
