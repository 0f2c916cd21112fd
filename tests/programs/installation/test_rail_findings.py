"""`doctor` says when to name the rails, and naming them works."""

from dataclasses import replace

import pytest

from scheduler.common.apiserver import paths
from scheduler.core.model import names
from scheduler.programs.installation import rail_findings
from tests.programs.installation import clusters_in_use
from tests.support.real_servers import SERVERS, Port, Slot
from tests.testbed.fleet import vendor_slices
from tests.testbed.fleet.vendor_slices import DRANET, NVIDIA

EIGHT = SERVERS["b200-one-gpu-unlinked"]
UNCLEAR = {
    "four rails and a front end": [*EIGHT.ports[::2], Port("front", 400, Slot(16, 0), is_rail=False)],
    "storage beside the GPUs": [*EIGHT.ports, *(Port(f"store{i}", 400, EIGHT.gpus[i], is_rail=False) for i in (0, 4))],
}


async def examine(api, server, driver, annotation):
    await clusters_in_use.node(api, "n")
    await api.patch(paths.of("v1", "nodes", name="n"), {"metadata": {"annotations": {names.RAILS: annotation}}})
    entries = {NVIDIA: server.nvidia_devices("n"), DRANET: server.dranet_devices()}
    others = [vendor_slices.resource_slice(each, "n", own) for each, own in entries.items()]
    for item in others if driver == DRANET else server.muster_slices("n", annotation):
        await api.create(paths.of(paths.RESOURCE, "resourceslices"), item)
    return [finding.observation for finding in await rail_findings.examine(api)]


@pytest.mark.parametrize(("name", "driver"), list(zip(UNCLEAR, ("gpu.muster.dev", DRANET), strict=True)))
@pytest.mark.parametrize("annotation", ["", "rail*"])
async def test_rails_that_do_not_divide_among_the_gpus_are_a_warning_until_they_are_named(
    api, name, driver, annotation
):
    server = replace(EIGHT, ports=UNCLEAR[name])
    found = await examine(api, server, driver, annotation)
    assert [f"{len(server.ports)} NICs look like rails for 8 GPUs" in each for each in found] == [True] * (
        not annotation
    )
    assert [nic.name for nic in server.published("n", "rail*").nics if nic.network == "rail"] == server.rails


@pytest.mark.parametrize(("annotation", "unmatched"), [("", ""), ("none", ""), ("rail[0-6],rial7", "rial7")])
async def test_a_name_that_matches_no_nic_of_dranet_is_a_warning(api, annotation, unmatched):
    found = await examine(api, SERVERS["oci-h100"] if not unmatched else EIGHT, DRANET, annotation)
    assert [f"no NIC matches {unmatched} in" in each for each in found] == [True] * bool(unmatched)
