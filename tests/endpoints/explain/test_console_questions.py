"""What the console asks, without a browser; every answer is valid by the served document."""

from pathlib import Path

from starlette import routing
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from scheduler.endpoints import server
from tests.endpoints import given
from tests.endpoints.explain import questions
from tests.support import live


async def gang(home: live.Cluster, name: str, size: int) -> None:
    await home.create(*(live.pod(f"{name}-{i}", name, size) for i in range(size)))


async def test_a_gang_that_waits_learns_who_would_have_to_go_for_capacity_or_quota(
    home: live.Cluster, tmp_path: Path
) -> None:
    asker, quotas = questions.Asker(questions.free_port()), tmp_path / "quotas.yaml"
    tenants = "[{name: default, nominal: 24}]"
    quotas.write_text(f"apiVersion: muster.dev/v1alpha1\nkind: Quotas\nspec: {{tenants: {tenants}}}\n")

    async def room(text: str) -> None:
        """Wait until the gang `next` is known to wait, and for that reason."""

        async def ask() -> bool:
            return text in (await asker.ask("/explain/room/default/gang/next"))["text"]

        await home.until(ask)

    await home.start(port=asker.port)
    await gang(home, "first", 3)
    await home.bound("first-0", "first-1", "first-2")
    await gang(home, "next", 2)
    await room("it would fit without: default/gang-first")
    await home.stop()
    await home.start(port=asker.port, quotas=str(quotas))
    await room("it would fit without: default/gang-first")
    news = await asker.ask("/explain/overview")
    assert [(tenant["tenant"], tenant["quota"], tenant["gpuMilli"]) for tenant in news["tenants"]] == [
        ("default", 24, 24_000)
    ]
    assert [line["name"] for line in news["waiting"]] == ["gang-next"] and news["totalWaiting"] == 1
    running = [(each["gang"], each["pods"], each["gpus"], each["nodes"]) for each in news["running"]]
    assert running == [("default/gang-first", 3, 24, 3)] and news["totalRunning"] == 1


async def test_a_node_shows_its_devices_with_their_gangs(home: live.Cluster, asker: questions.Asker) -> None:
    await gang(home, "train", 1)
    name = (await home.bound("train-0"))["train-0"]
    node = await asker.ask(f"/explain/nodes/{name}")
    assert [device["gangs"] for device in node["devices"]] == [["default/gang-train"]] * 8
    assert node["links"] and node["use"]["free"] == 0 and not any(device["failed"] for device in node["devices"])
    assert "not available to Muster" in (await asker.ask("/explain/nodes/nobody", status=404))["detail"]


async def test_the_memory_use_of_gpus_comes_from_prometheus(home: live.Cluster) -> None:
    samples: list[dict[str, object]] = []

    async def query(request: Request) -> Response:
        assert "DCGM_FI_DEV_FB_USED" in request.query_params["query"]
        return JSONResponse({"status": "success", "data": {"resultType": "vector", "result": samples}})

    prometheus = server.Routes(given.decided, also=(routing.Route("/api/v1/query", query),))
    async with given.listening(prometheus) as url:
        for address, problem in (("", "--prometheus"), (f"{url}/wrong", "the scheduler's log says why"), (url, "")):
            asker = questions.Asker(questions.free_port())
            await home.start(port=asker.port, prometheus=address)
            assert home.scheduler is not None and home.scheduler.loop is not None
            node = home.scheduler.loop.machine.snapshot.topology.nodes[0]
            half = node.gpus[0].model.memory_mib // 2
            samples[:] = [{"metric": {"UUID": node.gpus[0].uuid}, "value": [0.5, str(half)]}]
            memory = await asker.ask("/explain/memory")
            assert memory["nodes"][:1] == ([] if problem else [[50] + [-1] * 7]) and problem in memory["problem"]
            devices = (await asker.ask(f"/explain/nodes/{node.name}"))["devices"]
            assert [device["memoryUsedMib"] for device in devices[:2]] == [None if problem else half, None]
            await home.stop()
