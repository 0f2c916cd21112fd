"""What the demo's pods request, both as a ResourceClaimTemplate and as input for the model of kube-scheduler."""

from dataclasses import dataclass

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import claims
from tests.driver.publish import first_fit


@dataclass(frozen=True, slots=True)
class DeviceRequest:
    """A number of devices of a `kind` (gpu, mig or nic), and of a product and a MIG profile if those are given.

    It says nothing about topology.
    """

    kind: str
    count: int = 1
    product: str = ""
    profile: str = ""

    def attributes(self) -> dict[str, str]:
        return {name: value for name, value in (("productName", self.product), ("profile", self.profile)) if value}

    def for_claim(self) -> JsonDict:
        tests = (
            f'device.attributes["{claims.DRIVER}"].{name} == "{value}"' for name, value in self.attributes().items()
        )
        exactly: JsonDict = {"deviceClassName": f"{self.kind}.muster.dev", "count": self.count}
        if selectors := [{"cel": {"expression": test}} for test in tests]:
            exactly["selectors"] = selectors
        return {"name": self.kind, "exactly": exactly}

    def for_first_fit(self) -> first_fit.Request:
        wanted = {"type": self.kind} | self.attributes()
        return first_fit.Request(
            lambda device: all(device["attributes"].get(name) == {"string": wanted[name]} for name in wanted),
            self.count,
        )


def template(name: str, *requests: DeviceRequest) -> JsonDict:
    return {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "ResourceClaimTemplate",
        "metadata": {"name": name},
        "spec": {"spec": {"devices": {"requests": [request.for_claim() for request in requests]}}},
    }
