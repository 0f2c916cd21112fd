"""The console in a real browser, before a whole scheduler."""

import asyncio
import colorsys
from collections import Counter

import pytest

from scheduler.common.apiserver import client, paths, timestamps
from scheduler.core.gang import events
from scheduler.core.model.names import API_VERSION, MAY_BORROW, TENANT
from scheduler.endpoints import server
from scheduler.endpoints.explain import history
from scheduler.kubectl import controls
from tests.core.placement import fleets
from tests.endpoints import given
from tests.endpoints.console import browser, large_fleets, pictures, scenes
from tests.support import calendars, live

MARKUP = "<img src=x onerror=document.title='run'>"


async def gang(home: live.Cluster, name: str, size: int, **settings: str) -> None:
    await home.create(*(live.pod(f"{name}-{i}", name, size, **settings) for i in range(size)))


@pytest.mark.proof
async def test_one_click_leads_from_a_gang_that_waits_to_its_reason_and_to_what_blocks_it(
    home: live.Cluster, page: browser.Page
) -> None:
    await gang(home, "train", 7)
    await home.bound(*(f"train-{i}" for i in range(7)))
    await gang(home, "next", 3)
    await page.shows("8 free", "#use")
    await page.click("gang-next", "#list")
    await page.shows("16 more GPUs in the cluster", "#detail")
    await page.shows("gangplacement/gang-train (56 GPUs", "#room")
    assert "Estimated start\nunknown" in await page.text("#detail")
    await page.click("gangplacement/gang-train", "#room")
    await page.shows("gpu-0 gpu-1 gpu-2 gpu-3", "#detail")
    await pictures.take(page, "gang")


async def test_fifteen_waiting_workloads_fit_on_a_screen_beside_a_map_that_fills_its_panel(
    home: live.Cluster, page: browser.Page
) -> None:
    await page.resize(1440, 900)
    await gang(home, "train", 8)
    await page.shows("0 free", "#use")
    names = [f"a-long-name-of-an-experiment-{letter}{letter}" for letter in "abcdefghijklmno"]
    for name in names:
        await gang(home, name, 1, expected_seconds="5400")
    await page.until("document.querySelector('.queue tr:nth-child(15)')?.innerText.includes('InsufficientGPUs')")
    await pictures.take(page, "queue")
    rows = await page.run("""[...document.querySelectorAll(".queue tbody tr")].map((row) =>
        [row.getBoundingClientRect().bottom, row.getBoundingClientRect().right, row.cells[0].innerText])""")
    assert [position for _, _, position in rows] == [str(number) for number in range(1, 16)]
    assert max(bottom for bottom, _, _ in rows) < 900
    assert rows[0][1] <= await page.run("document.getElementById('list').getBoundingClientRect().right")
    assert "1h30m" in await page.text(".queue")
    background, *_ = shapes = await pictures.painted(page)
    for start, length in (("x", "width"), ("y", "height")):
        assert max(each[start] + each[length] for each in pictures.cells(shapes)) > 0.75 * background[length]


async def test_tenants_have_a_colour_each_and_bars_that_are_scaled_to_the_quota(
    home: live.Cluster, page: browser.Page
) -> None:
    for name, nominal, pods in (("speech", 32, 2), ("vision", 16, 3)):
        spec = {"quotas": [{"nominal": nominal}]}
        item = {"apiVersion": API_VERSION, "kind": "Tenant", "metadata": {"name": name}, "spec": spec}
        await home.api.create(paths.of(API_VERSION, "tenants"), item | {"spec": spec | {"namespaces": ["default"]}})
        for number in range(pods):
            pod = live.pod(f"{name}-{number}")
            pod["metadata"].setdefault("labels", {})[TENANT] = name
            pod["metadata"].setdefault("annotations", {})[MAY_BORROW] = "true"
            await home.create(pod)
    await page.shows("24 of 16, 8 borrowed", "#key")
    await page.shows("16 of 32", "#key")
    await controls.stop(home.api, "speech", "")
    await page.click("Tenants")
    await page.shows("speech Stopped", "#list")
    assert "vision Stopped" not in await page.text("#list")
    await pictures.take(page, "tenants")
    half, over = await page.run("""[...document.querySelectorAll("#list .bar")].map((bar) =>
        Object.fromEntries([...bar.children].map((part) => [part.className, part.getBoundingClientRect().width])))""")
    quota = half["quota"]
    assert half == pytest.approx({"quota": quota, "used": quota / 2}, abs=1)
    assert over == pytest.approx({"quota": quota, "used": quota, "borrowed": quota / 2}, abs=1)
    assert sorted(Counter(each["colour"] for each in pictures.cells(await pictures.painted(page))).values()) == [
        16,
        24,
        24,
    ]


async def test_gpu_hours_are_plotted(home: live.Cluster, page: browser.Page) -> None:
    await gang(home, "train", 3)
    await page.shows("40 free", "#use")
    await page.click("GPU-hours", "header")
    await page.until("document.querySelector('#hours [data-hours=used]')?.getBoundingClientRect().height > 0")
    await page.shows("Idle hours are not measured", "#detail")
    assert (await page.text(".axis.gpus")).endswith("GPUs") and (await page.text(".axis.time")).count(":") == 3
    await pictures.take(page, "usage")


async def test_excluded_and_reserved_nodes_do_not_look_free(home: live.Cluster, page: browser.Page) -> None:
    cordoned, booked = "sim-b00-r00-n00", "sim-b00-r00-n01"
    await home.api.patch(f"/api/v1/nodes/{cordoned}", {"spec": {"unschedulable": True}})
    spec = {"maintenance": True, "domains": [booked], "start": timestamps.timestamp(timestamps.now()), "duration": "1h"}
    item = {"apiVersion": API_VERSION, "kind": "Reservation", "metadata": {"name": "pdu"}, "spec": spec}
    await home.api.create(paths.of(API_VERSION, "reservations"), item)
    await page.shows("48 free, 0 failed, 8 reserved, 8 on excluded nodes", "#use")
    colours = Counter(each["colour"] for each in pictures.cells(await pictures.painted(page)))
    assert colours["#dfe5e1"] == 48, "only these have the colour of free GPUs"

    await gang(home, "train", 3)
    made = await home.api.get(f"/api/v1/nodes/{booked}")  # The pods would be collected unless their owner's UID exists.
    owner = {
        "apiVersion": "apps/v1",
        "kind": "ReplicaSet",
        "name": "chat-d5b4",
        "uid": made["metadata"]["uid"],
        "controller": True,
    }
    for number in range(3):
        pod = live.pod(f"chat-{number}")
        pod["metadata"] |= {"labels": {"pod-template-hash": "d5b4"}, "ownerReferences": [owner]}
        pod["spec"]["nodeSelector"] = {"kubernetes.io/hostname": cordoned}
        await home.create(pod)
    await page.shows("deployment/chat\n\N{MULTIPLICATION SIGN} 3", "#list")
    await page.shows("24\tnot needed by any waiting gang", "#free")
    await pictures.take(page, "free")
    await page.run(f"location.hash = '#/node/{cordoned}'")
    await page.shows("kubectl uncordon", "#detail")
    assert "healthy" not in await page.text("#detail")
    await pictures.take(page, "excluded")


async def test_the_map_names_nodes_and_gangs_and_frames_the_nearest_rack(
    home: live.Cluster, page: browser.Page
) -> None:
    await page.resize(1200, 720)
    nodes = sorted(item["metadata"]["name"] for item in (await home.api.list("/api/v1/nodes"))[0])
    for number, node in enumerate(nodes):
        labels = {"metadata": {"labels": {"muster.dev/rack": f"rack-{number // 4}"}}}
        await home.api.patch(f"/api/v1/nodes/{node}", labels, client.MERGE)

    async def has_racks() -> bool:
        names = [shape.get("text") for shape in await pictures.painted(page)]
        return "rack-1" in names and "sim-b00-r00" not in names

    await home.until(has_racks)
    for name, size in (("pretrain", 3), ("finetune", 2)):
        await gang(home, name, size, required_level="rack")
        bound = await home.bound(*(f"{name}-{i}" for i in range(size)))
    await gang(home, "next", 3, required_level="rack")
    await page.shows("24 free", "#use")
    await page.shows("Waiting (1)", "#lists")
    await page.click("Running (2)")
    await page.shows("Elapsed", "#list")
    assert sorted(row[:5] for row in await page.rows()) == [
        ["gangplacement/gang-finetune", "default", "0", "16", "2"],
        ["gangplacement/gang-pretrain", "default", "0", "24", "3"],
    ]
    texts = [shape.get("text") for shape in await pictures.painted(page)]
    assert set(nodes) <= set(texts) and (texts.count("gang-pretrain"), texts.count("gang-finetune")) == (3, 2)
    await pictures.take(page, "running")
    background, *_ = shapes = await pictures.painted(page)
    assert max(each["x"] + each["width"] for each in pictures.cells(shapes)) > 0.75 * background["width"]

    await page.click("Waiting (1)")
    await page.click("gang-next", "#list")
    await page.shows("gangplacement/gang-finetune (16 GPUs", "#room")
    shapes = await pictures.painted(page)
    [frame] = [shape for shape in shapes if shape["kind"] == "stroke"]
    framed = {
        shape["text"]
        for shape in shapes
        if shape.get("text") in nodes
        and 0 < shape["x"] - frame["x"] < frame["width"]
        and 0 < shape["y"] - frame["y"] < frame["height"]
    }
    assert len(framed) == 4 and framed > set(bound.values())
    assert shapes[-1]["text"] == "Closest fit: needs capacity for 1 more pod"
    first = "[...document.querySelectorAll('#detail table')[0].querySelectorAll('td:first-child')]"
    assert await page.run(f"{first}.map((cell) => cell.innerText.split(' ')[0])") == ["rack"] * 2 + ["node"] * 5
    await pictures.take(page, "waiting")
    await page.press("Escape")
    await page.until("document.getElementById('detail').hidden")
    assert not [shape for shape in await pictures.painted(page) if shape["kind"] == "stroke"]


async def test_no_gang_has_a_colour_like_that_of_shared_or_failed_gpus(page: browser.Page) -> None:
    def hue(colour: str) -> float:
        return 360 * colorsys.rgb_to_hsv(*bytes.fromhex(colour[1:]))[0]

    core = large_fleets.machine("fleet_16")
    for number in range(64):
        large_fleets.start(core, f"ml/{MARKUP[:4]}{number}", 1, gpus=2)
    async with given.listening(server.Routes(given.decided, also=large_fleets.routes(core))) as url:
        await page.call("Page.navigate", url=f"{url}/console/")
        await page.shows("0 free", "#use")
        await page.click("Running (64)")
        await page.shows("gangplacement/<img63", "#list")
        await page.select("#colours", "workload")
        for scheme in ("light", "dark"):
            await page.prefer(scheme)
            gangs = {each["colour"] for each in pictures.cells(await pictures.painted(page))}
            assert len(gangs) > 50
            for meaning in ("shared", "failed"):
                legend = hue(await page.colour(f"[data-colour={meaning}]"))
                assert min(180 - abs(abs(hue(colour) - legend) - 180) for colour in gangs) > 30
            await pictures.take(page, f"many-{scheme}")
        await page.call("Page.navigate", url="about:blank")


async def test_the_page_follows_gangs_from_their_start_to_their_end(home: live.Cluster, page: browser.Page) -> None:
    await gang(home, "train", 2)
    await page.shows("48 free", "#use")
    await page.click("Decisions")
    await page.shows("gangplacement/gang-train\nstarted", "#list")
    await pictures.take(page, "decisions")
    for name in ("train-0", "train-1"):
        await home.api.delete(f"/api/v1/namespaces/default/pods/{name}", grace_s=0)
    await page.shows("64 free", "#use")
    await page.click("Finished")
    await page.shows("the scheduler remembers", "#list")
    await page.shows("gang-train", "#list")
    assert [(row[3], row[-1]) for row in await page.rows()] == [("16", "Ended")]
    await page.click("gang-train", "#list")
    await page.shows("Ended", "#detail")


async def test_the_calendar_lists_reservations(home: live.Cluster, page: browser.Page) -> None:
    await calendars.reserve(home)
    await page.shows("Reservations (1)", "#lists")
    await page.click("Reservations (1)")
    await page.shows("for tenant vision", "#list")
    await page.shows("16 GPUs on 2 nodes", "#list")


async def test_what_users_write_is_shown_as_text(home: live.Cluster, page: browser.Page) -> None:
    await gang(home, "odd", 1, required_level=MARKUP)
    await page.until(f"document.querySelector('.queue td:last-child span')?.title.includes({MARKUP!r})")
    await page.click("gang-odd", "#list")
    await page.shows(MARKUP, "#detail")
    assert await page.run("document.title + document.querySelectorAll('img').length") == "Muster0"


@pytest.mark.regression
async def test_a_device_leads_to_its_gang_and_the_keyboard_to_each_node(home: live.Cluster, page: browser.Page) -> None:
    await gang(home, "train", 8)
    await home.bound(*(f"train-{i}" for i in range(8)))
    await page.shows("0 free", "#use")
    x, y, size = await page.until(
        """(() => { const box = document.getElementById("map").getBoundingClientRect();
        return box.width && [box.x, box.y, document.getElementById("scroller").clientHeight]; })()"""
    )
    await page.until(f"""(() => {{ const map = document.getElementById("map");
        for (let y = 0; y < {size}; y += 4) {{
            map.dispatchEvent(new PointerEvent("pointermove", {{ clientX: {x} + 12, clientY: {y} + y }}));
            if (document.getElementById("pointed").innerText.includes("GPU 0: gangplacement/")) return window.hit = y + 4;
        }} }})()""")
    await page.point(x + 12, y + await page.run("window.hit"))
    await page.shows("gang-train", "#detail h2")
    await page.press("Escape")
    await page.until("document.getElementById('detail').hidden")
    await page.until("document.activeElement.id === 'map'")
    await page.press("ArrowRight")
    await page.press("ArrowRight")
    pointed = await page.text("#pointed")
    await page.press("Enter")
    await page.shows(f"Node {pointed.partition(',')[0]}", "#detail")
    await page.shows("healthy", "#detail")
    await pictures.take(page, "node")


@pytest.mark.regression
async def test_the_page_needs_neither_a_right_clock_nor_a_place_to_keep_things(page: browser.Page) -> None:
    await page.call(
        "Page.addScriptToEvaluateOnNewDocument",
        source="""const now = Date.now;
        window.aheadMs = 5 * 3_600_000;
        Date.now = () => now() + window.aheadMs;
        for (const name of ["localStorage", "sessionStorage"])  // as where cookies are blocked
            Object.defineProperty(window, name, { get() { throw new DOMException("denied", "SecurityError"); } });""",
    )
    core, past = large_fleets.machine("fleet_16"), history.History()
    submitted = events.GangSubmitted(fleets.workers(2, "default/train", gpus=8))
    past.decided(submitted, core.handle(submitted, core.now + 1), 0.0)
    face = server.Routes(given.decided, also=large_fleets.routes(core, past=past))
    async with given.listening(face) as url:
        await page.call("Page.navigate", url=f"{url}/console/")
        await page.shows("16 nodes", "#use")
        await page.click("Decisions")
        await page.shows("less than 1 min ago", "#list")
        await page.run(f"location.hash = '#/node/{core.scoring.topology.nodes[0].name}'")
        await page.shows("0 of 8 GPUs free", "#detail")
        await page.run("window.aheadMs = 0")  # somebody sets the clock right
        asked = "performance.getEntriesByType('resource').filter(({name}) => name.includes('explain/nodes/'))"
        await page.until(f"{asked}.length > 1")
        await page.call("Page.navigate", url="about:blank")


async def test_high_contrast_keeps_the_colours_of_the_map(page: browser.Page) -> None:
    core = large_fleets.machine("fleet_16")
    async with given.listening(server.Routes(given.decided, also=large_fleets.routes(core))) as url:
        await page.prefer("active", "forced-colors")
        await page.call("Page.navigate", url=f"{url}/console/")
        await page.shows("16 nodes", "#use")
        filled = "document.querySelectorAll('[data-colour]:not([data-colour=closed])')"  # that one is only a frame
        inks = f"[...{filled}].map((each) => getComputedStyle(each).backgroundColor)"
        assert await page.run(f"new Set({inks}).size") == await page.run(f"{inks}.length") == 11
        await page.call("Page.navigate", url="about:blank")


@pytest.mark.regression
async def test_a_screen_reader_hears_each_answer_and_nothing_twice(home: live.Cluster, page: browser.Page) -> None:
    await page.run("""window.said = [];
        for (const each of document.querySelectorAll("[role=status], [role=alert], output"))
            new MutationObserver(() => said.push(each.textContent)).observe(each, { childList: true });""")
    await gang(home, "big", 9)
    await page.click("gang-big", "#list")
    await page.until("document.activeElement.id === 'detail'")
    await page.call("Accessibility.enable")
    nodes = (await page.call("Accessibility.getFullAXTree"))["nodes"]
    [name] = [node["name"]["value"] for node in nodes if "gang-big: " in node.get("name", {}).get("value", "")]
    assert await page.text("#why") in name
    asked = "performance.getEntriesByType('resource').filter(({name}) => name.includes('overview'))"
    await page.until(f"{asked}.length > 5")
    assert await page.run("said") == [], "nothing has changed"
    await home.stop()
    async with asyncio.timeout(browser.WAIT_S):
        while len(page.problems) < 3:  # each question that fails is one
            await asyncio.sleep(0.1)
    assert sorted(await page.run("said")) == ["The scheduler is not responding. Retrying.", "not up to date"]
    page.problems.clear()


async def test_a_failed_gpu_is_marked_with_its_taint(home: live.Cluster, page: browser.Page) -> None:
    node = sorted(item["metadata"]["name"] for item in (await home.api.list("/api/v1/nodes"))[0])[0]
    await scenes.fail_gpu(home, node, "gpu-3")
    await page.shows("63 free, 1 failed", "#use")
    await page.run("document.getElementById('search').focus()")
    await page.write(f"node {node}")
    await page.press("Enter")
    await page.shows("gpu.muster.dev/xid=79:NoSchedule", "#detail")


async def test_dark_systems_and_narrow_screens_are_served(home: live.Cluster, page: browser.Page) -> None:
    await gang(home, "train", 3)
    await page.shows("40 free", "#use")
    colours = []
    for scheme in ("light", "dark"):
        await page.prefer(scheme)
        colours.append(await page.run("getComputedStyle(document.body).backgroundColor"))
        await pictures.take(page, f"{scheme}")
    assert colours == ["rgb(251, 251, 249)", "rgb(20, 23, 26)"]
    await page.resize(360, 740)
    await page.until("document.documentElement.scrollWidth <= 360")
    await page.click("Capacity")
    await page.shows("Fragmentation", "#list")
    assert await page.run("document.documentElement.scrollWidth") <= 360
    await pictures.take(page, "narrow")


@pytest.mark.regression
async def test_a_gang_far_back_in_a_long_queue_is_found_and_counted(home: live.Cluster, page: browser.Page) -> None:
    # The page lists the first 200; with one, three gangs are a long queue.
    await page.run("""(() => { const ask = window.fetch; window.fetch = (url, ...more) => {
        const address = new URL(url);
        if (address.pathname.endsWith("overview")) address.searchParams.set("limit", "1");
        return ask(address, ...more); }; })()""")
    await gang(home, "train", 8)
    await page.shows("0 free", "#use")
    for name in ("first", "second", "third"):
        await gang(home, name, 1)
    await page.shows("2 more gangs further back", "#list")
    await page.click("Tenants")
    await page.click("default", "#list")
    await page.shows("2 more, further back in the queue", "#detail")
    for name in ("first", "second", "third"):
        await page.run("document.getElementById('search').focus()")
        await page.write(f"default/{name}")
        await page.press("Enter")
        await page.shows(f"gang-{name}", "#detail h2")
    await page.run("document.getElementById('search').focus()")
    await page.write("nobody")
    await page.press("Enter")
    await page.until("document.getElementById('search').validationMessage.includes('namespace/name')")


async def test_the_map_shows_how_full_the_memory_is_and_reports_where_nobody_knows(page: browser.Page) -> None:
    core = large_fleets.machine("fleet_16")
    [first, second, *_] = core.scoring.topology.nodes[0].gpus
    size = first.model.memory_mib
    large_fleets.start(core, "ml/train", 16)
    known = large_fleets.Known(**{first.uuid: size // 2, second.uuid: 0})
    for memory, text in (
        (known, "filled to the share of GPU memory in use"),
        (None, "the scheduler has no address"),
    ):
        face = server.Routes(given.decided, also=large_fleets.routes(core, memory))
        async with given.listening(face) as url:
            await page.call("Page.navigate", url=f"{url}/console/")
            await page.shows("16 nodes", "#use")
            await page.select("#colours", "memory")
            await page.shows(text, "#memory")
            shapes, used = await pictures.painted(page), await page.colour("[data-colour=gang]")
            filled = [each["height"] for each in shapes if each["colour"] == used and each["height"]]
            assert filled == ([pictures.cells(shapes)[0]["height"] / 2] if memory else [])
            await pictures.take(page, f"memory-{'known' if memory else 'unknown'}")
            await page.run(f"location.hash = '#/node/{core.scoring.topology.nodes[0].name}'")
            await page.shows("unknown", "#detail")
            assert (f"{round(size / 2048)} GiB" in await page.text("#detail")) == bool(memory)
            await page.call("Page.navigate", url="about:blank")
