"""A waiting gang's message names a rack that will become free, and its blockers run there."""

from dataclasses import replace

import pytest

from scheduler.controller.messages import refusal_messages
from scheduler.core.gang.diagnosis import blockers, diagnoses
from tests.core.gang.three_racks import A, B, C, Site
from tests.support.small_core import gang

SERVICE = {"serves": True}


def hours(count):
    return {"expected_s": 3600.0 * count}


@pytest.mark.parametrize(
    ("in_a", "nodes_of_a", "in_b", "rack", "lacks_more"),
    [
        (SERVICE, A, hours(5), "b", False),
        (hours(5), A, hours(1), "b", False),
        (hours(1), A, hours(5), "a", False),
        (SERVICE, A[:1], hours(5), "b", True),
        ({}, A[:1], {}, "a", False),
    ],
)
def test_the_named_rack_is_the_first_to_become_free(in_a, nodes_of_a, in_b, rack, lacks_more):
    site = Site(preempt=False)
    for name, nodes, fields in (("a", nodes_of_a, in_a), ("b", B, in_b), ("c", C, SERVICE)):
        site.run(replace(gang(name, len(nodes), 8), **fields), nodes)
    asked = gang("own", 2, 8, required="rack")
    site.submit(asked)
    refusal = diagnoses.diagnose_why_gang_waits(site.machine, "own")
    assert refusal.nearest == f"block/{rack}"
    assert bool(refusal.message_argument_of_cause("FreeSooner", "needed")) == lacks_more
    assert blockers.find_blockers_for_rejection(site.machine, asked, refusal).gang_names == (rack,)


def test_a_rack_with_more_free_gpus_is_not_passed_over_in_silence():
    site = Site(preempt=False)
    for name, nodes, gpus, fields in (("a", A, 7, SERVICE), ("b", B, 8, hours(1)), ("c", C, 8, SERVICE)):
        site.run(replace(gang(name, len(nodes), gpus), **fields), nodes)
    site.submit(gang("own", 2, 8, required="rack"))
    refusal = diagnoses.diagnose_why_gang_waits(site.machine, "own")
    assert refusal.nearest == "block/b"
    assert refusal_messages.message(refusal).endswith(
        "; rack block/b is expected to become free first (0 of the 16 required GPUs are free there now)"
    )
