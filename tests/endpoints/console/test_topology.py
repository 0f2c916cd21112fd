"""The drawing of a node agrees with its ResourceSlices and with the claims, on wide and narrow screens.

With MUSTER_REWRITE=1, the first test also redraws the picture in the manual.
"""

import itertools
import os
from pathlib import Path
from typing import Any

import pytest

from scheduler.core.model.machine_models import catalog
from tests.endpoints.console import browser, pictures, scenes
from tests.support import live

BOXES = """[...document.querySelectorAll({!r})].map((each) =>
    ({{...each.getBoundingClientRect().toJSON(), ...each.dataset, text: each.innerText}}))"""


async def boxes(page: browser.Page, selector: str) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = await page.run(BOXES.format(f".tree {selector}"))
    return found


async def contents(page: browser.Page, selector: str) -> set[frozenset[str]]:
    """Return the devices that lie within each of some boxes on the screen."""
    devices = await boxes(page, ".device")
    return {
        frozenset(
            each["device"]
            for each in devices
            if box["left"] <= each["left"] < each["right"] <= box["right"]
            and box["top"] <= each["top"] < each["bottom"] <= box["bottom"]
        )
        for box in await boxes(page, selector)
    }


async def joined_pairs(page: browser.Page) -> set[frozenset[str]]:
    """Return the pairs of GPUs between which an unbroken line is drawn, judging only by positions."""
    gpus, rails, ends = await boxes(page, ".gpu"), await boxes(page, ".rail"), []
    for stub in await boxes(page, ".stub"):
        [gpu] = [each for each in gpus if each["top"] < stub["top"] < each["bottom"]]
        assert abs(stub["left"] - gpu["right"]) < 1
        ends.append((gpu["device"], round(stub["right"]), stub["top"] + stub["height"] / 2))

    def is_drawn(x: int, upper: float, lower: float) -> bool:
        own = [each for each in rails if each["left"] - 1 <= x <= each["right"] + 1]
        return all(
            any(each["top"] - 1 <= y <= each["bottom"] + 1 for each in own) for y in range(int(upper) + 1, int(lower))
        )

    pairs = itertools.combinations(ends, 2)
    return {frozenset((a, b)) for (a, x, y), (b, other, z) in pairs if x == other and is_drawn(x, *sorted((y, z)))}


async def assert_drawn_as_built(page: browser.Page, kind: str, partitioned: int = -1) -> None:
    """Compare the drawing with a machine model. A `partitioned` GPU cannot use its NVLinks."""
    machine = catalog.build_node_of_model(kind, "node")
    devices = {gpu.name: gpu for gpu in machine.gpus} | {nic.device_name: nic for nic in machine.nics}

    def grouped(key: Any) -> set[frozenset[str]]:
        return {frozenset(name for name in devices if key(devices[name]) == key(each)) for each in devices.values()}

    assert await contents(page, ".socket") == grouped(lambda each: machine.sockets[each.numa])
    assert await contents(page, ".branch") == grouped(lambda each: (each.pcie_root, each.pcie_switch.partition("/")[0]))
    links = (link for link in machine.nvlinks if partitioned not in (link.a, link.b))
    assert await joined_pairs(page) == {frozenset((f"gpu-{link.a}", f"gpu-{link.b}")) for link in links}
    assert await page.run("document.documentElement.scrollWidth <= innerWidth")


async def marked(page: browser.Page) -> set[str]:
    return {each["device"] for each in await boxes(page, ".device.selected")}


@pytest.mark.regression
async def test_a_node_shows_nvlinks_partitions_shares_and_failed_gpus_and_marks_a_job(
    tmp_path: Path, page: browser.Page
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        [(_, node)] = home.server.store.of("nodes")
        await scenes.enable_mig(home, "hgx-h100", node, 1)
        await scenes.fail_gpu(home, node, "gpu-3")
        await home.api.create("/apis/resource.k8s.io/v1/deviceclasses", live.device_class("nic.muster.dev", "nic"))
        with_nics = live.template("with-nics", 2)
        nics = {"name": "nics", "exactly": {"deviceClassName": "nic.muster.dev", "count": 2}}
        with_nics["spec"]["spec"]["devices"]["requests"].append(nics)
        quarter = live.template("quarter", 1, capacity={"requests": {"milli": "250"}})
        await home.create(
            with_nics, quarter, scenes.partition("small", "1g.10gb"), scenes.partition("large", "3g.40gb")
        )
        async with scenes.console(home, page):
            claims = {
                "train": "with-nics",
                "embed": "small",
                "rank": "small",
                "chat": "large",
                "lab": "quarter",
                "demo": "quarter",
            }
            for name, claim in claims.items():
                await scenes.running(home, name, 1, claim)
            given = {pod: [each.partition("/")[2] for each in own] for pod, own in (await home.claims()).items()}
            await page.run(f"location.hash = '#/node/{node}'")
            await page.shows("job/demo", ".tree")
            texts = {each["device"]: each["text"].replace("\n", " ") for each in await boxes(page, ".gpu")}
            assert "failed" in texts["gpu-3"] and "25 %job/lab" in texts[given["lab-0"][0]]
            assert all(text in texts["gpu-0"] for text in ("1g.10gbjob/embed", "1g.10gbjob/rank", "3g.40gbjob/chat"))
            assert not await marked(page)
            await pictures.take(page, "topology-node")

            await page.click("job/train", ".tree")
            await page.shows("2 GPUs connected by NVLink, on one socket, each with a NIC on its PCIe switch", "#links")
            assert await marked(page) == set(given["train-0"]) and len(await boxes(page, ".stub.selected")) == 2
            if os.environ.get("MUSTER_REWRITE"):
                (pictures.ROOT / "docs/pictures/console-node.svg").write_text(await pictures.drawing(page, ".topology"))
            for width, scheme in ((1400, "light"), (400, "dark")):
                await page.resize(width, 900)
                await page.prefer(scheme)
                await assert_drawn_as_built(page, "hgx-h100", partitioned=0)
                await page.run("document.getElementById('links').scrollIntoView()")
                await pictures.take(page, f"topology-job-{width}")

            await page.click("job/embed", ".tree")
            await page.shows("1 MIG partition", "#links")
            assert await marked(page) == {"gpu-0"} and "job/embed" in await page.text(".holder.selected")
            shared = await page.colour("[data-colour=shared]")

            async def is_only_its_own_gpu_marked() -> bool:
                return [each["colour"] for each in await pictures.painted(page)].count(shared) == 1

            await home.until(is_only_its_own_gpu_marked)  # A click fetches the details at once, but not the map.
            await page.click(node, "#detail")
            await page.shows("with the devices of job/embed marked", "#detail")
            assert await marked(page) == {"gpu-0"}


@pytest.mark.parametrize("kind", ["a100-pcie-pairs", "a100-pcie-pairs-crossed", "dgx-1v", "l40s-8", "aws-p4d"])
async def test_other_machines_are_drawn_as_they_are_built(tmp_path: Path, page: browser.Page, kind: str) -> None:
    async with live.cluster(tmp_path, f"{kind}=1") as home, scenes.console(home, page):
        [node] = await scenes.running(home, "train", 1, "two")
        await page.run(f"location.hash = '#/node/{node}/default%2Fjob-train'")
        await page.shows("job/train", ".tree")
        assert await marked(page) == {each.partition("/")[2] for each in (await home.claims())["train-0"]}
        for width in (1400, 400):
            await page.resize(width, 900)
            await assert_drawn_as_built(page, kind)
            await pictures.take(page, f"topology-{kind}-{width}")


async def test_a_node_of_the_device_plugin_lists_its_jobs(tmp_path: Path, page: browser.Page) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1@device-plugin") as home, scenes.console(home, page):
        await home.create(live.on_plugin(live.pod("large"), 4), live.on_plugin(live.pod("small"), 1))
        [node] = set((await home.bound("large", "small")).values())
        await page.run(f"location.hash = '#/node/{node}'")
        await page.shows("pod/small", "#detail")
        assert sorted(await page.rows("#detail tbody tr")) == [
            ["pod/large", "default", "4"],
            ["pod/small", "default", "1"],
        ]
        assert "NVLink connects 8 GPUs with each other. The links are assumed" in await page.text("#detail")
        assert "nvidia.com/gpu" not in await page.text("#detail")
        await pictures.take(page, "topology-plugin")
