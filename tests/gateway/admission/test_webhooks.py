"""What the webhooks answer, and what is on record of it."""

import copy
import json

import pytest

from muster_gateway.policies import compiled_policies
from tests.gateway.admission import setups
from tests.gateway.admission.webhook_calls import SPACE, Api, review


@pytest.fixture
def api() -> Api:
    return Api()


def test_pods_of_a_pool_get_its_tenant_and_class_whatever_they_say_themselves(api) -> None:
    pod = setups.pod(priorityClassName="mine", priority=7, preemptionPolicy="Never", futureField={"kept": True})
    pod["metadata"]["labels"] = {"app": "chat", "muster.dev/tenant": "sales"}
    made = api.marked(pod)
    assert made["metadata"]["labels"] == {"app": "chat", "muster.dev/tenant": "research"}
    assert made["metadata"]["annotations"] == {"muster.dev/pool": "chat", "muster.dev/decision-id": "u-1"}
    assert made["spec"] == setups.pod(priorityClassName="muster-gold", futureField={"kept": True})["spec"]
    assert api.marked(made) == made, "a second call changes nothing"
    [record, _] = api.records.kept
    assert (record["hook"], record["decision"], record["tenant"]) == ("admission", "u-1", "research")


def test_an_id_that_is_there_stays(api) -> None:
    pod = setups.pod()
    pod["metadata"]["annotations"] = {"muster.dev/pool": "draft", "muster.dev/decision-id": "mine"}
    made = api.marked(pod)
    assert made["metadata"]["annotations"]["muster.dev/decision-id"] == "mine"
    assert made["metadata"]["labels"] == {"muster.dev/tenant": "sales"}


@pytest.mark.parametrize(
    ("written", "tenant"), [("draft", "sales"), (f"{SPACE}/draft", "sales"), ("elsewhere/chat", None)]
)
def test_a_pod_names_its_pool_with_or_without_the_namespace(api, written, tenant) -> None:
    """The policy names pools with it, so people write it into pods too."""
    pod = setups.pod()
    pod["metadata"]["annotations"] = {"muster.dev/pool": written}
    metadata = api.marked(pod)["metadata"]
    assert metadata.get("labels", {}).get("muster.dev/tenant") == tenant
    assert metadata["annotations"]["muster.dev/pool"] == ("draft" if tenant else written)


def test_other_pods_stay_as_they_are_and_leave_no_record(api) -> None:
    pod = setups.pod()
    pod["metadata"]["labels"] = {"app": "other"}
    assert api.marked(pod) == pod
    assert api.ask("validate-pods", review(pod))["allowed"]
    assert api.records.kept == []


def test_a_refusal_names_pod_fields_and_remedies(api) -> None:
    pod = setups.pod(serviceAccountName="default", resourceClaims=[{"name": "gpu"}])
    pod["spec"]["containers"][0]["image"] = "model:latest"
    response = api.ask("validate-pods", review(pod))
    assert not response["allowed"]
    assert response["status"]["message"] == (
        "pod w-0: spec.serviceAccountName default belongs to no tenant, run the pod as a service account that the "
        "policy names; spec.runtimeClassName '': pods with GPUs run in a sandbox here, set one of muster-gvisor, "
        "muster-kata; image model:latest has a mutable tag, name the image by its digest as NAME@sha256:..."
    )
    assert api.records.kept[0]["outcome"] == "denied"


def test_an_image_without_a_signature_is_refused(api) -> None:
    class Unsigned:
        async def fault(self, image, keys) -> str:
            return f"no signature by {keys[0]}"

    pod = setups.pod(serviceAccountName="agent", runtimeClassName="muster-kata", resourceClaims=[{"name": "gpu"}])
    assert "can't be checked" in api.ask("validate-pods", review(pod))["status"]["message"]
    api.hooks.signatures = Unsigned()
    assert api.ask("validate-pods", review(pod))["status"]["message"].endswith(f"{setups.DIGEST}: no signature by KEY")


def test_a_tool_without_gpus_needs_a_signed_volume_where_all_pods_are_covered(api) -> None:
    class OnlyTheModel:
        async def fault(self, image, keys) -> str:
            return "" if image == setups.DIGEST else "unsigned"

    def refusal(image: str) -> str:
        pod = setups.pod(volumes=[{"name": "a", "emptyDir": {}}, {"name": "b", "image": {"reference": image}}])
        return api.ask("validate-pods", review(pod)).get("status", {}).get("message", "")

    api.hooks.signatures = OnlyTheModel()
    assert not refusal("data:1")
    api.hooks.policy = compiled_policies.load("p", api.hooks.policy.text.replace("[KEY]", "[KEY], allPods: true"))
    assert not refusal(setups.DIGEST), "the other entry is still only about GPUs"
    assert "data:1 has a mutable tag" in refusal("data:1")
    assert refusal(f"data@sha256:{'0' * 64}").endswith("unsigned")


def test_of_a_pod_that_is_there_only_new_images_count(api) -> None:
    former = setups.pod(resourceClaims=[{"name": "gpu"}])
    former["spec"]["containers"][0]["image"] = "model:1"
    pod = copy.deepcopy(former)
    pod["metadata"]["finalizers"] = []
    assert api.ask("validate-pods", review(pod, former))["allowed"]
    pod["spec"]["ephemeralContainers"] = [{"name": "debug", "image": "busybox"}]
    response = api.ask("validate-pods", review(pod, former, subResource="ephemeralcontainers"))
    assert response["status"]["message"].startswith("pod w-0: image busybox has a mutable tag")


def test_a_verdict_that_cannot_be_logged_is_not_given(api) -> None:
    api.records.failure = OSError(28, "No space left on device")
    pod = setups.pod()
    pod["metadata"]["labels"] = {"app": "chat"}
    response = api.ask("mutate-pods", review(pod))
    assert (response["allowed"], response["status"]["code"]) == (False, 503)
    assert api.ask("mutate-pods", review(pod, dryRun=True))["allowed"]


@pytest.mark.parametrize(
    ("user", "state", "message"),
    [
        ("alice", None, ""),
        ("bob", None, "status.by is 'alice', but it is bob who answers"),
        ("alice", {"state": "Denied", "by": "carol"}, "it is answered already"),
    ],
)
def test_answers_to_approvals(api, user, state, message) -> None:
    former = {"spec": {"principal": "spiffe://example.org/agent"}, "status": state}
    answered = former | {"status": {"state": "Approved", "by": "alice"}}
    response = api.ask("validate-approvals", review(answered, former, userInfo={"username": user}))
    assert (response["allowed"], response.get("status", {}).get("message", "")) == (not message, message)


@pytest.mark.parametrize(
    ("asking", "user"),
    [
        ("system:serviceaccount:ml:agent", "system:serviceaccount:ml:agent"),
        ("spiffe://example.org/ns/ml/sa/agent", "system:serviceaccount:ml:agent"),
        ("https://login.example.org#alice", "alice"),
        ("https://login.example.org#alice", "https://login.example.org#alice"),
    ],
)
def test_nobody_answers_what_they_asked_for(api, asking, user) -> None:
    for spec in ({"principal": asking}, {"principal": "somebody", "actors": [asking]}):
        answered = {"spec": spec, "status": {"state": "Approved", "by": user}}
        response = api.ask("validate-approvals", review(answered, {"spec": spec}, userInfo={"username": user}))
        assert "somebody else has to answer" in response["status"]["message"]


@pytest.mark.parametrize("body", [b"", b"[]", b"\xff", b"[" * 100_000, json.dumps(review({"metadata": 1})).encode()])
def test_what_is_no_review_of_a_pod_gets_a_sentence(api, body) -> None:
    status, content = api.post("mutate-pods", body)
    assert status == 400 and content


def test_without_a_policy_the_webhooks_fail(api) -> None:
    api.hooks.policy = None
    assert api.post("validate-pods", json.dumps(review(setups.pod())).encode())[0] == 503
