"""Every control of the console does what it says: colours, zoom, tabs, search, addresses and the details of jobs."""

from collections import Counter
from pathlib import Path

import pytest

from scheduler.common.apiserver import paths, timestamps
from scheduler.core.model.names import API_VERSION
from scheduler.kubectl import controls
from tests.endpoints.console import browser, pictures, scenes
from tests.endpoints.explain import jobs
from tests.support import live

TABS = {
    "waiting": "job/next",
    "running": "job/train-1",
    "tenants": "default",
    "decisions": "job/train-1\nstarted",
    "finished": "No jobs have finished yet",
    "reservations": "No nodes are reserved",
    "capacity": "Fragmentation",
}
STATIC_CONTROLS = {"search", "theme", "colours", "smaller", "larger", "whole", "map", "token"}
"""The controls that are operated here and, for the token, in `test_teams.py`."""


async def colours_of_cells(page: browser.Page) -> Counter[str]:
    return Counter(each["colour"] for each in pictures.cells(await pictures.painted(page)))


async def cell_width(page: browser.Page) -> float:
    return float(pictures.cells(await pictures.painted(page))[0]["width"])


@pytest.mark.regression
async def test_every_control_works(home: live.Cluster, page: browser.Page) -> None:
    await scenes.running(home, "train-10", 4)
    [node, _] = await scenes.running(home, "train-1", 2)
    await scenes.job(home, "next", 3)
    suspended = jobs.job("paused", 1)
    await home.manage()
    suspended["spec"]["suspend"] = True
    await home.api.create(paths.of("batch/v1", "jobs", "default"), suspended)
    await page.shows("job/paused", "#list")
    await page.shows("16 free", "#use")
    ids = "[...document.querySelectorAll(':is(button, input, select, canvas)[id]')].map(({id}) => id)"
    assert set(await page.run(ids)) == STATIC_CONTROLS | {f"tab-{name}" for name in TABS}, "a control has no test"
    for operate in (choose_colours, zoom_and_change_the_theme, open_tabs):
        await operate(page)
    await search(page, node)
    await open_incomplete_addresses(page)


async def choose_colours(page: browser.Page) -> None:
    assert sorted((await colours_of_cells(page)).values()) == [16, 48]
    await page.select("#colours", "workload")
    await page.shows("job/train-10", "#key")
    swatches = [await page.colour(f"#key li:nth-child({row}) i") for row in (1, 2)]
    assert [(await colours_of_cells(page))[each] for each in swatches] == [32, 16]
    await pictures.take(page, "by-workload")
    await page.select("#colours", "memory")
    await page.shows("Memory use is unknown", "#memory")
    assert (await colours_of_cells(page)).total() == 64 and await page.text("#key") == ""
    await page.select("#colours", "tenant")
    await page.shows("default", "#key")


async def zoom_and_change_the_theme(page: browser.Page) -> None:
    fitted = await cell_width(page)
    await page.click("\N{MINUS SIGN}", ".tools")
    smaller = await cell_width(page)
    await page.click("+", ".tools")
    assert fitted > smaller < await cell_width(page)
    zoomed_panel = await page.run("scroller.clientWidth")
    await page.click("Fit", ".tools")
    assert await cell_width(page) == fitted
    assert await page.run("scroller.clientWidth") == zoomed_panel, "the scrollbar changes the width of the map"
    backgrounds = []
    for theme in ("dark", "light", "system"):
        await page.click("Theme", "header")
        await page.shows(theme, "#theme")
        backgrounds.append((await pictures.painted(page))[0]["colour"])
    assert backgrounds == ["#1d2125", "#ffffff", "#ffffff"]
    await page.click("GPU-hours", "header")
    for text, since in (("Day", "1d"), ("30 days", "30d"), ("Week", "7d")):
        await page.click(text, "#detail")
        await page.until(f"location.hash === '#/usage/{since}' && document.getElementById('hours') !== null")
    await page.click("Close", "#detail")
    await page.until("document.getElementById('detail').hidden")


async def open_tabs(page: browser.Page) -> None:
    for name, text in TABS.items():
        await page.click(name.capitalize(), "[role=tablist]")
        await page.shows(text, "#list")
    await page.press("ArrowLeft")
    await page.press("ArrowLeft")
    await page.select("#colours", "workload")
    assert await page.run("location.search") == "?tab=finished&colours=workload"
    await page.run("window.isOld = true")
    await page.call("Page.reload")
    await page.until("!window.isOld")
    await page.shows(TABS["finished"], "#list")
    await page.shows("job/train-10", "#key")


async def search(page: browser.Page, node: str) -> None:
    for wanted, heading in (
        ("train-1", "job/train-1"),
        (node, f"Node {node}"),
        ("job/train-10", "job/train-10"),
        ("default", "Tenant default"),
        ("paused", "job/paused"),
        ("default/next", "job/next"),
    ):
        await page.press("/")
        await page.write(wanted)
        await page.press("Enter")
        await page.until(f"document.querySelector('#detail h2')?.innerText === {heading!r}")
        await page.press("Escape")
        await page.until("document.getElementById('detail').hidden")
    await page.press("/")
    await page.write("job/nobody")
    await page.press("Enter")
    assert "No match" in await page.run("document.getElementById('search').validationMessage")


async def open_incomplete_addresses(page: browser.Page) -> None:
    for address, form in (("#/node/", "#/node/NAME"), ("#/gang", "#/gang/NAMESPACE"), ("#/tenant", "#/tenant/NAME")):
        await page.run(f"location.hash = {address!r}")
        await page.shows(f"This address is incomplete. Use the search, or write {form}", "#detail")


async def test_the_victim_of_a_preemption_is_terminating_and_says_so_first(tmp_path: Path, page: browser.Page) -> None:
    async with live.cluster(tmp_path, "hgx-h100=2") as home, scenes.console(home, page):
        await scenes.running(home, "victim", 2, terminationGracePeriodSeconds=live.LONG_S)
        await scenes.job(home, "urgent", 1, "two", priority=1000)
        terminating = await page.colour("[data-colour=terminating]")

        async def is_drawn() -> bool:
            return (await colours_of_cells(page))[terminating] == 14

        await page.shows("2 nodes", "#use")
        await home.until(is_drawn)
        await page.run("location.hash = '#/gang/default/gang/victim'")
        await page.shows("Evicted less than 1 min ago", "#detail .answer")
        assert "0 of 2 placed, 2 terminating" in await page.text("#detail")
        assert "Ended" not in await page.text("#detail")
        await pictures.take(page, "evicted")


@pytest.mark.parametrize(
    ("phase", "outcome"), [("Succeeded", "its pods have succeeded"), ("Failed", "a pod has failed")]
)
async def test_a_finished_job_says_how_it_has_ended(
    home: live.Cluster, page: browser.Page, phase: str, outcome: str
) -> None:
    await scenes.running(home, "train")
    await home.api.patch(paths.of("v1", "pods", "default", "train-0", "status"), {"status": {"phase": phase}})
    condition = {"type": "Complete" if phase == "Succeeded" else phase, "status": "True"}
    await home.api.patch(
        paths.of("batch/v1", "jobs", "default", "train", "status"), {"status": {"conditions": [condition]}}
    )
    await page.click("Finished")
    await page.click("job/train", "#list")
    await page.shows(outcome, "#why")


async def test_no_running_job_blocks_one_that_is_held_or_stopped(home: live.Cluster, page: browser.Page) -> None:
    await scenes.running(home, "train", 8)
    await scenes.job(home, "next")
    await page.click("job/next", "#list")
    await page.shows("job/train (64 GPUs", "#room")
    await controls.stop(home.api, "default", "")
    await page.shows("nothing that is running, because new starts are stopped", "#room")


async def test_a_cordoned_full_node_is_marked_and_the_capacity_adds_up(home: live.Cluster, page: browser.Page) -> None:
    [full] = await scenes.running(home, "train")
    await home.api.patch(f"/api/v1/nodes/{full}", {"spec": {"unschedulable": True}})
    idle = next(name for _, name in home.server.store.of("nodes") if name != full)
    spec = {"maintenance": True, "domains": [idle], "start": timestamps.timestamp(timestamps.now()), "duration": "1h"}
    item = {"apiVersion": API_VERSION, "kind": "Reservation", "metadata": {"name": "pdu"}, "spec": spec}
    await home.api.create(paths.of(API_VERSION, "reservations"), item)
    await page.click("Capacity")
    await page.shows("Idle in maintenance\n8", "#list")
    total, *parts = await page.run("[...document.querySelectorAll('#list dd')].map((each) => parseInt(each.innerText))")
    assert total == sum(parts) == 64
    shapes = await pictures.painted(page)
    assert [each["colour"] for each in shapes if each["kind"] == "stroke"] == [
        await page.colour("[data-colour=closed]")
    ]
    assert f"{full} \N{CIRCLED DIVISION SLASH}" in [each.get("text") for each in shapes]
    await pictures.take(page, "cordoned")


async def test_a_narrow_screen_shows_the_heading_and_keeps_tables_scrolled(
    home: live.Cluster, page: browser.Page
) -> None:
    await page.resize(400, 740)
    await scenes.running(home, "train", 8)
    await scenes.job(home, "next")
    await page.shows("job/next", "#list")
    await page.run("document.querySelector('#list .wide').scrollLeft = 60")
    await scenes.job(home, "later")
    await page.shows("job/later", "#list")
    assert await page.run("document.querySelector('#list .wide').scrollLeft") == 60
    await page.click("job/later", "#list")
    await page.shows("job/later", "#detail h2")
    assert 0 <= await page.run("document.querySelector('#detail h2').getBoundingClientRect().top") < 200
