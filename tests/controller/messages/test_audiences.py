"""Causes that the scenarios with several teams rarely produce are worded without another team's names."""

import pytest

from scheduler.controller.messages import audiences, cause_finders, event_messages, wording  # noqa: F401 - defines the words
from scheduler.core.model.causes import Cause
from scheduler.inputs.cluster import double_allocation

KEY, TENANTS = "birch/birch-0", ("birch", "birch-two")
CAUSES = [
    Cause.from_facts("UnusedClaim", claim=KEY, reserved=False, deleting=False),
    Cause.from_facts("UnreleasedClaim", claim=KEY),
    Cause.from_facts("ClaimOfSeveralGangs", claim=KEY, pods=("birch-0", "birch-1")),
    Cause.from_facts("FewSuitableGPUs", count=1, total=8, held=(("gpu-0", "node", (f"pod {KEY}",)),)),
    Cause.from_facts("HeldByUnplannedPods", pods=(KEY, "birch/birch-1"), obstacle="tenant"),
    Cause.from_facts("HeldByPodsWithoutGPUs", resource="CPUs", pods=(KEY,)),
    Cause.from_facts("QueueBypassed", workloads=(f"Job {KEY}",)),
    Cause.from_facts("PodOverdue", pod=KEY, ends="noon", causes=(), awaited_until=""),
    Cause.from_facts("MinRuntime", ends=((KEY, 0.0),)),
    Cause.from_facts("QuotaAndSize", causes=(Cause.from_facts("BehindQuota", gang=KEY, tenant="birch"),)),
    Cause.from_facts("OwnerWaits", gang=KEY, tenant="birch", nodes=("node",)),
    Cause.from_facts("OverFairShare", tenant="amber", rival="birch", weight=1, rival_weight=1),
    Cause.from_facts("QuotaLent", tenant="amber", borrowers=TENANTS),
    Cause.from_facts("BlockedByRequests", tenants=TENANTS, resources=("cpu",), is_charged=True),
    Cause.from_facts("Lend", tenants=TENANTS[:1]),
    Cause.from_facts("AdvanceReservation", name="birch-run", nodes=1, tenant="birch", start=None, end=0.0),
]


@pytest.mark.parametrize("cause", CAUSES, ids=lambda cause: cause.reason)
def test_only_its_own_team_reads_a_name(cause):
    hidden = wording.describe([audiences.Audience("amber", {"amber"}).cause(cause)])
    assert "birch" not in hidden and "other" in hidden
    assert not any(
        f"{kind} {article} " in hidden for kind in ("tenant", "pod", "Claim") for article in ("a", "another")
    )
    own = audiences.Audience("birch", {"amber", *TENANTS})
    assert wording.describe([own.cause(cause)]) == wording.describe([cause])


def test_a_device_conflict_names_only_the_claim_of_the_reader():
    text = event_messages.given_twice(
        double_allocation.Conflict("node/gpu-0", ("amber/a", KEY), "both are whole"), "amber"
    )
    assert "to amber/a, a ResourceClaim of another namespace:" in text
