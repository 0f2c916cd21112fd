"""The console with a team's token, and while the scheduler's leader changes."""

import asyncio
from pathlib import Path

import pytest

from scheduler.common.apiserver import client
from scheduler.programs.service import app, config
from tests.endpoints.console import browser, pictures, scenes
from tests.endpoints.explain.access_rights import Rights
from tests.support import live, standbys
from tests.testbed.machine import ports


@pytest.mark.regression
async def test_a_team_sees_its_own_jobs_and_no_name_of_another_also_under_a_new_leader(
    tmp_path: Path, page: browser.Page, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=2") as home, scenes.console(home, page, protect="explain"):
        monkeypatch.setattr(home.api, "create", Rights(home).answer)
        for name in ("speech", "vision"):
            await scenes.team(home, name)
        await scenes.running(home, "vision-large", space="vision")
        await scenes.running(home, "vision-small", 1, "two", space="vision")
        [node] = await scenes.running(home, "finetune", 1, "two", space="speech")
        await scenes.job(home, "next", space="speech")
        await page.until("document.getElementById('entry')?.open")
        await page.write("speech")
        await page.click("Open", "#entry")
        await look_around(page, node)
        await pictures.take(page, "team")
        await page.run("location.hash = '#/tenant/vision'")
        await page.shows("Your token shows no tenant of this name", "#detail")
        await page.run(f"location.hash = '#/node/{node}/vision%2Fjob-vision-small'")
        await page.shows("another tenant", ".tree")
        assert not await page.text(".tree .selected"), "a guessed name must not reveal where that job runs"

        await home.stop()
        await page.shows("not up to date", "#status")
        await home.start(**home.settings)
        await scenes.running(home, "later", 1, "one", space="speech")
        await page.shows("3 free", "#use")
        await page.until("document.getElementById('problem').hidden")
        await look_around(page, node)
    page.problems.clear()  # the requests without a token or a leader, which the browser logs


async def look_around(page: browser.Page, node: str) -> None:
    """Open each tab and each kind of details, and check that none of them has a name of the other team."""

    async def check(text: str, where: str) -> None:
        await page.shows(text, where)
        assert "vision" not in await page.run("document.body.innerHTML")

    await page.run("location.hash = '#/'")
    await page.until("document.getElementById('detail').hidden")
    await check("used by another tenant", "#legend")
    hidden = await page.colour("[data-colour=hidden]")
    assert [each["colour"] for each in pictures.cells(await pictures.painted(page))].count(hidden) == 10
    for tab, text in (
        ("Running", "job/finetune"),
        ("Tenants", "speech"),
        ("Decisions", "job/next"),
        ("Capacity", "Job speech/next"),
        ("Waiting", "job/next"),
    ):
        await page.click(tab, "[role=tablist]")
        await check(text, "#list")
    await page.click("job/next", "#list")
    await check("GPUs, priority 0)", "#room")
    await page.run(f"location.hash = '#/node/{node}'")
    await check("another tenant", ".tree")
    await page.click("job/finetune", ".tree")
    await check("2 GPUs connected by NVLink", "#links")


async def test_the_page_of_a_standby_goes_on_when_that_replica_takes_over(tmp_path: Path, page: browser.Page) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home, await client.Client.connect(home.kubeconfig) as api:
        await home.api.create("/api/v1/namespaces", {"metadata": {"name": "muster-system"}})
        await home.start(leader_elect=True)
        [node] = await scenes.running(home, "train", 1, "two")
        await scenes.job(home, "next")
        settings = config.Config(port=ports.one(), host="127.0.0.1", protect="nothing")
        second = app.Scheduler(settings, api, "second")
        task = asyncio.create_task(second.run())
        try:
            await standbys.until(home, lambda: second.live)
            await page.call("Page.navigate", url=f"http://127.0.0.1:{settings.port}/console/#/node/{node}")
            await page.shows("this replica is a standby", "#status")
            await page.shows("job/next", "#list")
            await page.click("job/train", ".tree")
            await page.shows("job/train", ".tree .selected")
            await page.click("Running", "[role=tablist]")
            await page.shows("job/train", "#list")
            await home.stop()
            await page.shows("live from second", "#status")
            await page.click("Waiting", "[role=tablist]")
            await page.shows("InsufficientGPUs", "#list")
            await page.shows("2 GPUs connected by NVLink", "#links")
            await page.call("Page.navigate", url="about:blank")
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
    page.problems.clear()  # the requests during the takeover, which the browser logs
