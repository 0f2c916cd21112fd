"""Device rules for tests of the engine, made from a field of the nodes' GPUs and NICs instead of from claims."""

from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

from scheduler.core.model import nodes, requests
from scheduler.core.model.device_rules import GPU, NIC, Candidate, Constraint, DeviceRequest, DeviceRules


class Tie(NamedTuple):
    """A constraint on a field of a pod's `gpus` and `nics`, within each of so many equal `sets`."""

    attribute: str
    distinct: bool = False
    gpus: bool = True
    nics: bool = True
    sets: int = 1


def tied(pod: requests.PodRequest, tie: Tie, machines: Iterable[nodes.NodeTopology]) -> requests.PodRequest:
    """Return the request with the rules that say `tie` on each of the machines."""
    return replace(pod, device_rules=tuple(_rules(pod, tie, machine) for machine in machines))


def _rules(pod: requests.PodRequest, tie: Tie, machine: nodes.NodeTopology) -> DeviceRules:
    values = [getattr(device, tie.attribute) for device in (*machine.gpus, *machine.nics)]
    asked = []
    for kind, count, own, is_tied in ((GPU, pod.gpus, machine.gpus, tie.gpus), (NIC, pod.nics, machine.nics, tie.nics)):
        numbers = (values.index(getattr(device, tie.attribute)) for device in own)
        candidates = tuple(Candidate(index, ((number,),) * is_tied) for index, number in enumerate(numbers))
        if count and is_tied:
            asked += [DeviceRequest(kind, count // tie.sets, candidates, (number,)) for number in range(tie.sets)]
        elif count:
            asked.append(DeviceRequest(kind, count, candidates))
    return DeviceRules(tuple(asked), (Constraint(tie.attribute, tie.distinct),) * tie.sets, nodes=(machine.name,))


def tie_of(pod: requests.PodRequest) -> Tie:
    """Return what `tied` was given."""
    rules = pod.device_rules[0]
    kinds = {request.kind for request in rules.requests if request.constraints}
    first = rules.constraints[0]
    return Tie(first.attribute, first.distinct, GPU in kinds, NIC in kinds, len(rules.constraints))
