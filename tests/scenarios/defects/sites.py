"""What the tests of defects do and see in a cluster."""

import asyncio
from collections import Counter

from tests.support import invariants, scenarios
from tests.support.mock_clusters import GPU, Gang

FLEET, PLUGINS = "hgx-h100=3", "hgx-h100=3@device-plugin"


async def submit(cluster, name, size=2, gpus=4, kind="job", wait_s=15, **more):
    resource = "" if cluster.of("resourceslices.resource.k8s.io") else GPU
    cluster.submit(Gang(name, kind, size, gpus, resource=resource, **more))
    await asyncio.sleep(wait_s)


def metric(cluster, name, **labels):
    return cluster.home.scheduler.meters.registry.get_sample_value(f"muster_{name}", labels)


def failed_terms(cluster):
    return metric(cluster, "internal_errors_total", part="term")


def quarantined(cluster):
    return [f"{each.kind} {each.key}".strip() for each in cluster.home.scheduler.errors.quarantine.entries]


def event(cluster, name):
    return scenarios.last_event(cluster, name, "SetAside")


def devices(cluster, gang):
    return {pod: held for pod, held in invariants.given(cluster).items() if pod.startswith(f"{gang}-")}


def assert_no_gpu_twice(cluster):
    given = [device for held in invariants.given(cluster).values() for device in held]
    assert len(given) == len(set(given))
    assert max(Counter(device.partition("/")[0] for device in given).values()) <= 8


async def assert_others_start(cluster):
    """Offer more gangs than fit, so that GPUs that were forgotten would be given out again."""
    for number in range(3):
        await submit(cluster, f"other{number}", 1, 8, wait_s=5)
    assert "other0" in scenarios.running(cluster)
    assert_no_gpu_twice(cluster)


def tenant(cluster, name, **spec):
    cluster.create("tenants.muster.dev", {"metadata": {"name": name}, "spec": spec})
