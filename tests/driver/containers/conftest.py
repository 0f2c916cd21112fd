"""Hosts of every known layout, each written once."""

from pathlib import Path

import pytest

from tests.driver.containers import layouts


@pytest.fixture(scope="session")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> layouts.Build:
    """Return a function that returns the root of a host by the name of its layout."""
    made: dict[str, Path] = {}

    def build(name: str) -> Path:
        if name not in made:
            made[name] = tmp_path_factory.mktemp(name)
            layouts.lay_out(made[name], layouts.LAYOUTS[name])
        return made[name]

    return build
