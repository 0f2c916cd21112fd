"""Compares Muster with kube-scheduler's real allocator, on random slices and claims.

Muster starts every gang that the allocator can serve on the idle cluster. The allocator accepts every allocation that Muster
writes, and counts the same capacities for it.
"""

import itertools
import json
import os
import subprocess
from collections import Counter

import pytest
import yaml

from scheduler.core.model import claims, quantities
from tests.inputs.claims import random_claims
from tests.inputs.claims.random_claims import DOMAIN, ID
from tests.testbed import build, fixtures
from tests.testbed.fleet import vendor_slices
from tests.testbed.fleet.vendor_slices import DRANET, NVIDIA, ROOT

pytestmark = pytest.mark.external

SEEDS = [int(each) for each in os.environ.get("MUSTER_SEEDS", "").split()]


@pytest.fixture(scope="module")
def allocator():
    """Return a function that allocates claims together on one node, and returns their results or [] if they do not fit."""
    try:
        program = build.structured_allocator()
    except build.CannotBuild as error:
        fixtures.missing(str(error))
    with subprocess.Popen([program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        print("{}", file=process.stdin)

        def allocate(case, node, wanted):
            question = {"machine": {"slices": case.slices[node], "classes": case.classes}, "claims": wanted}
            print(json.dumps(question), file=process.stdin, flush=True)
            answer = json.loads(process.stdout.readline())
            # It ends with an error, not with an empty answer, if `allocationMode: All` meets a constraint that fails.
            # kube-scheduler also skips a node on which the search times out.
            is_no_fit = answer["timedOut"] or "constraint would not be satisfied" in answer["error"]
            assert is_no_fit or not answer["error"], answer["error"]
            return answer["results"]

        yield allocate


def pinned(claim, results):
    """Return a claim that can get only the devices of `results`. A request for all devices stays as it is."""

    def only(name, request):
        own = [f"{row['driver']}/{row['device']}" for row in results if row["request"] == name]
        selector = {"cel": {"expression": f"device.attributes['{DOMAIN}'].id in {own}" if own else "false"}}
        is_left = own and request["allocationMode"] == "All"
        return request if is_left else request | {"selectors": [*request.get("selectors", ()), selector]}

    requests = [
        each | {"exactly": only(each["name"], each["exactly"])}
        if "exactly" in each
        else each | {"firstAvailable": [only(f"{each['name']}/{sub['name']}", sub) for sub in each["firstAvailable"]]}
        for each in claim["requests"]
    ]
    return claim | {"requests": requests}


def comparable(results):
    """Return results without their order, their share IDs, and the thousandths that Muster adds for its own account."""

    def consumed(row):
        amounts = (row.get("consumedCapacity") or {}).items()
        return sorted((name, quantities.parse(amount)) for name, amount in amounts if name != claims.MILLI)

    return sorted(
        (row["request"], row["driver"], row["pool"], row["device"], "shareID" in row, consumed(row)) for row in results
    )


def compare(allocator, case, name):
    """Check one case, and return whether its gang `starts`, `cannot` start, or is `missed` within the manual's limits."""
    planned = random_claims.plan(case)
    if isinstance(planned, str):
        fitting = 0
        for node in case.slices:
            fitting += next(
                pods for pods in range(case.pods, -1, -1) if not pods or allocator(case, node, case.claims * pods)
            )
        if fitting >= case.pods and planned == random_claims.GIVEN_UP:
            return "missed"
        assert fitting < case.pods, f"{name}: the allocator serves the gang, but: {planned}"
        return "cannot"
    assert sum(map(len, planned.values())) == case.pods * len(case.claims), f"{name}"
    for node, results in planned.items():
        theirs = allocator(case, node, list(map(pinned, itertools.cycle(case.claims), results, strict=False)))
        assert list(map(comparable, theirs)) == list(map(comparable, results)), f"{name}: the allocator refuses"
    return "starts"


def compare_all(allocator, seeds):
    answers = Counter(compare(allocator, random_claims.draw(seed), f"seed {seed}") for seed in SEEDS or seeds)
    assert SEEDS or min(answers["starts"], answers["cannot"]) > len(seeds) / 5, "the draws must show both answers"
    assert answers["missed"] <= answers.total() / 200


@pytest.mark.proof
def test_muster_starts_what_the_allocator_serves_and_nothing_that_it_forbids(allocator):
    compare_all(allocator, range(300))


@pytest.mark.regression
@pytest.mark.parametrize("seed", [1453, 5130])
def test_a_pod_gets_gpus_of_two_models_on_one_node(allocator, seed):
    assert compare(allocator, random_claims.draw(seed), f"seed {seed}") == "starts"


@pytest.mark.regression
@pytest.mark.parametrize("seed", [2067, 4070, 4763])
def test_a_missed_grouping_of_shares_is_not_reported_as_a_shortage(allocator, seed):
    assert compare(allocator, random_claims.draw(seed), f"seed {seed}") in ("starts", "missed")


@pytest.mark.parametrize("first", range(300, 6300, 1000))
def test_the_same_holds_for_many_more_claims(allocator, first):
    compare_all(allocator, range(first, first + 1000))


@pytest.mark.parametrize("node", ["aws-p4d", "oci-gb200"])
def test_the_same_holds_for_gpus_with_nics_on_real_nodes(allocator, traces, node):
    documents = (
        yaml.safe_load((traces / "real-nodes" / f"{node}-{kind}.yaml").read_text()) for kind in ("gpus", "nics")
    )
    items = [item for document in documents for item in document.get("items", [document])]
    for spec in (item["spec"] for item in items):
        spec |= {"nodeName": node, "pool": spec["pool"] | {"name": node}}
        for entry in spec["devices"]:
            entry["attributes"][ID] = {"string": f"{spec['driver']}/{entry['name']}"}
    classes, answers = list(map(vendor_slices.device_class, (NVIDIA, DRANET))), set()
    for kind, gpus, pods in itertools.product(("matchAttribute", "distinctAttribute"), (1, 2, 3), (1, 2)):
        asked = (("g", NVIDIA, gpus), ("n", DRANET, 1))
        requests = [
            {"name": name, "exactly": {"deviceClassName": driver, "allocationMode": "ExactCount", "count": count}}
            for name, driver, count in asked
        ]
        case = random_claims.Case({node: items}, classes, [{"requests": requests, "constraints": [{kind: ROOT}]}], pods)
        answers.add(compare(allocator, case, f"{pods} pods with {gpus} GPUs and {kind}"))
    assert answers == {"starts", "cannot"}
