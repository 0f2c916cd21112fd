"""Tests that ask for `release` run once for each release."""

from pathlib import Path

import pytest

from tests.released import stored


@pytest.fixture(params=stored.RELEASES, ids=lambda folder: folder.name)
def release(request: pytest.FixtureRequest) -> Path:
    """The folder with what a release has stored."""
    return request.param
