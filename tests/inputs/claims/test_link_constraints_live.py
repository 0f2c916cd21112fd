"""kube-scheduler's allocator as the oracle for constraints on links, and for CPUs beside GPUs.

Each case gets a node of its own. If Muster serves the claim, that node publishes only the devices that Muster chose, and
the pod must be bound. Otherwise it publishes all free devices, and kube-scheduler must refuse the pod too.
"""

import asyncio
import uuid

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.controller.writer import allocation_status
from scheduler.core.snapshot import snapshots
from scheduler.inputs.claims import device_assignment
from scheduler.inputs.objects import device_classes, resource_slices
from scheduler.inputs.workloads import plans
from tests.inputs.claims import link_claims
from tests.inputs.claims.pod_requests import GPU, NIC, named
from tests.support import fleets, live
from tests.testbed import bodies
from tests.testbed.assumptions import world
from tests.testbed.fleet import nodes, vendor_slices

LABEL = "example.com/oracle"
KINDS = "hgx-h100", "dgx-1v", "dgx-a100", "a100-pcie-pairs-crossed", "l40s-8", "ports"


@pytest.fixture
async def here(control_plane):
    """Binding needs no kubelet, so the nodes are bare objects."""
    async with (
        await client.Client.connect(control_plane.kubeconfig) as api,
        world.World.open(control_plane, api) as made,
    ):
        yield made


async def offer(here, name, case, entries):
    whole = [{"name": entry["name"], "attributes": entry["attributes"]} for entry in entries]
    for path, item in ((nodes.NODES, world.node(name)), (nodes.SLICES, vendor_slices.resource_slice(GPU, name, whole))):
        item["metadata"].setdefault("labels", {})[LABEL] = ""
        await here.api.create(path, item)
    await here.create(bodies.claim(name, GPU, 1) | {"spec": {"devices": link_claims.CLAIMS[case.claim]}})


async def verdicts(here, names):
    """Return whether each pod is bound, once kube-scheduler has run its allocator for all of them."""
    pods = {pod["metadata"]["name"]: pod for pod in (await here.api.list(here.path("pods")))[0]}
    bound = {name: "nodeName" in pods[name]["spec"] for name in names}
    refused = {name for name in names if "cannot allocate all claims" in str(pods[name]["status"])}
    await asyncio.sleep(1)
    return all(bound[name] or name in refused for name in names) and bound


async def test_muster_serves_the_claims_that_kube_scheduler_serves(here, control_plane):
    # The allocator of 1.34 ignores distinctAttribute.
    is_old = control_plane.kubernetes.minor < 35
    claims = [name for name, each in link_claims.CLAIMS.items() if not (is_old and "distinctAttribute" in str(each))]
    every = (case for claim in claims for case in link_claims.cases(claim, draws=1) if case.node in KINDS)
    cases = {f"oracle-{number}": case for number, case in enumerate(every)}
    chosen = {name: {device for _, device in case.allocated()} for name, case in cases.items()}
    for name, kind in ((GPU, "gpu"), (NIC, "nic")):
        await here.api.create(vendor_slices.CLASSES, live.device_class(name, kind))
    try:
        for name, case in cases.items():
            entries = [entry for entry in case.free() if entry["name"] in chosen[name] or not chosen[name]]
            await offer(here, name, case, entries)
        for name in cases:
            pod = bodies.pod(name, claims=[name])
            pod["spec"] |= {"affinity": bodies.pinned(name), "tolerations": [{"operator": "Exists"}]}
            await here.create(pod)
        bound = await here.until(lambda: verdicts(here, cases), 300)
    finally:
        for path in (nodes.SLICES, paths.of("v1", "nodes")):
            await here.api.request("DELETE", path, params={"labelSelector": LABEL})
        for name in (GPU, NIC):
            await here.api.delete(f"{vendor_slices.CLASSES}/{name}")
    assert [case for name, case in cases.items() if bound[name] != bool(chosen[name])] == []
    assert 0 < sum(bound.values()) < len(cases)


async def test_kube_scheduler_accepts_and_counts_the_cpus_that_muster_allocates(here):
    driver, node = vendor_slices.CPUS, "cpus"
    published = vendor_slices.resource_slice(driver, node, vendor_slices.cpus(56, 56))
    known, cpu_class = fleets.told(named("hgx-h100", node)), vendor_slices.device_class(driver)
    known.update(resource_slices.read(published))
    known.refresh()

    def cpus(count):
        return fleets.exactly("c", driver, capacity={"requests": {f"{driver}/cpu": str(count)}})

    wanted, tie = [fleets.exactly("g", GPU), cpus(40)], [link_claims.match(link_claims.NUMA)]
    classes = fleets.device_classes() | {driver: device_classes.read(cpu_class)}
    granted = device_assignment.Granted(snapshots.Grant(0, 0b1, 1000), [str(uuid.uuid4()) for _ in wanted])
    specs = {"c": fleets.spec(*wanted, constraints=tie)}
    rows = device_assignment.assign(specs, classes, known.catalog(), known.machine(node), granted)["c"]
    made = [(nodes.NODES, world.node(node)), (nodes.SLICES, published), (vendor_slices.CLASSES, cpu_class)]
    for path, item in made:
        await here.api.create(path, item)
    try:
        for name, devices in (("ours", {"requests": wanted, "constraints": tie}), ("theirs", {"requests": [cpus(20)]})):
            item = await here.create(bodies.claim(name, GPU, 1) | {"spec": {"devices": devices}})
            if name == "ours":
                status = allocation_status.body(
                    item, node, plans.PlannedClaim(name, "", rows), lambda _: {}, world.now()
                )
                await here.api.patch(here.path("resourceclaims", name), {"metadata": {"finalizers": [world.FINALIZER]}})
                await here.api.patch(here.path("resourceclaims", name, "status"), {"status": {"allocation": status}})
            pod = bodies.pod(name, claims=[name])
            pod["spec"]["tolerations"] = [{"operator": "Exists"}]
            await here.create(pod)
            await here.bound(name)
        assert await here.devices("ours") == ["gpu-0", "cpudevnuma000"]
        assert await here.devices("theirs") == ["cpudevnuma001"]
    finally:
        for path, item in made:
            await here.api.delete(f"{path}/{item['metadata']['name']}")
