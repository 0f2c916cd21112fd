"""Undoes the intended changes that touch most placements, and would hide every other difference from a stored result."""

import dataclasses

import numpy as np
import pytest

from scheduler.gang.ways import drafts
from scheduler.placement import bandwidths
from scheduler.placement.score import broken_domains
from scheduler.snapshot import wiring


def use_former_links(monkeypatch: pytest.MonkeyPatch) -> None:
    """Direct NVLinks ran a single ring, and the pods on one node could use the links between their GPUs."""
    today = wiring.wiring
    monkeypatch.setattr(wiring, "wiring", lambda machine: dataclasses.replace(today(machine), switched=True))
    monkeypatch.setattr(bandwidths, "between_pods", lambda *_: bandwidths.NO_LIMIT)


def use_former_ties(monkeypatch: pytest.MonkeyPatch) -> None:
    """A standalone pod took the first of equal nodes, even in an idle rack."""
    monkeypatch.setattr(broken_domains, "keys", lambda _, nodes: np.zeros_like(nodes))


def use_former_preemptors(monkeypatch: pytest.MonkeyPatch) -> None:
    """A preemptor took the nodes that the search for victims had found, even one that had just been repaired."""
    monkeypatch.setattr(drafts, "_placed_again", lambda *_: None)
