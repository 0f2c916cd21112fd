"""Selectors mean to us what they mean to kube-scheduler: the devices that it allocates for them suit in our evaluation."""

import asyncio

import pytest

from scheduler.common.apiserver import client, errors, paths
from scheduler.core.model.claims import devices_from_allocations
from scheduler.inputs.claims import needs, pod_requests
from scheduler.inputs.claims.selectors import cel
from scheduler.inputs.cluster import fleet
from scheduler.inputs.objects import claims, device_classes
from tests.inputs.claims import cel_cases
from tests.patience import patient
from tests.support import real_fleets
from tests.testbed import bodies, clusters, fixtures
from tests.testbed.fleet import create, presets

RESOURCE = real_fleets.RESOURCE
OURS = "device.attributes['gpu.muster.dev']"
WAIT_S = patient(40.0)
FLEET = presets.Fleet(
    "cel", tuple((presets.Rack(kind, 6),) for kind in ("hgx-h100", "dgx-a100", "l40s-8", presets.NVL72))
)

SELECTORS = {
    "model": f"{OURS}.productName == 'A100-SXM4-80GB'",
    "one-of": f"{OURS}.productName in ['L40S-48GB', 'B200-SXM-180GB', 'GB200-192GB'] || {OURS}.architecture == 'Ada Lovelace'",
    "memory": "device.capacity['gpu.muster.dev'].memory.compareTo(quantity('79.8Gi')) > 0",
    "little": "device.capacity['gpu.muster.dev'].memory.isLessThan(quantity('50Gi'))",
    "text": f"{OURS}.productName.startsWith('H1') && {OURS}.productName.lowerAscii().matches('^h[0-9]+-sxm')",
    "guarded": f"has({OURS}.nvlinkDomain) && !has({OURS}.nothing)",
    "optional": f"{OURS}.?nothing.orValue('x') == 'x' && {OURS}.?architecture.orValue('x') != 'Hopper'",
    "absorbed": f"{OURS}.nothing == 1 || {OURS}.index >= 0",
    "choice": f"{OURS}.architecture == 'Hopper' ? {OURS}.index < 0 : {OURS}.migEnabled == false",
    "several": "device.allowMultipleAllocations && 'pcieRoot' in device.attributes['resource.kubernetes.io']",
    "unknown-domain": "!('x' in device.attributes['nobody.example'])",
}
NOBODY = {
    "no-model": f"{OURS}.productName == 'K80'",
    "no-order": f"{OURS}.productName > 'a' && {OURS}.productName < 'b'",
    "no-memory": "device.capacity['gpu.muster.dev'].memory.isGreaterThan(quantity('1Ti'))",
}
FAILING = {"no-guard": f"{OURS}.nothing == 1"}
"""On all devices they fail: kube-scheduler gives the pod up, and we refuse it."""

PARTLY = {"fails": f"{OURS}.nothing == 1 || {OURS}.architecture == 'Ampere'"}
"""On some devices they fail: kube-scheduler gives the pod up, since it asks for those too; a plan keeps to the others."""


@fixtures.NEWEST_ONLY
async def test_kube_scheduler_allocates_devices_that_suit(simulated: clusters.Cluster, space: fixtures.Space) -> None:
    async with await client.Client.connect(simulated.kubeconfig) as api:
        await create.create(api, FLEET, simulated.kubernetes.minor)
        live = await real_fleets.seen(api, FLEET.name)
        live.refresh()
        known = await real_fleets.made_class(api, f"gpu-{space.name}")
        (gpu_class,) = known
        try:
            for name, text in (SELECTORS | NOBODY | FAILING | PARTLY).items():
                await started(api, space.name, gpu_class, name, text)
            allocated = await all_allocated(api, space.name)
            for name, text in SELECTORS.items():
                check(live, known, allocated[name], text)
            for name in (*NOBODY, *FAILING):
                assert allocated[name].rows is None
                refused(live, known, allocated[name], passing=name in NOBODY)
            for name in PARTLY:
                assert allocated[name].rows is None
                [[need, *_]] = needs.choices_of(name, allocated[name].spec, known, live.catalog())
                assert need.models and all(model.startswith("A100") for model in need.models)
        finally:
            await api.delete(paths.of(RESOURCE, "deviceclasses", name=gpu_class))


async def test_kube_scheduler_reports_what_the_cases_expect(cluster: clusters.Cluster, space: fixtures.Space) -> None:
    """Each selector fails on a key that names its value, so kube-scheduler reports the value and allocates nothing."""
    if cluster.kubernetes.minor < 37:
        pytest.skip("the cases are those of the environment of Kubernetes 1.37")
    name, room = space.name, {"pods": "10", "cpu": "1", "memory": "1Gi"}
    published = bodies.resource_slice(name, cel_cases.DRIVER, name, ())
    published["spec"]["devices"] = [cel_cases.SAMPLE]
    shared = {
        paths.of("v1", "nodes"): {"metadata": {"name": name}, "status": {"allocatable": room, "capacity": room}},
        paths.of(RESOURCE, "deviceclasses"): bodies.device_class(name, cel_cases.DRIVER),
        paths.of(RESOURCE, "resourceslices"): published,
    }
    async with await client.Client.connect(cluster.kubeconfig) as api:
        for path, item in shared.items():
            await api.create(path, item)
        try:
            said = {text: await verdict(api, name, f"case-{turn}", text) for turn, text in enumerate(cel_cases.CASES)}
        finally:
            for path in shared:
                await api.delete(f"{path}/{name}")
    assert {text: word for text, word in said.items() if word != cel_cases.CASES[text]} == {}


async def verdict(api: client.Client, namespace: str, name: str, text: str) -> str:
    """Return "true", "false" or "fails", or why the API server refuses a selector."""
    body = bodies.claim(name, namespace)
    telling = f"{{'': true}}[({text}) ? 'true' : 'false']"
    body["spec"]["devices"]["requests"][0]["exactly"]["selectors"] = [{"cel": {"expression": telling}}]
    try:
        await api.create(paths.of(RESOURCE, "resourceclaims", namespace=namespace), body)
    except errors.ApiError as error:
        return str(error)
    pods = paths.of("v1", "pods", namespace=namespace)
    await api.create(pods, bodies.pod(name, claims=[name], tolerations=[{"operator": "Exists"}]))
    async with asyncio.timeout(WAIT_S):
        while "CEL runtime error" not in (status := str((await api.get(f"{pods}/{name}"))["status"])):
            await asyncio.sleep(0.05)
    await api.delete(f"{pods}/{name}")
    return next((word for word in ("true", "false") if f"no such key: {word}" in status), "fails")


async def started(api: client.Client, namespace: str, gpu_class: str, name: str, text: str) -> None:
    body = bodies.claim(name, gpu_class)
    body["spec"]["devices"]["requests"][0]["exactly"]["selectors"] = [{"cel": {"expression": text}}]
    await api.create(paths.of(RESOURCE, "resourceclaims", namespace=namespace), body)
    await api.create(paths.of("v1", "pods", namespace=namespace), bodies.pod(name, claims=[name]))


async def all_allocated(api: client.Client, namespace: str) -> dict[str, claims.Claim]:
    """Return all claims once those that can be are allocated.

    Raises
    ------
    AssertionError
        Names those that are not after `WAIT_S`, with what kube-scheduler said of their pods.
    """
    end = asyncio.get_running_loop().time() + WAIT_S
    while True:
        items, _ = await api.list(paths.of(RESOURCE, "resourceclaims", namespace=namespace))
        read = {item["metadata"]["name"]: claims.read(item) for item in items}
        late = [name for name in SELECTORS if not read[name].rows]
        if not late:
            return read
        if asyncio.get_running_loop().time() > end:
            events, _ = await api.list(paths.of("v1", "events", namespace=namespace))
            messages = {event["involvedObject"]["name"]: event.get("message", "")[:300] for event in events}
            raise AssertionError({name: messages.get(name, "") for name in late})
        await asyncio.sleep(0.3)


def check(live: fleet.Fleet, known: dict[str, device_classes.DeviceClass], own: claims.Claim, text: str) -> None:
    """Check the device that kube-scheduler chose against our evaluation of its selector."""
    (row,) = own.rows or ()
    machine = live.machine(row.pool)
    assert machine is not None
    shape = live.catalog().device_set(machine)
    assert shape is not None
    assert cel.compile_expression(text).holds(shape.devices[row.device].seen), (own.name, row)
    [[need, *_]] = needs.choices_of(own.name, own.spec, known, live.catalog())
    gpu = machine.topology.gpus[devices_from_allocations(machine.topology, [row]).gpus[0]]
    assert need.models is None or gpu.model.name in need.models, (own.name, row, need.models)


def refused(live: fleet.Fleet, known: dict[str, device_classes.DeviceClass], own: claims.Claim, passing: bool) -> None:
    """Check that a claim is refused: for want of devices (`passing`), or because its selector fails."""
    problem = "no device in the cluster matches" if passing else "has no attribute or capacity nothing"
    with pytest.raises(pod_requests.RequestError, match=problem) as error:
        pod_requests.choices({own.name: own.spec}, known, live.catalog())
    assert error.value.passing is passing
