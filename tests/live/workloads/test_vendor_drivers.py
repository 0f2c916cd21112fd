"""Devices of other DRA drivers on the real control plane: it accepts Muster's allocations, and binds the pods.

The slices are written by the test, beside those of the simulated machines; no such driver runs.
"""

import pytest

from scheduler.common.apiserver import paths
from scheduler.core.model.machine_models import catalog
from tests.live import teams, work
from tests.support import live
from tests.testbed.fleet import create, nodes, presets, vendor_slices
from tests.testbed.fleet.vendor_slices import AMD, DRANET, NVIDIA, ROOT

FLEET = presets.Fleet("vendors", ((presets.Rack("aws-p4d", 3),),), NVIDIA)
FIRST, SECOND, THIRD = (member.name for member in FLEET.members())
P4D = catalog.build_node_of_model("aws-p4d", THIRD)
NICS = vendor_slices.dranet(THIRD, [nic.pcie_root for nic in P4D.nics])


@pytest.fixture
async def team(site, api):
    """Two nodes of AMD's driver, and one of NVIDIA's with dranet; they are gone afterwards."""
    await create.create(api, FLEET, site.home.kubernetes.minor)
    for driver, node, devices in (
        (AMD, FIRST, vendor_slices.amd()),
        (AMD, SECOND, vendor_slices.amd()),
        (DRANET, THIRD, NICS),
    ):
        item = vendor_slices.resource_slice(driver, node, devices)
        item["metadata"]["labels"] = {nodes.FLEET_LABEL: FLEET.name}
        await api.create(nodes.SLICES, item)
        if driver == AMD:
            await api.delete(f"{nodes.SLICES}/{node}-{NVIDIA}")
    for driver in (AMD, DRANET):
        await api.create(vendor_slices.CLASSES, vendor_slices.device_class(driver))
    try:
        async with teams.Team.open(site, api) as opened:
            yield opened
    finally:
        await create.delete(api, FLEET)
        for driver in (AMD, DRANET, NVIDIA):
            await api.delete(f"{vendor_slices.CLASSES}/{driver}")
        site.stop_muster()  # it would keep the deleted nodes for a while, in case they come back
        site.start_muster()


async def test_gangs_start_whole_on_amds_driver_and_each_gpu_gets_its_nic_of_dranet(team):
    rdma = [{"cel": {"expression": "device.attributes['dra.net'].rdma"}}]
    pair = live.template("pair", 1, NVIDIA)
    asked = pair["spec"]["spec"]["devices"]
    asked["requests"].append({"name": "nic", "exactly": {"deviceClassName": DRANET, "selectors": rdma}})
    asked["constraints"] = [{"matchAttribute": ROOT}]
    await team.apply(pair, live.template("amd", 8, AMD), work.job("three", 3, "amd"))
    await team.phase("job-three", "Waiting", "Rejected")
    await team.apply(work.job("two", 2, "amd"), work.job("pairs", 4, "pair"))

    async def bound():
        pods = [pod for pod in await team.pods() if pod["spec"].get("nodeName")]
        return len(pods) >= 6 and sorted(
            (pod["metadata"]["ownerReferences"][0]["name"], pod["spec"]["nodeName"]) for pod in pods
        )

    assert await team.until(bound) == [*[("pairs", THIRD)] * 4, ("two", FIRST), ("two", SECOND)]
    entries = {entry["name"]: entry["attributes"] for entry in (*vendor_slices.nvidia(P4D), *NICS)}
    claims = await team.list(paths.RESOURCE, "resourceclaims")
    results = [claim["status"]["allocation"]["devices"]["results"] for claim in claims if teams.allocated(claim)]
    pairs = [rows for rows in results if rows[0]["driver"] == NVIDIA]
    assert len(results) == 6 and len({nic["device"] for _, nic in pairs}) == 4
    for gpu, nic in pairs:
        assert (nic["driver"], entries[nic["device"]]["dra.net/rdma"]) == (DRANET, {"bool": True})
        assert entries[gpu["device"]][ROOT] == entries[nic["device"]][ROOT]
    assert (await team.phase("job-pairs", "Running"))["status"]["links"] == "assumed"
