"""Finds the configuration that Muster's driver will apply to each request, and refuses what that driver would refuse."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from scheduler.core.model import causes, devices, node_constraints
from scheduler.core.model.claims import DRIVER
from scheduler.inputs.claims import device_catalog, needs
from scheduler.inputs.objects import claims, sharing_configs


def applied(need: needs.Need, spec: claims.Spec, classes: needs.Classes, catalog: device_catalog.Catalog) -> needs.Need:
    """Return a request of the claim `spec` with its configuration, or raise `RequestError`."""
    asked = (each for request in spec.requests for each in request.alternatives or (request,))
    own = next(classes[each.device_class] for each in asked if each.name == need.request)
    if not (spec.config or own.config):
        return need
    of_class = {"source": "FromClass", "requests": [need.request]}
    rows = [(f"DeviceClass {own.name}: spec.config[{i}]", {**row, **of_class}) for i, row in enumerate(own.config)]
    rows += [(f"spec.devices.config[{i}]", dict(row)) for i, row in enumerate(spec.config)]
    matches = zip(catalog.device_sets, catalog.match(need.wanted).devices, strict=True)
    suiting = [device_set.devices[name] for device_set, names in matches for name in sorted(names)]
    served = [device for device in suiting if device.seen.driver == DRIVER]
    if not served:
        return need
    strictest = min(served, key=lambda device: len(sharing_configs.config_kinds_for_device(device.real)))
    try:
        given, kinds = (
            sharing_configs.decode_configs_for_request(rows, need.request),
            sharing_configs.config_kinds_for_device(strictest.real),
        )
        return replace(
            need, config=sharing_configs.find_effective_config(need.request, strictest.seen.name, given, kinds)
        )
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
            sharing_configs.common_mps_settings(own)
        except sharing_configs.ConfigError as error:
            raise needs.RequestError(f"claim {claim}", str(error)) from error


def requirements(
    wanted: Sequence[needs.Need], catalog: device_catalog.Catalog
) -> tuple[node_constraints.Requirement, ...]:
    """Return requirements on the node's name that leave the nodes whose driver can apply the requests' configurations."""
    found = set[node_constraints.Requirement]()
    for need in (need for need in wanted if need.config):
        for program in sharing_configs.host_programs_for_config(need.config):
            groups = (alike for alike in catalog.machines if program in alike[0].topology.lacks)
            if lacking := sorted(node.topology.name for alike in groups for node in alike):
                why = f"its sharing configuration needs {program} (install it on the nodes that lack it)"
                found.add(node_constraints.build_excluded_nodes_requirement(lacking, why, causes.Source.HOST_PROGRAMS))
        mps = sharing_configs.mps_settings_of(need.config)
        for uuid in (key for key in (mps.pinned_device_memory_limits if mps else ()) if not key.isdecimal()):
            served = [
                each for each in wanted if each.claim == need.claim and sharing_configs.mps_settings_of(each.config)
            ]
            why = (
                f"mpsConfig.pinnedDeviceMemoryLimits names {uuid}, so the claim must be sure to get that GPU (select "
                'it by its uuid, or give the limit by position, from "0")'
            )
            found.add(
                node_constraints.build_allowed_nodes_requirement(
                    _sure_of(uuid, served, catalog), why, causes.Source.HOST_PROGRAMS
                )
            )
    return tuple(sorted(found))


def _sure_of(uuid: str, served: Sequence[needs.Need], catalog: device_catalog.Catalog) -> Iterator[str]:
    """Yield the node of a GPU if the requests leave no choice but to take it. A MIG device has no UUID in advance."""
    matches = [(need.count, catalog.match(need.wanted)) for need in served]
    for row, alike in enumerate(catalog.machines):
        for node in (each.topology for each in alike):
            for gpu in (gpu for gpu in node.gpus if gpu.uuid == uuid and not gpu.stays_in_mig_mode):
                choices = ((count, match.own.get(node.name, match.devices[row])) for count, match in matches)
                if any(gpu.name in names and len(names) <= count for count, names in choices):
                    yield node.name
