"""The mock API server of `make bench-full` lets a new leader reach its first plan."""

import pytest

from benchmarks.cluster import full_clusters, starts
from tests.testbed.fleet import presets

pytestmark = pytest.mark.slow


def test_a_takeover_ends_in_a_plan(monkeypatch):
    monkeypatch.setattr(starts, "PATIENCE_S", 120.0)
    monkeypatch.setattr(full_clusters, "OTHER_PODS", 1)
    takeover = dict(full_clusters.measurements(presets.fleet_500))["takeover"]
    assert takeover() > 0
