"""Checks of the ResourceSlices that `run` would publish; the API server validates them in a dry run."""

from typing import Any

from dra_driver import config
from dra_driver.devices import known_devices, naming
from dra_driver.findings import Finding, Verdict
from dra_driver.probe import probes
from dra_driver.publish import server
from scheduler.common.apiserver import client, errors
from scheduler.core.model import reasons
from scheduler.core.model.resource_slices import node_slices

REPORT = "report this as a bug, with the output of `muster-dra-driver discover`"
INVALID = (400, 422)


def encode(
    config: config.Config, discovered: probes.Discovered, form: node_slices.SliceFeatures | None = None
) -> list[dict[str, Any]] | Finding:
    """Return the slices as a first run would name their devices, or why there would be none."""
    try:
        machine = naming.merged(discovered.topology, known_devices.KnownNode(), discovered.unlinked).machine
        return node_slices.encode_node_as_slices(machine or discovered.topology, 1, form, config.driver)
    except ValueError as error:
        return Finding("slices", Verdict.FAIL, f"no device would be published: {error}", REPORT)


def check_offline(config: config.Config, discovered: probes.Discovered) -> Finding:
    """Check the slices for the newest Kubernetes, without an API server."""
    items = encode(config, discovered)
    return items if isinstance(items, Finding) else Finding("slices", Verdict.OK, f"{_size(items)} can be encoded")


async def check(config: config.Config, discovered: probes.Discovered, api: client.Client) -> Finding:
    """Check the slices for this API server; nothing is stored."""
    try:
        form = await server.ask(api, config.driver, config.node_name, config.numa_lists)
        items = encode(config, discovered, form)
        if isinstance(items, Finding):
            return items
        for item in items:  # under another name, since a running driver has slices of these
            metadata = {"generateName": "muster-trial-", "annotations": item["metadata"]["annotations"]}
            await api.create(server.PATH, item | {"metadata": metadata}, dryRun="All")
    except (errors.ApiError, server.ServerError) as error:
        return _refused(config, discovered, error)
    return Finding("slices", Verdict.OK, f"the API server accepts {_size(items)}")


def _refused(config: config.Config, discovered: probes.Discovered, error: Exception) -> Finding:
    if isinstance(error, errors.ApiError) and error.status in INVALID:
        return Finding("slices", Verdict.FAIL, f"the API server rejects them: {error}", REPORT)
    if isinstance(error, errors.ApiError) and error.missing:
        return Finding(
            "slices", Verdict.FAIL, f"{node_slices.API_VERSION} is not served", "use Kubernetes 1.34 or later"
        )
    offline = check_offline(config, discovered)
    if offline.verdict is Verdict.FAIL:
        return offline
    remedy = "run `doctor` in the driver's pod; if it ran there, check the driver's RBAC permissions"
    return Finding("slices", Verdict.WARN, f"{offline.found}, but a dry run failed: {error}", remedy)


def _size(items: list[dict[str, Any]]) -> str:
    devices = sum(len(item["spec"].get("devices", ())) for item in items)
    return f"{reasons.format_count(devices, 'device')} in {reasons.format_count(len(items), 'ResourceSlice')}"
