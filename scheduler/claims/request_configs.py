"""Finds the configuration that Muster's driver will apply to each request, and refuses what that driver would refuse."""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from scheduler.claims import device_catalog, needs
from scheduler.model import devices
from scheduler.model.claims import DRIVER
from scheduler.objects import claims, sharing_configs


def applied(need: needs.Need, spec: claims.Spec, classes: needs.Classes, catalog: device_catalog.Catalog) -> needs.Need:
    """Return a request of the claim `spec` with its configuration, or raise `RequestError`."""
    asked = (each for request in spec.requests for each in request.alternatives or (request,))
    own = next(classes[each.device_class] for each in asked if each.name == need.request)
    if not (spec.config or own.config):
        return need
    of_class = {"source": "FromClass", "requests": [need.request]}
    rows = [(f"DeviceClass {own.name}: spec.config[{i}]", {**row, **of_class}) for i, row in enumerate(own.config)]
    rows += [(f"spec.devices.config[{i}]", dict(row)) for i, row in enumerate(spec.config)]
    matches = zip(catalog.shapes, catalog.match(need.wanted).devices, strict=True)
    suiting = [shape.devices[name] for shape, names in matches for name in sorted(names)]
    served = [device for device in suiting if device.seen.driver == DRIVER]
    if not served:
        return need
    strictest = min(served, key=lambda device: len(sharing_configs.kinds_of(device.real)))
    try:
        given, kinds = sharing_configs.entries(rows, need.request), sharing_configs.kinds_of(strictest.real)
        return replace(need, config=sharing_configs.effective(need.request, strictest.seen.name, given, kinds))
    except sharing_configs.ConfigError as error:
        raise needs.RequestError(need.where, str(error)) from error


def check_daemons(loads: Iterable[Sequence[needs.Need]]) -> None:
    """Raise `RequestError` unless one MPS control daemon can serve each claim. `loads` has the requests on each device."""
    uses: dict[str, list[tuple[sharing_configs.Config | None, str]]] = {}
    for gpu, load in enumerate(loads):
        for need in load:
            shared = str(gpu) if need.milli < devices.WHOLE_GPU_MILLI else ""
            uses.setdefault(need.claim, []).append((need.config, shared))
    for claim, own in uses.items():
        try:
            sharing_configs.one_daemon(own)
        except sharing_configs.ConfigError as error:
            raise needs.RequestError(f"claim {claim}", str(error)) from error
