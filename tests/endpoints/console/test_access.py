"""Who may see what in the console."""

import asyncio
from pathlib import Path

import aiohttp
import pytest
from starlette import middleware, responses, routing
from starlette.requests import Request

from scheduler.common import scheduler_client
from scheduler.common.apiserver import access, client
from scheduler.common.apiserver.token_reviews import Reviews
from scheduler.endpoints import server
from scheduler.kubectl import consoles
from scheduler.programs.service.replica import readers
from tests.endpoints import given
from tests.endpoints.console import browser, large_fleets
from tests.support import token_reviews


async def test_the_page_asks_for_a_token_and_shows_nothing_without(page: browser.Page) -> None:
    api_server, core = token_reviews.ApiServer(), large_fleets.machine("fleet_16")
    async with (
        given.listening(server.Routes(given.decided, also=(api_server.route(),))) as home,
        client.Client(access.Access(home)) as api,
    ):
        guard = middleware.Middleware(readers.Guard, readers=readers.Readers(Reviews(api)))
        face = server.Routes(given.decided, also=large_fleets.routes(core), middleware=(guard,))
        async with given.listening(face) as url:
            await page.call("Page.navigate", url=f"{url}/console/")
            await page.until("document.getElementById('entry')?.open")
            assert await page.text("#use") == ""
            await page.write("“reads”")  # no header can carry these quotation marks
            await page.press("Enter")
            assert await page.run("document.getElementById('token').validity.patternMismatch"), (
                "nothing says what is wrong"
            )
            await page.run("document.getElementById('token').value = ''")
            await page.write("stranger")
            await page.press("Enter")
            await page.shows("may not get /explain/map", "#refusal")
            await page.run("document.getElementById('token').value = ''")
            await page.write("reads")
            await page.press("Enter")
            await page.shows("16 nodes", "#use")
            await page.run("sessionStorage.setItem('muster-token', 'stranger')")  # as if the token had run out
            await page.until("document.getElementById('entry').open")
            await page.run("performance.clearResourceTimings(); document.getElementById('token').value = ''")
            await page.write("reads")
            await page.press("Enter")
            whole = "performance.getEntriesByType('resource').some(({name}) => name.endsWith('map?since='))"
            await page.until(whole)  # a new reader is not shown what the last one saw
            page.problems.clear()  # the refusals, which the browser logs


@pytest.mark.regression
@pytest.mark.parametrize(
    ("answer", "text"),
    [
        (responses.RedirectResponse("https://login.test/authorize"), "Reload this page"),
        (responses.HTMLResponse("<h1>Sign in</h1>", 401), "Reload this page"),
        (responses.JSONResponse({"kind": "Status", "message": "services is forbidden"}, 403), "services is forbidden"),
        (responses.HTMLResponse("<h1>Nobody is here</h1>", 504), "status 504"),
        (responses.Response(b'{"names": [', headers={"Content-Length": "99"}), "is not responding"),
    ],
)
async def test_a_proxy_that_refuses_is_told_from_the_scheduler(
    page: browser.Page, answer: responses.Response, text: str
) -> None:
    async def refuse(_: Request) -> responses.Response:
        return answer

    core = large_fleets.machine("fleet_16")
    face = server.Routes(given.decided, also=(routing.Route("/explain/map", refuse), *large_fleets.routes(core)))
    async with given.listening(face) as url:
        await page.call("Page.navigate", url=f"{url}/console/")
        await page.shows(text, "#problem")
        assert not await page.run("document.getElementById('entry').open"), "no token helps here"
        await page.call("Page.navigate", url="about:blank")
        page.problems.clear()  # the refusals, which the browser logs


async def test_the_plugin_opens_the_console_at_an_address_that_only_its_user_knows(tmp_path: Path) -> None:
    core = large_fleets.machine("fleet_16")
    async with given.listening(server.Routes(given.decided, also=large_fleets.routes(core))) as url:
        address: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        serving = asyncio.create_task(consoles.serve(scheduler_client.Location(server=url), 0, address.set_result))
        try:
            page = await address
            async with aiohttp.ClientSession() as session:
                async with session.get(page) as answer:
                    assert answer.status == 200 and "script-src 'self'" in answer.headers["Content-Security-Policy"]
                async with session.get(f"{page}../explain/map", params={"since": ""}) as answer:
                    assert len((await answer.json())["names"]) == 16
                async with session.get(f"{page}../explain/nodes/nobody") as answer:
                    assert answer.status == 404 and "nobody is not available" in (await answer.json())["detail"]
                origin = "/".join(page.split("/")[:3])
                for path in ("/console/", "/explain/map", "/"):
                    async with session.get(origin + path) as answer:
                        assert answer.status == 404
        finally:
            serving.cancel()
            await asyncio.gather(serving, return_exceptions=True)
