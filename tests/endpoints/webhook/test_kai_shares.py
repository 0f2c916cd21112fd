"""What whoever asks for a part of a GPU by KAI's annotations reads."""

import pytest

from tests.endpoints.webhook import reviews

REMEDY = "request a GPU fraction in capacity.requests of a claim"


@pytest.mark.parametrize("key", ["gpu-fraction", "gpu-memory"])
@pytest.mark.parametrize("claim", ["", "gpu"])
@pytest.mark.parametrize("kind", ["Pod", "Deployment"])
def test_a_share_that_only_kai_would_give_is_warned_of(kind: str, claim: str, key: str) -> None:
    pod = reviews.pod(claim, annotations={key: "1"})

    def warnings(scheduler: str) -> list[str]:
        pod["spec"]["schedulerName"] = scheduler
        if kind == "Pod":
            answer = reviews.asked(reviews.Cluster(), pod)
        else:
            answer = reviews.asked_of_owner(kind, {"metadata": {"name": "serve"}, "spec": {"template": pod}})
        assert answer["allowed"]
        return list(answer.get("warnings", ()))

    [text] = warnings("default-scheduler")
    assert text.startswith(f"annotation {key} has no effect without KAI") and text.endswith(REMEDY)
    assert not warnings("kai-scheduler")
