"""5,000 nodes in a browser."""

from scheduler.endpoints import server
from tests.endpoints import given
from tests.endpoints.console import browser, large_fleets, pictures
from tests.patience import patient

DRAWN_S, FRAME_MS = 2.0, 100.0
"""On a quiet machine with two cores, without a graphics card."""

FRAMES = """new Promise((resolve) => {
    const gaps = [];
    let last = performance.now();
    requestAnimationFrame(function next(now) {
        gaps.push(now - last);
        last = now;
        if (gaps.length < 120) requestAnimationFrame(next);
        else resolve(gaps.sort((a, b) => a - b)[114]);
    });
})"""
"""The time between two frames of which 95 % stay below it."""


async def test_5000_nodes_are_drawn_at_once_and_stay_smooth_while_gangs_start(page: browser.Page) -> None:
    core = large_fleets.machine("fleet_5000")
    for number in range(40):
        large_fleets.start(core, f"ml/gang-{number}", 64)
    async with given.listening(server.Routes(given.decided, also=large_fleets.routes(core))) as url:
        await page.call("Page.navigate", url=f"{url}/console/")
        drawn_ms = await page.until("performance.getEntriesByName('fleet drawn')[0]?.startTime")
        await page.shows("nodes", "#use")
        for number in range(5):
            large_fleets.start(core, f"ml/late-{number}", 64)
        frame_ms = await page.run(FRAMES)
        await page.shows(f"{core.snapshot.free_gpu_count:,} free", "#use")
        await page.click("Running (45)")
        await page.shows("512\t64", "#list")
        await pictures.take(page, "fleet")
        await page.run("for (let step = 0; step < 10; step += 1) document.getElementById('larger').click()")
        names = [shape["text"] for shape in await pictures.painted(page) if shape["kind"] == "text"]
        assert any(name.startswith("gang-") for name in names) and len(names) < 500, "only visible nodes are named"
        await pictures.take(page, "fleet-zoomed")
        await page.call("Page.navigate", url="about:blank")  # it would report that the server is gone
    print(
        f"{len(core.scoring.topology.nodes)} nodes drawn after {drawn_ms:.0f} ms; 95 % of frames in {frame_ms:.0f} ms"
    )
    assert drawn_ms < patient(DRAWN_S) * 1000
    assert frame_ms < patient(FRAME_MS)
