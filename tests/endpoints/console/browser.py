"""Drives a Chromium by its own DevTools protocol, with what the project has already: aiohttp."""

import asyncio
import base64
import contextlib
import os
import shutil
import tempfile
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import aiohttp

from tests.patience import patient

PROGRAMS = ("chromium", "chromium-browser", "google-chrome", "chrome")
WAIT_S = patient(20.0)
FLAGS = (
    "--headless",
    "--remote-debugging-port=0",
    "--no-first-run",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--disable-background-networking",  # it would look for its makers' hosts
    "--disable-component-update",
    "--disable-dev-shm-usage",
    "--force-device-scale-factor=1",
    "about:blank",
)

KEYS = {"Enter": 13, "Escape": 27, "ArrowLeft": 37, "ArrowUp": 38, "ArrowRight": 39, "ArrowDown": 40, "Tab": 9}


def program() -> str:
    """Return the browser: that of MUSTER_CHROMIUM, or one on PATH; "" for none."""
    return os.environ.get("MUSTER_CHROMIUM", "") or next(filter(None, map(shutil.which, PROGRAMS)), "")


@dataclass
class Page:
    """A page of the browser.

    Attributes
    ----------
    problems : list of str
        The requests that failed, and what the page's own rules refused. A test clears those that it expects.
    exceptions : list of str
        What the page's scripts threw. No test expects any.
    """

    socket: aiohttp.ClientWebSocketResponse
    problems: list[str] = field(default_factory=list)
    exceptions: list[str] = field(default_factory=list)
    _answers: dict[int, asyncio.Future[dict[str, Any]]] = field(default_factory=dict)

    async def call(self, method: str, **parameters: Any) -> dict[str, Any]:
        """Call a method of the protocol."""
        number = len(self._answers)
        self._answers[number] = asyncio.get_running_loop().create_future()
        await self.socket.send_json({"id": number, "method": method, "params": parameters})
        async with asyncio.timeout(WAIT_S):
            answer = await self._answers[number]
        assert "error" not in answer, f"{method}: {answer}"
        result: dict[str, Any] = answer["result"]
        return result

    async def listen(self) -> None:
        """Take answers and problems until the connection ends."""
        async for message in self.socket:
            said = message.json()
            if "id" in said:
                self._answers[said["id"]].set_result(said)
            elif said["method"] == "Runtime.exceptionThrown":
                self.exceptions.append(str(said["params"]["exceptionDetails"]))
            elif said["method"] == "Log.entryAdded" and said["params"]["entry"]["level"] == "error":
                self.problems.append(str(said["params"]["entry"]))

    async def run(self, script: str) -> Any:
        """Return the value of an expression in the page."""
        answer = await self.call("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)
        assert "exceptionDetails" not in answer, answer["exceptionDetails"]
        return answer["result"].get("value")

    async def until(self, script: str) -> Any:
        """Wait until an expression is true, and return its value."""
        end = time.monotonic() + WAIT_S
        while not (value := await self.run(script)):
            assert self.exceptions == []
            if time.monotonic() > end:
                text = await self.run("document.body.innerText")
                raise AssertionError(f"{script} did not become true; problems {self.problems}; the page shows:\n{text}")
            await asyncio.sleep(0.05)
        return value

    async def text(self, selector: str) -> str:
        """Return the text of an element, "" where there is none."""
        return str(await self.run(f"document.querySelector({selector!r})?.innerText ?? ''"))

    async def shows(self, text: str, selector: str = "body") -> None:
        """Wait until an element shows a text."""
        await self.until(f"(document.querySelector({selector!r})?.innerText ?? '').includes({text!r})")

    async def rows(self, selector: str = "#list tbody tr") -> list[list[str]]:
        """Return the texts of a table's cells."""
        cells = "(row) => [...row.cells].map((cell) => cell.textContent)"
        found: list[list[str]] = await self.run(f"[...document.querySelectorAll({selector!r})].map({cells})")
        return found

    async def click(self, text: str, within: str = "body") -> None:
        """Click, as with a mouse, on the link or button that has a text."""
        script = f"""(() => {{
            const all = [...document.querySelector({within!r})?.querySelectorAll("a, button") ?? []];
            const wanted = all.find((each) => each.innerText.includes({text!r}));
            wanted?.scrollIntoView({{block: "center", inline: "nearest"}});
            const box = wanted?.getBoundingClientRect();
            return box && [box.x + box.width / 2, box.y + box.height / 2];
        }})()"""
        x, y = await self.until(script)
        await self.point(x, y)

    async def select(self, selector: str, value: str) -> None:
        """Choose an option of a list."""
        chosen = f"Object.assign(document.querySelector({selector!r}), {{value: {value!r}}})"
        await self.run(f"{chosen}.dispatchEvent(new Event('change'))")

    async def colour(self, selector: str) -> str:
        """Return the background of an element as a canvas spells it, such as "#dfe5e1"."""
        element = f"document.querySelector({selector!r})"
        parts = await self.until(
            f"{element} && getComputedStyle({element}).backgroundColor.match(/[0-9]+/g).map(Number)"
        )
        return "#" + bytes(parts).hex()

    async def point(self, x: float, y: float) -> None:
        """Click at a point."""
        for kind in ("mouseMoved", "mousePressed", "mouseReleased"):
            await self.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=1)

    async def press(self, key: str) -> None:
        """Press a key."""
        code = KEYS.get(key, 0)
        text = {"text": "\r"} if key == "Enter" else {} if code else {"text": key}
        for kind in ("keyDown", "keyUp"):
            await self.call("Input.dispatchKeyEvent", type=kind, key=key, code=key, windowsVirtualKeyCode=code, **text)

    async def write(self, text: str) -> None:
        """Type a text into what has the focus."""
        await self.call("Input.insertText", text=text)

    async def resize(self, width: int, height: int) -> None:
        """Have a screen of that size."""
        await self.call(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False
        )

    async def prefer(self, value: str, setting: str = "prefers-color-scheme") -> None:
        """Have a system that is set to `dark` or `light`, or with another setting that pages can ask for."""
        await self.call("Emulation.setEmulatedMedia", features=[{"name": setting, "value": value}])

    async def picture(self) -> bytes:
        """Return what can be seen as PNG."""
        return base64.b64decode((await self.call("Page.captureScreenshot"))["data"])


@contextlib.asynccontextmanager
async def opened() -> AsyncIterator[Page]:
    """Start a browser with a profile of its own, and yield its page."""
    root = ("--no-sandbox",) if hasattr(os, "geteuid") and os.geteuid() == 0 else ()
    with tempfile.TemporaryDirectory(prefix="muster-chromium-", ignore_cleanup_errors=True) as folder:
        quiet = asyncio.subprocess.DEVNULL
        child = await asyncio.create_subprocess_exec(
            program(), f"--user-data-dir={folder}", *root, *FLAGS, stdout=quiet, stderr=quiet
        )
        try:
            port = await _port(Path(folder) / "DevToolsActivePort", child)
            async with aiohttp.ClientSession() as session:
                async with session.get(f"http://127.0.0.1:{port}/json/list") as answer:
                    [target] = [each for each in await answer.json() if each["type"] == "page"]
                async with session.ws_connect(target["webSocketDebuggerUrl"], max_msg_size=0) as socket:
                    page = Page(socket)
                    listening = asyncio.create_task(page.listen())
                    for domain in ("Runtime", "Log", "Page"):
                        await page.call(f"{domain}.enable")
                    yield page
                    listening.cancel()
                    assert page.exceptions == []
        finally:
            with contextlib.suppress(ProcessLookupError):
                child.kill()
            await child.wait()


async def _port(path: Path, child: asyncio.subprocess.Process) -> int:
    """Wait until the browser says where it listens."""
    end = time.monotonic() + WAIT_S
    while time.monotonic() < end:
        assert child.returncode is None, f"{program()} ended with {child.returncode}"
        if path.exists() and (lines := path.read_text().splitlines()):
            return int(lines[0])
        await asyncio.sleep(0.05)
    raise AssertionError(f"{program()} does not say where it listens")
