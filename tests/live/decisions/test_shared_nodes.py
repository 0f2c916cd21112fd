"""Muster and kube-scheduler allocate the untainted GPUs of the same six nodes, and the writes of both are delayed."""

import asyncio
import random
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from scheduler.common.apiserver import client, errors, paths, timestamps
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from tests.live import audit, sites, teams, work
from tests.patience import patient
from tests.support import live
from tests.testbed import fixtures
from tests.testbed.controllers import manifests
from tests.testbed.faults import proxy, rules
from tests.testbed.fleet import presets

FLEET = presets.Fleet("shared", ((presets.Rack("hgx-h100", 6),),))
THEIRS_AT_ONCE, OURS_AT_ONCE, GANGS_AT_ONCE = 20, 16, 8
"""With gangs of two, these pods need 52 of the 48 GPUs."""

WRITES = ("create", "update", "patch")
CLAIM_STATUS = rules.Match(WRITES, resource="resourceclaims", subresource="status")
PROBE = {"metadata": {"name": "probe"}, "spec": live.template("", 1)["spec"]["spec"]}


class SharedSite(sites.Site):
    """A site without ownership taints, whose Muster reaches the API server through the proxy `slow`."""

    slow: proxy.Proxy

    def _kubeconfig(self) -> Path:
        return self.slow.copy_of(super()._kubeconfig())

    @property
    def tainted(self) -> bool:
        return False


@pytest.fixture(scope="module")
def site(kubernetes_version: str) -> Iterator[sites.Site]:
    for home in fixtures.started(kubernetes_version):
        plain = sites.of(home, FLEET)
        shared = SharedSite(home, FLEET, plain.port, plain.webhook_port)
        with proxy.Proxy(home.kubeconfig, home.authority, home.folder) as slow:
            slow.add(CLAIM_STATUS, rules.Delay(0.1, spread_s=2.0))
            slow.add(rules.Match(WRITES, group=names.GROUP), rules.Delay(0.0, spread_s=0.3))
            shared.slow = slow
            shared.start((), "--bind-pods")
            home.parts.stop("kube-scheduler")
            theirs = slow.copy_of(home.control.kubeconfig("system:kube-scheduler"))
            home.control.start_scheduler({"clientConnection": {"kubeconfig": str(theirs)}})
            yield shared
            shared.stop_muster()
            home.parts.stop("kube-scheduler")
        print(audit.replayed(shared.audit))


@pytest.fixture
async def other(site: sites.Site, api: client.Client) -> AsyncIterator[teams.Team]:
    """An unmanaged namespace, once the API server enforces the fence. It can take 30 s to notice the new kind."""
    await manifests.apply(api, sites.manifest("binding.yaml"))
    async with teams.Team.open(site, api, managed=False) as opened:
        await opened.apply({"apiVersion": paths.RESOURCE, "kind": "ResourceClaim", **PROBE})
        await fence(api, 600, "gpu-0", "gpu-1-mig-*")
        await opened.until(lambda: refusal(opened, "gpu-0"), patient(60))
        yield opened
        await opened.delete(paths.RESOURCE, "resourceclaims", "probe")


async def fence(api: client.Client, lasts_s: float, *devices: str) -> None:
    spec = {"expires": timestamps.micro_timestamp(time.time() + lasts_s), "devices": {"gpu.muster.dev/probed": devices}}
    item = {"apiVersion": names.API_VERSION, "kind": "DeviceFence", "metadata": {"name": "muster"}, "spec": spec}
    await api.delete(paths.of(names.API_VERSION, "devicefences"))
    await api.create(paths.of(names.API_VERSION, "devicefences"), item)


async def refusal(team: teams.Team, device: str) -> str:
    """Return why kube-scheduler may not allocate a device of the pool `probed`, or ""."""
    row = {"request": "gpus", "driver": "gpu.muster.dev", "pool": "probed", "device": device}
    change = {"status": {"allocation": {"devices": {"results": [row]}}}}
    async with await client.Client.connect(team.site.home.control.kubeconfig("system:kube-scheduler")) as theirs:
        try:
            await theirs.patch(team.path(paths.RESOURCE, "resourceclaims", "probe", "status"), change, dryRun="All")
        except errors.ApiError as error:
            if "muster-device-fence" not in error.message:
                raise
            return error.message
    return ""


@pytest.mark.proof
@pytest.mark.floor
async def test_the_policy_refuses_only_fenced_devices_and_only_until_the_fence_expires(other: teams.Team) -> None:
    assert "Muster is allocating device probed/gpu-1-mig-1g10gb-19-0" in await refusal(other, "gpu-1-mig-1g10gb-19-0")
    assert not [each for each in ("gpu-10", "gpu-2", "gpu-0-mig-1g10gb-19-0") if await refusal(other, each)]
    await fence(other.api, 4, "gpu-2")
    await other.until(lambda: refusal(other, "gpu-2"))
    await asyncio.sleep(5)
    assert not await refusal(other, "gpu-2")


def job(name: str, at_once: int, pods: int, **more: str) -> JsonDict:
    item = work.job(name, min(at_once, pods), "one")
    item["spec"] |= {"completions": pods, "completionMode": "NonIndexed", "backoffLimit": 0}
    item["spec"]["template"]["spec"] |= more
    return item


async def gpus_of(api: client.Client, pod: JsonDict) -> list[str]:
    name = pod["status"]["resourceClaimStatuses"][0]["resourceClaimName"]
    return teams.allocated(
        await api.get(paths.of(paths.RESOURCE, "resourceclaims", pod["metadata"]["namespace"], name))
    )


@pytest.mark.parametrize(
    "pods",
    [
        pytest.param(30, marks=(pytest.mark.regression, pytest.mark.floor)),
        pytest.param(500, marks=pytest.mark.timeout(patient(1800))),
    ],
)
async def test_no_two_running_pods_have_the_same_gpu_and_no_job_fails(
    team: teams.Team, other: teams.Team, pods: int
) -> None:
    """A pod runs until this test ends it, so no overlap escapes.

    Half of the gangs have `schedulerName: muster`, and one unmanaged pod stays pending throughout.
    """
    api, draws = team.api, random.Random(pods)
    gangs = [job(f"gang-{n}", 2, 2, **({"schedulerName": names.SCHEDULER} if n % 2 else {})) for n in range(pods // 6)]
    unfit = work.pod("unfit", "one")
    unfit["spec"]["containers"][0]["resources"]["requests"]["cpu"] = "10000"
    await other.apply(unfit, job("theirs", THEIRS_AT_ONCE, pods))
    await team.apply(job("ours", OURS_AT_ONCE, pods - 2 * len(gangs)))
    running: dict[tuple[str, str], tuple[list[str], float]] = {}
    ended: set[tuple[str, str]] = set()
    open_gangs, progress_at = 0.0, time.monotonic()
    while len(ended) < 2 * pods:
        assert time.monotonic() < progress_at + patient(60), f"only {len(ended)} pods have run"
        while gangs and open_gangs <= GANGS_AT_ONCE - 1:
            await team.apply(gangs.pop())
            open_gangs += 1
        for pod in (await api.list(paths.of("v1", "pods"), fieldSelector="status.phase=Running"))[0]:
            key = pod["metadata"]["namespace"], pod["metadata"]["name"]
            if key not in running:
                [gpu] = await gpus_of(api, pod)
                assert not [each for each, (held, _) in running.items() if gpu in held], f"{key} shares {gpu}"
                running[key] = [gpu], time.monotonic() + draws.uniform(1, 4)
        for key in [key for key, (_, ends_at) in running.items() if ends_at <= time.monotonic()]:
            await api.patch(paths.of("v1", "pods", *key, "status"), {"status": {"phase": "Succeeded"}})
            del running[key]
            ended.add(key)
            open_gangs, progress_at = open_gangs - 0.5 * key[1].startswith("gang-"), time.monotonic()
        await asyncio.sleep(0.5)

    async def outcomes() -> list[JsonDict]:
        statuses = [each["status"] for space in (team, other) for each in await space.list(work.BATCH, "jobs")]
        kinds = ({condition["type"] for condition in each.get("conditions", ())} for each in statuses)
        return statuses if all(each & {"Complete", "Failed"} for each in kinds) else []

    statuses = await team.until(outcomes)
    assert not [each for each in statuses if each.get("failed")]
    assert sum(each.get("succeeded", 0) for each in statuses) == 2 * pods
    events = [each for space in (team, other) for each in await space.list("events.k8s.io/v1", "events")]
    print({reason: sum(each["reason"] == reason for each in events) for reason in ("DeviceConflict", "GangRolledBack")})
    print("refused by the fence:", sum("Muster is allocating" in each.get("note", "") for each in events))
