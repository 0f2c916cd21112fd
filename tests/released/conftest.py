"""Tests that ask for `release` run once for each release."""

from pathlib import Path

import pytest

from tests.released import stored

collect_ignore_glob = ["*/write*.py"]  # they need the code of their release


@pytest.fixture(params=stored.RELEASES, ids=lambda folder: folder.name)
def release(request: pytest.FixtureRequest) -> Path:
    """The folder with what a release wrote and offered."""
    return request.param
