"""The presets do what they are for, and `kubectl explain` describes each weight."""

import json

import numpy as np
import pytest

from scheduler.common import document
from scheduler.controller.documents import definitions
from scheduler.core.gang.handlers import gang_starts
from scheduler.core.placement import bandwidths, scoring_policies
from scheduler.core.placement.packing import role_choice
from scheduler.inputs import policies
from scheduler.inputs.policies import presets, proposals, scoring_documents
from tests.simulator import command_line

FLEET = """
apiVersion: muster.dev/v1alpha1
kind: Fleet
metadata: {name: two-kinds}
spec:
  levels: [rack]
  domains:
    - {name: newer, level: rack, count: 2, nodes: [{machine: hgx-h100, count: 4}]}
    - {name: older, level: rack, count: 2, nodes: [{machine: dgx-a100, count: 4}]}
"""
WORKLOAD = """
apiVersion: muster.dev/v1alpha1
kind: Workload
metadata: {name: mixed}
spec:
  jobs: 300
  fleetGpus: 128
  offeredLoad: 0.5
  classes:
    - {name: replica, weight: 6, gpus: 1}
    - {name: tuning, weight: 3, gpus: 2}
    - {name: workers, weight: 3, gpus: 4, gpusPerPod: 1}
    - {name: training, weight: 2, gpus: 12, gpusPerPod: 2}
"""


def replayed(folder, preset):
    """Return means over the starts: GB/s of the links of jobs of several GPUs, wholly free nodes, GB/s of standalone pods."""
    start, speeds, free, replicas = gang_starts.start_gang, [], [], []

    def noted(machine, entry, placement, now):
        start(machine, entry, placement, now)
        free.append((machine.snapshot.free_mask == machine.snapshot.topology.all_gpus).sum())
        replicas.extend([placement.bandwidth_mb_s / 1000] * (entry.gang.gpus > 1 == entry.gang.size))
        links = role_choice.bandwidth_ignoring_pod_isolation(
            machine.snapshot.topology, placement.grants, machine.scoring, bandwidths.DEFAULT
        )
        speeds.extend([links / 1000] * (entry.gang.gpus > 1))

    spec = {"preset": preset, "runTime": {"gpuSpeeds": {"H100": 1, "A100": 1}}}  # as in the replay
    policy = folder / "policy.yaml"
    policy.write_text(json.dumps(scoring_policies.to_json_dict(read(spec).policy)))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(gang_starts, "start_gang", noted)
        options = ("--fleet", folder / "fleet.yaml", "--target", "none", "--runtime", "none", "--json")
        options += ("--least-bandwidth", "0")  # Waits would give each preset other starts to compare.
        code, _, err = command_line.call("replay", folder / "workload.yaml", *options, "--policy", policy)
    assert code == 0, err
    return np.mean(speeds), np.mean(free), np.mean(replicas)


@pytest.mark.slow
def test_each_preset_is_the_best_at_its_purpose(tmp_path):
    (tmp_path / "fleet.yaml").write_text(FLEET)
    (tmp_path / "workload.yaml").write_text(WORKLOAD)
    figures = {preset: replayed(tmp_path, preset) for preset in presets.SPECS}
    print({preset: np.round(each, 1).tolist() for preset, each in figures.items()})
    assert max(figures, key=lambda preset: figures[preset][0]) == "training"
    assert max(figures, key=lambda preset: figures[preset][1]) == "packing"
    assert figures["inference"][2] > figures["default"][2] > figures["packing"][2]
    assert all(each[1] > 0.9 * figures["default"][1] for each in figures.values()), "none uses up the free nodes"


def read(spec):
    return scoring_documents.checked(document.of("p", {"metadata": {"name": "p"}, "spec": spec}, policies.PolicyError))


def weights(policy):
    return scoring_policies.effective_pod_weights(policy), scoring_policies.effective_gang_weights(policy.spec.gangs)


def test_a_preset_gives_what_is_left_out():
    assert weights(policies.load("preset:default")) == weights(policies.load("muster"))
    pods, gangs = weights(policies.load("preset:training"))
    assert weights(read({"preset": "training", "gangs": {"weights": {"span": 1}}}).policy) == (
        pods,
        gangs | {"span": 1},
    )
    assert weights(read({"preset": "training", "pods": {"rule": "random"}}).policy) == ({}, gangs)
    with pytest.raises(policies.PolicyError, match="rule least-allocated has no weight left"):
        read({"preset": "inference", "pods": {"rule": "least-allocated", "weights": {"left": 1}}})


@pytest.mark.parametrize(
    ("pod", "said"),
    [
        ({"gpus": 40}, r"spec.expectedPods\[0\].gpus"),
        ({"gpus": 2, "gpuMilli": 500}, "a GPU fraction applies to exactly one whole GPU"),
        ({"gpus": 0, "mig": "1g.10gb"}, "set gpus"),
        ({"gpus": 1, "cpu": 4}, "cpu: unknown field"),
    ],
)
def test_a_wrong_expected_pod_is_refused(pod, said):
    with pytest.raises(policies.PolicyError, match=said):
        read({"expectedPods": [{"count": 1, **pod}]})


def test_a_policy_without_expected_pods_is_written_as_the_releases_read_it():
    assert scoring_policies.to_json_dict(policies.load("muster"))["spec"].keys() == {"pods", "gangs"}


@pytest.mark.parametrize("part", ["pods", "gangs"])
def test_the_crd_explains_every_weight(part):
    described = definitions.schema(scoring_documents.Spec)["properties"][part]["properties"]["weights"]["properties"]
    terms = scoring_policies.POD_TERMS if part == "pods" else scoring_policies.GANG_TERMS
    defaults = weights(policies.load("muster"))[part == "gangs"]
    assert described.keys() == defaults.keys()
    for name, term in terms.items():
        assert described[name]["description"].startswith(term.description)


def test_a_tried_policy_takes_the_place_of_its_namesake():
    def named(name, **scope):
        item = {"metadata": {"name": name}, "spec": {"appliesTo": scope}}
        return scoring_documents.checked(document.of(name, item, policies.PolicyError))

    def tried(policy):
        after = proposals.Proposal.of([policy], in_force.named).over(in_force)
        return after.cluster and after.cluster["metadata"]["name"], after.tenants

    in_force = scoring_documents.assignment([named("all", cluster=True), named("theirs", tenants=["a", "b"])])
    assert tried(named("new")) == ("new", {"a": "theirs", "b": "theirs"})
    assert tried(named("new", tenants=["b"])) == ("all", {"a": "theirs", "b": "new"})
    assert tried(named("theirs")) == ("all", {})
    assert tried(named("all", tenants=["c"])) == (None, {"a": "theirs", "b": "theirs", "c": "all"})
