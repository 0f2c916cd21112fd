"""A check that the gateway repeats counts once."""

import errno
from unittest import mock

import pytest

from muster_gateway.authorisation import bodies, http_checks
from muster_gateway.policies import approvals
from muster_gateway.principals.possession import used_tokens
from muster_gateway.principals.principals import UnknownPrincipal
from muster_gateway.workers import approval_counts, approval_objects
from tests.gateway.authorisation import setups
from tests.gateway.authorisation.setups import NOW

ANSWER = {"approved": True, "by": "ada", "until": NOW + 60, "uses": 2}


def check(request_id: str, prefix: str = "authorise-v2", tool: str = ""):
    sent = {"authorization": "Bearer planner", "x-muster-request": request_id}
    return http_checks.read("POST", f"/{prefix}/-/-/v1/chat", sent, bodies.Body(tool=tool))


@pytest.mark.parametrize(("prefix", "allowed"), [("authorise-v2", 4), ("authorise", 2)])
@pytest.mark.parametrize("tool", ["", "pay"], ids=["rate", "approval"])
async def test_a_retry_is_free_only_where_the_gateway_makes_the_id(tmp_path, tool, prefix, allowed) -> None:
    decider = setups.decider(tmp_path)
    ticket = (await decider.decide(check("", prefix, "pay"), NOW)).ticket
    decider.knowledge.approvals = approvals.Approvals.load({ticket: ANSWER})
    passed = [(await decider.decide(check(each, prefix, tool), NOW)).status == 200 for each in "aabacc"]
    assert passed == [True] * allowed + [False] * (6 - allowed)


async def test_a_replica_that_cannot_decide_charges_no_rate(tmp_path) -> None:
    decider = setups.decider(tmp_path)
    decider.journal.failure = OSError(errno.ENOSPC, "No space left on device")
    for asked, status in ((check("a"), 409), (check("b", "authorise"), 503)):
        assert http_checks.response(await decider.decide(asked, NOW), asked)[0] == status
    decider.journal.failure = None
    assert [(await decider.decide(check(each), NOW)).status for each in "acd"] == [200, 200, 429]


async def test_replicas_know_from_the_approval_which_requests_used_it(monkeypatch) -> None:
    item = {"metadata": {"resourceVersion": "1", "annotations": {}}}
    api = mock.AsyncMock()
    api.get.return_value = item
    api.patch.side_effect = lambda path, patch: item["metadata"]["annotations"].update(patch["metadata"]["annotations"])
    monkeypatch.setattr(approval_objects, "is_answered", lambda item: True)
    monkeypatch.setattr(approval_objects, "answer", lambda item: ANSWER)
    uses = [
        await approval_counts.count(api, "ml", "t", approvals.Answer(**ANSWER), request_id=each)
        for each in (*"aabac", "")
    ]
    assert uses == ["taken"] * 4 + ["used up"] * 2


@pytest.mark.parametrize("other", ["b", ""])
def test_a_single_use_token_holds_for_the_retries_of_one_request(tmp_path, other) -> None:
    used = used_tokens.UsedTokens(tmp_path / "used")
    for _ in range(2):
        used.take("proof", NOW + 60, NOW, "a")
    with pytest.raises(UnknownPrincipal, match="used already"):
        used.take("proof", NOW + 60, NOW, other)
