from pathlib import Path

import pytest

from tests.driver.hardware import hosts


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> hosts.Host:
    """A host without any device."""
    return hosts.Host(tmp_path, monkeypatch)
