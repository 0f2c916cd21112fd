"""Claims that are gone from the API, and for which the kubelet never asks again, give their devices back."""

from collections.abc import Callable

from tests.driver import objects
from tests.driver.conftest import Node

type MakeNode = Callable[..., Node]


async def test_a_claim_that_everybody_forgot_is_given_back(make_node: MakeNode) -> None:
    node = make_node()
    async with node.driver() as running, node.kubelet() as calls:
        gone, here = (node.claims.add(objects.claim(i, f"gpu-{i}")) for i in (1, 2))
        await calls.prepare(gone, here)
        del node.claims.objects["default", gone.name]
        rival = node.claims.add(objects.claim(3, "gpu-1"))

        async def sweep() -> str:
            await running.recovery.sweep()
            return (await calls.prepare(rival))[rival.uid].error

        held = "is held by claim default/claim-1"
        assert held in await sweep(), "the pod may just have been deleted by force"
        node.claims.used = {("default", gone.name)}
        assert held in await sweep(), "its container still runs"
        node.claims.used = None
        assert held in await sweep(), "the kubelet does not say"
        node.claims.reachable = False
        await running.recovery.sweep()
        node.claims.reachable, node.claims.used = True, set()
        assert held in await sweep(), "after a silence it must be gone at two sweeps again"
        assert await sweep() == ""
        assert set(running.state.parts.store.read().claims) == {here.uid, rival.uid}


async def test_a_claim_of_the_same_name_is_another_one(make_node: MakeNode) -> None:
    node = make_node()
    async with node.driver() as running, node.kubelet() as calls:
        old = node.claims.add(objects.claim(1, "gpu-1", name="mine"))
        await calls.prepare(old)
        node.claims.add(objects.claim(2, "gpu-2", name="mine"))
        for _ in range(2):
            await running.recovery.sweep()
        assert running.state.parts.store.read().claims == {}
