"""A derivation is reused exactly as long as its pods and the answers of its lookups stay the same."""

from dataclasses import replace
from typing import Any

import pytest

from scheduler.core.model import requests
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import derivations, gang_specs, observed_gangs, recognition
from tests.support import bodies

IDENTITY = observed_gangs.Identity("ml", "job-train", "Job", "train")


class Inputs:
    """Everything that the gang of a Job with two pods is made of."""

    def __init__(self) -> None:
        self.cluster = bodies.Cluster(bodies.job("train", bodies.job_spec(2)))
        self.members = bodies.job_pods("train", range(2))
        self.request: requests.PodRequest | ValueError = requests.PodRequest(gpus=1)
        self.asked: list[pods.Pod] = []

    def request_of(self, pod: pods.Pod) -> requests.PodRequest:
        self.asked.append(pod)
        if isinstance(self.request, ValueError):
            raise self.request
        return self.request

    def derive(self) -> derivations.Derivation:
        return derivations.derive(IDENTITY, list(self.members), (self.cluster.objects, self.request_of))

    def reuse(self, before: derivations.Derivation) -> derivations.Derivation | None:
        return derivations.reuse(before, IDENTITY, list(self.members), (self.cluster.objects, self.request_of))

    def change_pod(self, **fields: Any) -> None:
        self.members[1] = replace(self.members[1], **fields)


@pytest.mark.parametrize(
    "change",
    [
        lambda inputs: inputs.members.pop(),
        lambda inputs: inputs.change_pod(uid="other"),
        lambda inputs: inputs.change_pod(priority=5),
        lambda inputs: inputs.change_pod(node="n0"),
        lambda inputs: inputs.change_pod(phase="Succeeded"),
        lambda inputs: setattr(inputs, "cluster", bodies.Cluster(bodies.job("train", bodies.job_spec(3)))),
        lambda inputs: setattr(inputs, "cluster", bodies.Cluster()),
        lambda inputs: setattr(inputs, "request", requests.PodRequest(gpus=2)),
        lambda inputs: setattr(inputs, "request", gang_specs.NotYet("a claim")),
    ],
)
def test_any_other_input_outdates_it(change: Any) -> None:
    inputs = Inputs()
    before = inputs.derive()
    assert before.stages[0].complete and inputs.reuse(before) is before
    change(inputs)
    assert inputs.reuse(before) is None


@pytest.mark.parametrize(
    ("error", "reused"),
    [(gang_specs.NotYet("a claim"), True), (gang_specs.NotYet("a pod"), False), (ValueError("a claim"), False)],
)
def test_an_error_is_an_answer_too(error: ValueError, reused: bool) -> None:
    inputs = Inputs()
    inputs.request = gang_specs.NotYet("a claim")
    before = inputs.derive()
    inputs.request = error
    assert (inputs.reuse(before) is before) == reused


def test_a_status_only_updates_the_pod_also_for_the_lookups() -> None:
    inputs = Inputs()
    derived: derivations.Derivation | None = inputs.derive()
    for status in ({"unbound": "no node"}, {"unbound": "", "phase": "Running", "ready": False}):
        inputs.change_pod(**status)
        inputs.asked.clear()
        assert derived is not None and (derived := inputs.reuse(derived)) is not None
        assert inputs.asked[:2] == inputs.members
        assert derived.stages == recognition.recognize(
            IDENTITY, inputs.members, inputs.cluster.objects, inputs.request_of
        )
