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


async def drawing(page: browser.Page) -> str:
    """Return the page as SVG."""
    return str(await page.run(f"({TRACING}).drawing()"))


async def painted(page: browser.Page) -> list[dict[str, Any]]:
    """Return the shapes of the map's next frame: `kind` (fill, stroke or text), `colour`, position, and `text`."""
    shapes: list[dict[str, Any]] = await page.run(f"({TRACING}).painted()")
    return shapes
