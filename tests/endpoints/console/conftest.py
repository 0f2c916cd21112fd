"""A browser, and a scheduler to look at."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.endpoints.console import browser, scenes
from tests.support import live
from tests.testbed import fixtures


@pytest.fixture
async def page() -> AsyncIterator[browser.Page]:
    if not browser.program():
        fixtures.missing("no Chromium: install it, or name it by MUSTER_CHROMIUM")
    async with browser.opened() as page:
        await page.resize(1400, 900)
        yield page
        assert page.problems == []


@pytest.fixture
async def home(tmp_path: Path, page: browser.Page) -> AsyncIterator[live.Cluster]:
    """Return a cluster of eight nodes whose console the page shows."""
    async with live.cluster(tmp_path, "hgx-h100=8") as cluster, scenes.console(cluster, page, "../"):
        await page.shows("64 free", "#use")
        yield cluster
