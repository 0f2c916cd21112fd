"""What whoever asks for a part of a GPU by KAI's annotations reads."""

from __future__ import annotations

import pytest

from tests.web import test_admission, test_owner_review

REMEDY = "ask for one in capacity.requests of a claim"


@pytest.mark.parametrize("key", ["gpu-fraction", "gpu-memory"])
@pytest.mark.parametrize("claim", ["", "gpu"])
@pytest.mark.parametrize("kind", ["Pod", "Deployment"])
def test_a_share_that_only_kai_would_give_is_warned_of(kind: str, claim: str, key: str) -> None:
    pod = test_admission.pod(claim, annotations={key: "1"})

    def warnings(scheduler: str) -> list[str]:
        pod["spec"]["schedulerName"] = scheduler
        if kind == "Pod":
            answer = test_admission.asked(test_admission.Cluster(), pod)
        else:
            answer = test_owner_review.asked(kind, {"metadata": {"name": "serve"}, "spec": {"template": pod}})
        assert answer["allowed"]
        return list(answer.get("warnings", ()))

    [text] = warnings("default-scheduler")
    assert text.startswith(f"annotation {key} gives no share") and text.endswith(REMEDY)
    assert not warnings("kai-scheduler")
