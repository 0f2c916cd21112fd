"""Pictures of the console: a screenshot of each view in `build/console`, and the page as SVG."""

from pathlib import Path
from typing import Any

from tests.endpoints.console import browser

ROOT = Path(__file__).parents[3]
ALL = ROOT / "build/console"

TRACING = (Path(__file__).parent / "tracing.js").read_text()


async def take(page: browser.Page, name: str) -> None:
    """Write what the page shows."""
    ALL.mkdir(parents=True, exist_ok=True)
    (ALL / f"{name}.png").write_bytes(await page.picture())


async def drawing(page: browser.Page, only: str = "") -> str:
    """Return the page as SVG, or `only` the element with that selector."""
    return str(await page.run(f"({TRACING}).drawing({only!r})"))


async def painted(page: browser.Page) -> list[dict[str, Any]]:
    """Return the shapes of the map's next frame: `kind` (fill, stroke or text), `colour`, position, and `text`."""
    shapes: list[dict[str, Any]] = await page.run(f"({TRACING}).painted()")
    return shapes


def cells(shapes: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the GPUs among the map's shapes. They are the largest but for the background and labels."""
    _, *filled = (each for each in shapes if each["kind"] == "fill")
    area = max(each["width"] * each["height"] for each in filled if 2 * each["height"] >= each["width"])
    return [each for each in filled if each["width"] * each["height"] == area]
