"""Tenant objects on a real control plane."""

from collections import Counter

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.documents.kinds import tenants
from scheduler.core.model import names
from tests.live import teams, work

assert tenants.KIND.resource is not None
PATH = tenants.KIND.resource.path


async def test_two_equal_borrowers_end_within_one_gang_of_each_other(team: teams.Team) -> None:
    top, first, second = (f"{team.name}-{part}" for part in ("top", "first", "second"))
    child = {"parent": top, "namespaces": [team.name]}
    specs: dict[str, JsonDict] = {top: {"quotas": [{"borrowingLimit": 40}]}, first: child, second: child}

    async def shows(tenant: str, **figures: int) -> None:
        async def ask() -> bool:
            status = (await team.api.get(PATH(tenant))).get("status") or {}
            return figures.items() <= status.items()

        await team.until(ask)

    async def bound(without: set[str]) -> dict[str, str]:
        async def ask() -> dict[str, str] | None:
            pods = (pod for pod in await team.pods() if teams.alive(pod) and pod["spec"].get("nodeName"))
            found = {pod["metadata"]["name"]: pod["metadata"]["labels"][names.TENANT] for pod in pods}
            return found if len(found) == 5 and without.isdisjoint(found) else None

        found: dict[str, str] = await team.until(ask)
        return found

    for name, spec in specs.items():
        item = {"apiVersion": names.API_VERSION, "kind": "Tenant", "metadata": {"name": name}, "spec": spec}
        await team.api.create(PATH(), item)
    try:
        await shows(second, used=0)
        await team.create(work.pod(f"first-{number}", labels={names.TENANT: first}) for number in range(10))
        before = await bound(set())
        await team.create(work.pod(f"second-{number}", labels={names.TENANT: second}) for number in range(5))
        await shows(top, used=40, waiting=10)
        for name in before:
            await team.api.delete(team.path("v1", "pods", name), grace_s=0)
        assert sorted(Counter((await bound(set(before))).values()).values()) == [2, 3]
        await shows(top, used=40, borrowed=40, waiting=5)
        heads, row = (line.split() for line in team.kubectl("get", "tenants", top).splitlines())
        assert heads[4:8] == ["NOMINAL", "USED", "BORROWED", "WAITING"] and row[1:7] == [
            "True",
            "Ready",
            "0",
            "40",
            "40",
            "5",
        ]
    finally:
        for name in specs:
            await team.api.delete(PATH(name))
