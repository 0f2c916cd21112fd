"""A warm pool of the real agent-sandbox is a service."""

import json
from collections.abc import Iterator

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from scheduler.inputs.workloads import well_known
from tests.live import audit, serving, sites, teams
from tests.testbed import fixtures
from tests.testbed.controllers import agent_sandbox
from tests.testbed.fleet import presets


@pytest.fixture(scope="module")
def site(kubernetes_version: str) -> Iterator[sites.Site]:
    for home in fixtures.started(kubernetes_version):
        agent_sandbox.start(home)
        made = sites.of(home, presets.Fleet("warm", ((presets.Rack("hgx-h100", 2),),), presets.DEVICE_PLUGIN))
        made.start((), "--preempt=offer")  # or a Job would not wait beside warm sandboxes
        # A sandbox is ready only with an IP address, which kwok takes from the node's range.
        for number, node in enumerate(home.kubectl("get", "nodes", "-o", "name").split()):
            home.kubectl("patch", node, "-p", json.dumps({"spec": {"podCIDR": f"10.244.{number}.0/24"}}))
        yield made
        print(audit.replayed(made.audit))


def extension(kind: str, name: str, **spec: object) -> JsonDict:
    return {"apiVersion": agent_sandbox.EXTENSIONS, "kind": kind, "metadata": {"name": name}, "spec": spec}


def pool(replicas: int) -> JsonDict:
    return extension("SandboxWarmPool", "coders", replicas=replicas, sandboxTemplateRef={"name": "coder"})


async def warm(team: teams.Team, count: int, claimed: int = 0, waiting: int = 0, but: str = "") -> list[JsonDict]:
    """Wait until so many sandboxes are warm, claimed and waiting. Return the pods of the warm ones, none with the UID `but`."""

    async def ask() -> list[JsonDict]:
        pods = await serving.ready(team, "coder", count + claimed, waiting=waiting)
        own = [
            pod
            for pod in pods
            if well_known.SANDBOX_POOL in pod["metadata"]["labels"] and pod["metadata"]["uid"] != but
        ]
        status = (await team.get(agent_sandbox.EXTENSIONS, "sandboxwarmpools", "coders")).get("status", {})
        return own if len(own) == count == status.get("readyReplicas") else []

    return list(await team.until(ask))


async def test_a_warm_pool_fills_and_refills(team: teams.Team) -> None:
    await team.apply(extension("SandboxTemplate", "coder", podTemplate=serving.template(team, "coder", 4)), pool(2))
    pods = await warm(team, 2)
    assert len({pod["spec"]["nodeName"] for pod in pods}) == 2
    assert all(names.PLANNED_RANK in pod["metadata"]["annotations"] for pod in pods)

    # Two claims fill the cluster. The refill after the third waits until a claim ends.
    for claimed, waiting in ((1, 0), (2, 0), (3, 1)):
        await team.apply(extension("SandboxClaim", f"agent-{claimed}", warmPoolRef={"name": "coders"}))
        await warm(team, 2 - waiting, claimed, waiting)
    await team.delete(agent_sandbox.EXTENSIONS, "sandboxclaims", "agent-3")
    pods = await warm(team, 2, 2)

    # A lost pod or sandbox comes back, although a Job ranks above warm sandboxes.
    await serving.queue_job(team)
    for api_version, plural in (("v1", "pods"), (agent_sandbox.CORE, "sandboxes")):
        await team.delete(api_version, plural, pods[0]["metadata"]["name"])
        pods = await warm(team, 2, 2, but=pods[0]["metadata"]["uid"])

    await team.apply(pool(1))
    await serving.ready(team, "train", 1)
    await warm(team, 1, 2)
    team.kubectl("delete", "sandboxwarmpools,sandboxclaims", "--all", "--wait=false")
