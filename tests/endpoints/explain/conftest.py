"""A cluster with a scheduler that answers questions."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.endpoints.explain import questions
from tests.support import live


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path) as cluster:
        yield cluster


@pytest.fixture
async def asker(home: live.Cluster) -> questions.Asker:
    asker = questions.Asker(questions.free_port())
    await home.start(port=asker.port)
    return asker
