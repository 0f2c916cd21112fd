"""Claims for certain GPUs of a node, by their UUID or index."""

from pathlib import Path

import pytest

from scheduler.common.apiserver import paths
from tests.support import live
from tests.support.cluster_nodes import nodes
from tests.support.statuses import notes


@pytest.mark.parametrize("domain", ["gpu.muster.dev", "gpu.nvidia.com"])
async def test_a_pod_gets_the_gpu_that_it_names_and_no_other(tmp_path: Path, domain: str) -> None:
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await home.start()
        second = (await nodes(home))[1]
        gpu = f"device.attributes['{domain}']"
        for name, selector, count in (
            ("named", f"{gpu}.uuid == 'GPU-{second}-5'", 1),
            ("upper", f"{gpu}.index >= 4 && {gpu}.uuid.startsWith('GPU-{second}-')", 3),
        ):
            await home.create(live.template(name, count, selectors=[{"cel": {"expression": selector}}]))
        await home.create(live.pod("a", claim="named"))
        assert await home.bound("a") == {"a": second}
        await home.create(live.pod("b", claim="upper"))
        await home.bound("b")
        given = await home.claims()
        assert given == {"a": [f"{second}/gpu-5"], "b": [f"{second}/gpu-{i}" for i in (4, 6, 7)]}
        await home.create(live.pod("c", claim="named"))
        assert "GangWaiting" in " ".join(await home.until(lambda: notes(home, "c")))
        await home.api.delete(paths.of("v1", "pods", "default", "a"), grace_s=0)
        assert await home.bound("c") == {"c": second}
