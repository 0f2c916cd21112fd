"""Permissions that an installation can withhold from the scheduler. The embedded API server grants them by default."""

import pytest

from tests.testbed import embedded


@pytest.fixture
def without_suspension(monkeypatch):
    """The chart value `suspendJobs: false`, with which a Job counts the pods that Muster evicts."""
    monkeypatch.setattr(embedded.Server, "grants_access", False)
