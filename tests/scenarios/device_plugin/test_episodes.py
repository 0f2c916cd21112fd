"""Random episodes on device plugins, against counts that are made without the product.

`invariants` checks that gangs start whole and that none waits in vain. kube-scheduler's mock counts what is bound to
each node: it must never lack GPUs for a pod that Muster has ungated, unless the node has lost some.
"""

import os
import random
from collections.abc import Iterator
from dataclasses import replace

import pytest

from tests.support import episodes, mock_clusters, steps
from tests.testbed.embedded import controllers

SEEDS = [int(seed) for seed in os.environ.get("MUSTER_SEEDS", "2 5").split()]


def on_plugin(seed: int) -> episodes.Episode:
    """Return the episode of a seed with the faults of a device plugin in the place of a driver's, and pods of others."""
    episode, dice = episodes.of(seed), random.Random(seed)
    nodes = steps.nodes(episode.fleet)

    def translated(number: int, step: steps.Step) -> Iterator[steps.Step]:
        match step:
            case "submit", gang:
                if dice.random() < 0.3:
                    other = "foreign", f"other-{number}", dice.choice(nodes), dice.choice([1, 4])
                    yield from (("pause", 1), other, ("pause", 1))  # test_races.py has those that come during a write
                yield "submit", replace(gang, resource=mock_clusters.GPU)
            case "withdraw", node:
                yield "advertise", node, 0
            case "broken", node, broken:
                yield "advertise", node, 8 - broken
            case "return", node:
                yield from (step, ("advertise", node, 8))
            case _:
                yield step

    made = [new for number, step in enumerate(episode.steps) for new in translated(number, step)]
    return replace(episode, fleet=f"{episode.fleet}@device-plugin", steps=made)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_random_episode_on_the_device_plugin(seed, monkeypatch):
    lacking, overbooked = controllers.Controllers._lacking, []

    def counted(self, pod, node):
        resource = lacking(self, pod, node)
        if resource and self.store.get("nodes", "", node)["status"]["allocatable"][resource] == "8":
            overbooked.append(f"{pod['metadata']['name']} was ungated for {node}, which is full")
        return resource

    monkeypatch.setattr(controllers.Controllers, "_lacking", counted)
    episode = on_plugin(seed)
    wrong = episodes.violations(episode) + overbooked
    assert not wrong, "\n".join([str(episode), *wrong])
