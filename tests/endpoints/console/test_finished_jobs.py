"""Behind the plugin, the tab of finished jobs shows the table of ``kubectl muster history``."""

import asyncio
from pathlib import Path

import pytest

from scheduler.common import scheduler_client
from scheduler.endpoints import server
from scheduler.kubectl import consoles, record_files
from tests.endpoints import given
from tests.endpoints.console import browser, large_fleets, pictures
from tests.kubectl import plugin
from tests.programs.observer import clusters

MARKUP = "<img/src=x/onerror=alert(1)>"


@pytest.mark.regression
async def test_the_tab_has_the_rows_of_history_or_says_why_not(
    page: browser.Page, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = dict(clusters.busy_hour(tmp_path).files())
    files[record_files.TRACE] = files[record_files.TRACE].replace(b"job-c#", f"{MARKUP}#".encode())
    record_files.save(files, tmp_path / "saved")
    heads, *printed = map(str.split, (await plugin.call("history", "--from", tmp_path / "saved")).out.splitlines())

    async def fetch(*_: object) -> record_files.Files:
        if not files:
            raise scheduler_client.Unreachable("the observer is down")
        return files

    monkeypatch.setattr(record_files, "fetch", fetch)
    monkeypatch.setattr(consoles, "FRESH_S", 0)
    routes = large_fleets.routes(large_fleets.machine("fleet_16"))
    async with given.listening(server.Routes(given.decided, also=routes)) as url:
        address: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        serving = asyncio.create_task(consoles.serve(scheduler_client.Location(server=url), 0, address.set_result))
        try:
            await page.call("Page.navigate", url=await address)
            await page.shows("Finished", "#lists")
            await page.click("Finished")
            await page.shows("job/a", "#list")
            await pictures.take(page, "finished")
            shown_heads, *shown = await page.rows("#list tr")
            renamed = [{"NAME": "WORKLOAD", "ENDED": "AGO"}.get(head, head) for head in heads[1:]]
            assert [head.upper() for head in shown_heads] == renamed, "each namespace is its tenant"
            assert [row[1:4] + row[5:] for row in shown] == [row[2:5] + row[6:] for row in reversed(printed)]
            assert sorted(row[0] for row in shown) == [f"gangplacement/{MARKUP}", "job/a", "job/b"]
            assert not any(":" in row[4] for row in shown), "an age, not a timestamp"
            files.clear()
            await page.shows("The record of jobs is not available: the observer is down", "#list")
            await page.call("Page.navigate", url="about:blank")
        finally:
            serving.cancel()
            await asyncio.gather(serving, return_exceptions=True)
