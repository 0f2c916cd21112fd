"""Documents of a release mean what they meant."""

import json
from collections.abc import Callable
from typing import Any

import numpy as np
import pytest

from scheduler import policies
from scheduler.kube.cluster import fabric_file
from scheduler.model import graph_exports
from simulator import settings
from simulator.fleet import fleets
from simulator.trace import synthetic
from tests.released import stored

DOCUMENTS = stored.RELEASE / "documents"
POLICIES = sorted(path.stem.removeprefix("policy-") for path in DOCUMENTS.glob("policy-*"))
READERS: dict[str, Callable[[], Any]] = {
    "quotas": lambda: settings.quotas(DOCUMENTS / "quotas.yaml"),
    "faults": lambda: settings.broken(DOCUMENTS / "faults.yaml"),
    "workload": lambda: synthetic.read(DOCUMENTS / "workload.yaml").model_dump(mode="json", by_alias=True),
    "drawn": lambda: synthetic.generate(synthetic.read(DOCUMENTS / "workload.yaml"), np.random.default_rng(3)),
    "fabric": lambda: fabric_file.read(DOCUMENTS / "fabric.yaml"),
}


@pytest.mark.parametrize("kind", READERS)
def test_a_document_reads_as_it_did(kind: str) -> None:
    assert list(stored.differences(READERS[kind](), stored.load("documents/read.json")[kind])) == []


def test_policies_are_what_they_were_as_files_and_by_name() -> None:
    """By name, Kueue's are corrected: 0.1.0 spread lone pods, which Kueue puts on the host with the least room."""
    read = stored.load("documents/read.json")
    for name in POLICIES:
        for source in (str(DOCUMENTS / f"policy-{name}.yaml"), name):
            policy = policies.load(source).model_dump(mode="json", by_alias=True)
            if source.startswith("kueue-tas-"):
                read[f"policy-{name}"]["spec"]["pods"]["rule"] = "best-fit"
            assert list(stored.differences(policy, read[f"policy-{name}"], source)) == []
    assert len(POLICIES) == 12


def test_a_fleet_document_has_the_same_nodes_and_links() -> None:
    fleet = json.loads(graph_exports.fabric_json(fleets.read(str(DOCUMENTS / "fleet.yaml"))))
    assert list(stored.differences(fleet, stored.load("documents/fleet.json"))) == []
