"""Draws the README's picture from the console of a running playground: `python -m tools.playground.picture ADDRESS`.

It needs Chromium. The picture is SVG, so that the repository has no binary file.
"""

import asyncio
import sys

from tests.endpoints.console import browser, pictures
from tests.live import sites

PICTURE = sites.ROOT / "docs/pictures/console.svg"


async def draw(address: str) -> str:
    """Return the console's first page, as soon as it has expected starts."""
    async with browser.opened() as page:
        await page.resize(1440, 780)
        await page.call("Page.navigate", url=address)
        await page.shows("~", "#list")
        return await pictures.drawing(page)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    PICTURE.write_text(asyncio.run(draw(sys.argv[1])))
