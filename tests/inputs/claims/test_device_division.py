"""Each claim and request of a pod gets well-connected devices, in whatever order the pod lists them."""

import itertools

import pytest

from scheduler.core.model import gangs
from scheduler.core.placement import engine
from scheduler.core.snapshot import snapshots
from scheduler.inputs.claims import device_assignment
from tests.core.placement.fleets import compiled
from tests.inputs.claims.link_claims import MACHINES, PAIR, claim, match
from tests.inputs.claims.pod_requests import asks
from tests.support import fleets


def allocate(kind, *claims, busy_nics=0):
    """Place a pod on an idle node, and return the devices of each request. Requests must have distinct names."""
    machine = MACHINES[kind]
    known = fleets.told(machine)
    topology = known.compile(fleets.MUSTER).topology
    snapshot = snapshots.empty(topology)
    snapshot.take(snapshots.Grant(0, nic_mask=busy_nics, pods=0))
    specs = [fleets.spec(*each["requests"], constraints=each["constraints"]) for each in claims]
    gang = gangs.Gang("g", (gangs.Role("r", 1, asks(*specs, of=known)),))
    [grant] = engine.place(snapshot, gang, compiled(topology)).grants
    named = {f"c{index}": spec for index, spec in enumerate(specs)}
    granted = device_assignment.Granted(grant, list("abcdefgh"))
    results = device_assignment.assign(named, fleets.device_classes(), known.catalog(), known.machine(kind), granted)
    devices = {gpu.name: gpu for gpu in machine.gpus} | {nic.device_name: nic for nic in machine.nics}
    found = {}
    for row in itertools.chain(*results.values()):
        found.setdefault(row.request, []).append(devices[row.device])
    return found


def is_bridged(gpus):
    return len(gpus) == 2 and len({gpu.index // 2 for gpu in gpus}) == 1


def sockets(devices):
    return {device.numa for device in devices}


@pytest.mark.parametrize("counts", [(1, 2), (2, 1), (1, 2, 1), (1, 1, 2), (2, 2)])
@pytest.mark.parametrize("in_one_claim", [False, True])
def test_every_request_for_two_gpus_gets_a_bridge(counts, in_one_claim):
    asked = dict(zip("abc", counts, strict=False))
    claims = [claim(**asked)] if in_one_claim else [claim(**{name: count}) for name, count in asked.items()]
    found = allocate("a100-pcie-pairs", *claims)
    assert all(is_bridged(found[name]) for name, count in asked.items() if count == 2), found


def test_a_claim_of_two_single_requests_gets_a_bridge():
    found = allocate("a100-pcie-pairs", claim(a=1), claim(b=1, c=1))
    assert is_bridged(found["b"] + found["c"])


def test_a_constraint_on_one_claim_leaves_one_socket_to_the_other():
    found = allocate("hgx-h100", claim(a=1), claim(b=4), claim(match(PAIR), c=2))
    assert len(sockets(found["b"])) == 1 and is_bridged(found["c"]), found


@pytest.mark.parametrize("counts", list(itertools.permutations((1, 3, 4))))
def test_no_claim_spans_two_sockets_if_it_need_not(counts):
    found = allocate("hgx-h100", *(claim(**{name: count}) for name, count in zip("abc", counts, strict=True)))
    assert [len(sockets(gpus)) for gpus in found.values()] == [1, 1, 1]


@pytest.mark.parametrize("free_nic", range(8))
def test_the_claim_with_a_nic_gets_the_gpu_beside_it(free_nic):
    found = allocate("hgx-h100", claim(a=2), claim(b=1, n=1), busy_nics=0xFF ^ 1 << free_nic)
    assert [gpu.index for gpu in found["b"]] == [free_nic] and len(sockets(found["a"])) == 1


def test_each_of_two_claims_gets_nics_on_the_socket_of_its_gpus():
    found = allocate("hgx-h100", claim(a=1, m=1), claim(b=4, n=4))
    assert len(sockets(found["a"] + found["m"])) == len(sockets(found["b"] + found["n"])) == 1
