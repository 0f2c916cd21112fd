"""The gating webhook, without a network: what is gated, what the patch does, what is refused."""

import base64
import copy
import io
import json
from collections.abc import Mapping
from typing import Any

import aiohttp
import hypothesis
import pytest
from hypothesis import strategies
from prometheus_client import parser

from scheduler.common import bad_input
from scheduler.common.http import admission_review, extender_messages
from scheduler.controller.writer import pod_patch
from scheduler.core.model import names
from scheduler.core.model.annotations import InvalidAnnotationsError
from scheduler.endpoints import server
from scheduler.endpoints.webhook import admission, webhook
from scheduler.endpoints.webhook.pod_rules import former_places
from scheduler.inputs.workloads import plans
from tests.endpoints import given
from tests.endpoints.webhook.reviews import ONE_ZONE, UID, Cluster, asked, body, pod
from tests.testbed.embedded.requests import patches


def patch(response: Mapping[str, Any]) -> list[dict[str, Any]]:
    assert response["patchType"] == "JSONPatch"
    return json.loads(base64.b64decode(response["patch"], validate=True))


def patched(lookup: admission.ClusterLookup, obj: dict[str, Any]) -> dict[str, Any]:
    """Return the pod as the API server would keep it."""
    response = asked(lookup, obj)
    assert response["allowed"] is True
    return patches.apply_operations(copy.deepcopy(obj), patch(response)) if "patch" in response else obj


@pytest.mark.parametrize(
    "wish",
    [
        None,
        {},
        {"nodeAffinity": {former_places.REQUIRED: {"nodeSelectorTerms": [ONE_ZONE]}}},
        {"nodeAffinity": {former_places.REQUIRED: {"nodeSelectorTerms": [{}, ONE_ZONE]}}},
    ],
)
def test_a_pod_that_is_restored_from_a_backup_is_planned_anew(wish: dict[str, Any] | None) -> None:
    """Its controller would keep it for ever, waiting for a node that may be gone."""
    placed = pod(annotations={"mine": "1"})
    if wish is not None:
        placed["spec"]["affinity"] = copy.deepcopy(wish)
    placed["spec"]["schedulingGates"] = [{"name": names.GATE}]
    pod_patch.ungate_planned(
        placed, "gang-ring", plans.PlannedPod(0, "worker", "w-0", "uid", "old-node", group_terms="{}")
    )
    assert "old-node" in str(placed)
    made = patched(Cluster({"gpu": True}), placed)
    assert made["spec"]["schedulingGates"] == [{"name": names.GATE}]
    assert made["spec"]["affinity"].get("nodeAffinity") == (wish or {}).get("nodeAffinity", {})
    assert made["metadata"]["annotations"] == {"mine": "1", names.DECISION: "d-0"}


@pytest.mark.parametrize("more", [{}, {names.PLANNED_RANK: "0"}])
def test_a_new_pod_bears_no_stamp_of_a_leader(more: dict[str, str]) -> None:
    """That of another cluster may be of a later term: each leader that read it would step down."""
    made = patched(Cluster({"gpu": True}), pod(annotations={names.TERM: "99", **more}))
    assert made["metadata"]["annotations"] == {names.DECISION: "d-0"}


def test_a_copy_of_a_pod_that_had_no_pin_still_keeps_off_the_nodes_that_it_names() -> None:
    copied = pod(annotations={names.PLANNED_RANK: "0"})
    term = {"matchFields": [{"key": "metadata.name", "operator": "NotIn", "values": ["broken"]}]}
    wish = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}
    copied["spec"]["affinity"] = copy.deepcopy(wish)
    assert patched(Cluster({"gpu": True}), copied)["spec"]["affinity"] == wish


def test_the_only_tenant_of_a_namespace_goes_before_that_of_a_pod() -> None:
    class OneTenant(Cluster):
        def enforced_tenant_of_namespace(self, namespace: str) -> str:
            return "ours"

    for cluster, tenant in ((Cluster, "theirs"), (OneTenant, "ours")):
        made = patched(cluster({"gpu": True}), pod(labels={names.TENANT: "theirs"}))
        assert made["metadata"]["labels"][names.TENANT] == tenant


def test_a_pod_with_our_claim_gets_gate_labels_and_decision_id() -> None:
    made = patched(Cluster({"gpu": True}), pod())
    assert made["spec"]["schedulingGates"] == [{"name": "muster.dev/placement"}]
    assert made["metadata"]["labels"] == {"muster.dev/gang": "gang-ring", "muster.dev/tenant": "tenant-of-ml"}
    assert made["metadata"]["annotations"] == {"muster.dev/decision-id": "d-0"}
    assert made["spec"]["newField"] == {"kept": [1, None]}


def server_pod(container: str, nodes: str, **metadata: Any) -> dict[str, Any]:
    """Return a pod of an InferenceService as KServe makes it where the model server may have several nodes."""
    labels = {"serving.kserve.io/inferenceservice": "llama", "isvc.generation": "3", "component": "predictor"}
    obj = pod(**{"labels": labels, **metadata})
    obj["spec"]["containers"] = [{"name": "proxy"}, {"name": container, "env": [{"name": "A"}]}]
    obj["spec"]["containers"][1]["env"].append({"name": "RAY_NODE_COUNT", "value": nodes})
    return obj


def test_the_nodes_of_a_model_server_of_kserve_are_one_gang() -> None:
    lookup = Cluster({"gpu": True})
    for container in ("kserve-container", "worker-container"):
        notes = patched(lookup, server_pod(container, "4"))["metadata"]["annotations"]
        assert (notes[names.GANG_NAME], notes[names.GANG_SIZE]) == ("llama-3", "4")
        assert lookup.called[-1]["metadata"]["annotations"][names.GANG_SIZE] == "4"
    own = {names.GANG_NAME: "mine", names.GANG_SIZE: "2"}
    for obj in (server_pod("x", "1"), server_pod("x", "$(N)"), server_pod("x", "4", labels={}), pod()):
        assert names.GANG_NAME not in patched(lookup, obj)["metadata"]["annotations"]
    assert own.items() <= patched(lookup, server_pod("x", "4", annotations=own))["metadata"]["annotations"].items()


SELECTED = {"nodeSelector": {"pool": "ml"}}
REQUIRED = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": []}}}


@pytest.mark.parametrize(
    ("rule", "spec", "policy"),
    [
        ({"minDomains": 3}, {}, "Ignore"),
        ({"minDomains": 3, "whenUnsatisfiable": "ScheduleAnyway"}, {}, None),
        ({"minDomains": 3, "nodeAffinityPolicy": "Honor"}, {}, "Honor"),
        ({"minDomains": 1}, {}, None),
        ({}, {}, None),
        ({"minDomains": 3}, SELECTED, None),
        ({"minDomains": 3}, {"affinity": REQUIRED}, None),
        ({"minDomains": 3}, {"schedulingGates": [{"name": "kueue.x-k8s.io/topology"}]}, None),
    ],
)
def test_a_rule_for_several_domains_holds_for_a_pod_that_is_pinned(
    rule: dict[str, Any], spec: dict[str, Any], policy: str | None
) -> None:
    obj = pod()
    spread = {"maxSkew": 1, "topologyKey": "zone", "labelSelector": {}}
    obj["spec"] |= {**spec, "topologySpreadConstraints": [spread, {**spread, **rule}]}
    made = patched(Cluster({"gpu": True}), obj)
    first, second = made["spec"]["topologySpreadConstraints"]
    assert first == spread and second.get("nodeAffinityPolicy") == policy


@pytest.mark.parametrize(
    "resources",
    [
        None,
        {},
        {"limits": {"cpu": "1"}},
        {"requests": {"cpu": "1"}, "limits": None},
        {"requests": {"muster.dev/scored": 0}},
    ],
)
def test_a_pod_that_kube_scheduler_places_is_marked_for_the_extender(resources: dict[str, Any] | None) -> None:
    obj = pod()
    if resources is not None:
        obj["spec"]["containers"][0]["resources"] = resources
    reply = json.loads(admission.review_unmanaged_pod(Cluster({"gpu": True}), body(obj))[0])["response"]
    made = patches.apply_operations(copy.deepcopy(obj), patch(reply))
    kept = made["spec"]["containers"][0]["resources"]
    assert {str(kept[field][names.SCORED]) for field in ("limits", "requests")} == {"0"}
    assert all(
        kept[field].get("cpu") == amounts["cpu"]
        for field, amounts in (resources or {}).items()
        if amounts and "cpu" in amounts
    )
    assert "schedulingGates" not in made["spec"] and made["metadata"] == obj["metadata"]
    again = json.loads(admission.review_unmanaged_pod(Cluster({"gpu": True}), body(made))[0])["response"]
    assert again["allowed"] and "patch" not in again


@pytest.mark.parametrize("obj", [pod(""), pod("foreign")])
def test_pods_without_our_claims_are_not_marked(obj: dict[str, Any]) -> None:
    reply = json.loads(admission.review_unmanaged_pod(Cluster({"foreign": False}), body(obj))[0])["response"]
    assert reply["allowed"] and "patch" not in reply


@pytest.mark.parametrize("amount", ["8", 8])
def test_a_pod_that_asks_for_nvidia_gpus_gets_a_claim_and_the_gate(amount: str | int) -> None:
    obj = pod("")
    obj["spec"]["containers"][0]["resources"] = {"limits": {"nvidia.com/gpu": amount}, "requests": {"cpu": "1"}}
    made = patched(Cluster(resources={"nvidia.com/gpu": "gpu.muster.dev"}), obj)
    [claim] = made["spec"]["resourceClaims"]
    assert claim["resourceClaimTemplateName"] == "muster-8-gpu.muster.dev"
    kept = made["spec"]["containers"][0]["resources"]
    assert kept == {"limits": {}, "requests": {"cpu": "1"}, "claims": [{"name": claim["name"]}]}
    assert made["spec"]["schedulingGates"] == [{"name": names.GATE}]
    assert made["spec"]["newField"] == {"kept": [1, None]}


def test_nvidia_gpus_are_left_alone_unless_they_are_named() -> None:
    obj = pod("")
    obj["spec"]["containers"][0]["resources"] = {"limits": {"nvidia.com/gpu": "8"}}
    assert patched(Cluster(), obj) == obj


def test_an_amount_that_no_claim_can_have_is_refused_in_words() -> None:
    obj = pod("")
    obj["spec"]["containers"][0]["resources"] = {"limits": {"nvidia.com/gpu": "200"}}
    response = asked(Cluster(resources={"nvidia.com/gpu": "gpu.muster.dev"}), obj)
    assert not response["allowed"] and "whole number up to 128, got 200" in response["status"]["message"]


def limited(kind: str, **limit: str) -> Cluster:
    """Return a cluster whose namespace has a LimitRange for GPUs."""
    limits = [{"type": kind, **{name: {"nvidia.com/gpu": amount} for name, amount in limit.items()}}]
    item = {"metadata": {"name": "fair"}, "spec": {"limits": [{"type": "Container", "max": {"cpu": "4"}}, *limits]}}
    return Cluster(resources={"nvidia.com/gpu": "gpu.muster.dev"}, ranges=[item])


def gpu_pod(*counts: int) -> dict[str, Any]:
    """Return a pod with so many GPUs for its containers."""
    obj, amounts = pod(""), [{"nvidia.com/gpu": str(count)} for count in counts]
    obj["spec"]["containers"] = [
        {"name": "c", "resources": {"limits": each, "requests": dict(each)}} for each in amounts
    ]
    return obj


@pytest.mark.parametrize(("kind", "most"), [("Container", "2"), ("Pod", "3")])
def test_a_maximum_of_gpus_holds_for_pods_that_get_claims(kind: str, most: str) -> None:
    """The API server looks at the pod afterwards, and refuses one that lacks the resource."""
    lookup = limited(kind, max=most, default=most)
    made = patched(lookup, gpu_pod(2, 1))
    templates = [claim["resourceClaimTemplateName"] for claim in made["spec"]["resourceClaims"]]
    assert templates == ["muster-2-gpu.muster.dev", "muster-1-gpu.muster.dev"]
    for container in made["spec"]["containers"]:
        kept = container["resources"]
        assert kept["limits"] == kept["requests"] == {"nvidia.com/gpu": "0"}
    assert "patch" not in asked(lookup, made), "the API server asks again when others have changed the pod"
    message = asked(lookup, gpu_pod(3, 1))["status"]["message"]
    assert message == f"LimitRange fair allows nvidia.com/gpu: {most} per {kind}, got {3 if kind == 'Container' else 4}"


@pytest.mark.parametrize("field", ["min", "maxLimitRequestRatio"])
def test_a_limit_that_no_pod_with_claims_can_keep_is_named_with_the_remedy(field: str) -> None:
    response = asked(limited("Container", **{field: "1"}), gpu_pod(1))
    assert not response["allowed"]
    assert response["status"]["message"].startswith(
        f"LimitRange fair has {field} for nvidia.com/gpu, which Muster converts to a ResourceClaim"
    )
    assert response["status"]["message"].endswith(f"remove nvidia.com/gpu from {field}")


def test_what_is_there_stays_and_what_is_right_is_left_alone() -> None:
    obj = pod(labels={"app": "x", names.TENANT: "blue"}, annotations={names.DECISION: "gw-1", "a": "b"})
    obj["spec"]["schedulingGates"] = [{"name": "kueue.x-k8s.io/topology"}]
    made = patched(Cluster(), obj)
    assert made["spec"]["schedulingGates"] == [{"name": "kueue.x-k8s.io/topology"}, {"name": names.GATE}]
    assert made["metadata"]["labels"] == {"app": "x", names.TENANT: "blue", names.GANG: "gang-ring"}
    assert made["metadata"]["annotations"] == {names.DECISION: "gw-1", "a": "b"}


def test_asked_again_it_changes_nothing() -> None:
    lookup = Cluster()
    made = patched(lookup, pod(generateName="w-", name=""))
    again = asked(lookup, made)
    assert again["allowed"] and "patch" not in again
    assert lookup.given == ["d-0"]


@pytest.mark.parametrize(("mine", "gated"), [(True, True), (None, True), (False, False)])
def test_foreign_claims_are_left_alone_and_unknown_ones_wait(mine: bool | None, gated: bool) -> None:
    lookup = Cluster({} if mine is None else {"gpu": mine})
    assert ("patch" in asked(lookup, pod())) is gated
    assert lookup.asked == [("ml", admission.TEMPLATE, "gpu")]


def test_one_claim_of_ours_among_foreign_ones_is_enough() -> None:
    obj = pod("foreign")
    obj["spec"]["resourceClaims"].append({"name": "b", "resourceClaimName": "mine"})
    lookup = Cluster({"foreign": False, "mine": True})
    assert "patch" in asked(lookup, obj)
    assert lookup.asked == [("ml", admission.TEMPLATE, "foreign"), ("ml", admission.CLAIM, "mine")]


def test_a_reference_of_a_kind_that_we_do_not_know_waits() -> None:
    obj = pod("")
    obj["spec"]["resourceClaims"] = [{"name": "a", "podGroupResourceClaim": "shared"}]
    assert "patch" in asked(Cluster(), obj)


def test_pods_without_claims_and_pods_with_a_node_pass() -> None:
    assert asked(Cluster(), pod("")) == {"uid": UID, "allowed": True}
    obj = pod()
    obj["spec"]["nodeName"] = "n-0"
    response = asked(Cluster(), obj)
    assert "patch" not in response and "n-0" in response["warnings"][0]


def test_a_claim_by_name_that_nobody_knows_waits() -> None:
    obj = pod("")
    obj["spec"]["resourceClaims"] = [{"name": "a", "resourceClaimName": "new"}]
    assert "patch" in asked(Cluster(), obj) and "patch" not in asked(Cluster({"new": False}), obj)


def test_other_operations_pass() -> None:
    assert asked(Cluster(), None, operation="DELETE") == {"uid": UID, "allowed": True}
    assert asked(Cluster(), {"kind": "Binding"}, subResource="binding") == {"uid": UID, "allowed": True}


def test_a_gang_label_of_the_user_does_not_count() -> None:
    obj = pod(labels={names.GANG: "gang-of-another"})
    assert patched(Cluster(), obj)["metadata"]["labels"][names.GANG] == "gang-ring"
    assert names.GANG not in patched(Cluster(gangs=""), obj)["metadata"]["labels"]


def test_contradictions_are_refused_with_object_field_and_remedy() -> None:
    response = asked(Cluster(), pod(name="", generateName="w-", annotations={names.GANG_SIZE: "-3"}))
    assert response["allowed"] is False and "patch" not in response
    assert response["status"]["code"] == 422
    assert response["status"]["message"] == (
        "pod ml/w-*, field metadata.annotations[muster.dev/gang-size]: is not valid, got '-3'; write a whole number "
        "from 1 to 100000"
    )


def test_annotations_of_foreign_pods_are_not_our_business() -> None:
    assert asked(Cluster({"gpu": False}), pod(annotations={names.GANG_SIZE: "-3"}))["allowed"] is True


def test_what_the_cluster_refuses_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    fault = bad_input.BadInput("is more than the Job has", file="Job ml/ring", field="x", remedy="write 4")

    def contradicts(self: Cluster, pod: Mapping[str, Any]) -> str:
        raise InvalidAnnotationsError((fault,))

    def unreadable(self: Cluster, pod: Mapping[str, Any]) -> str:
        raise ValueError("quantity 1x")

    monkeypatch.setattr(Cluster, "gang_name_of_pod", contradicts)
    assert "Job ml/ring" in asked(Cluster(), pod())["status"]["message"]
    monkeypatch.setattr(Cluster, "gang_name_of_pod", unreadable)
    with pytest.raises(extender_messages.BadRequest, match="pod ml/w-0: quantity 1x"):
        asked(Cluster(), pod())


def test_a_misspelt_annotation_is_refused_unless_a_controller_made_the_pod() -> None:
    slip = {"muster.dev/rnk": "0", "muster.dev/" + "x" * 300: "y"}
    meant = "did you mean muster.dev/rank?"
    for template in ("gpu", ""):
        assert meant in asked(Cluster(), pod(template, annotations=slip))["status"]["message"]
    owner = {"kind": "Job", "name": "j", "controller": True}
    response = asked(Cluster(), pod(annotations=slip, ownerReferences=[owner]))
    assert response["warnings"][0] == f"annotation muster.dev/rnk is not read by Muster; {meant}"
    assert all(len(warning) <= 120 for warning in response["warnings"])


def test_a_pod_without_devices_that_asks_for_a_place_is_refused_in_words() -> None:
    level = {names.REQUIRED_LEVEL: "rack"}
    refused = asked(Cluster({"nic": False}), pod("nic", annotations=level))
    assert (
        "pod ml/w-0, field metadata.annotations[muster.dev/required-level]: has no effect"
        in refused["status"]["message"]
    )
    launcher = pod("", annotations=level | {names.GANG_NAME: "ring", names.GANG_SIZE: "3"})
    assert asked(Cluster(), launcher)["allowed"]


def test_warnings_are_short_and_few() -> None:
    said = json.loads(admission_review.allowed(UID, warnings=["w" * 500] * 50))["response"]["warnings"]
    assert said == ["w" * 120] * 8


def test_keys_are_escaped_in_pointers() -> None:
    assert admission._json_pointer(("metadata", "labels", "a/b~c")) == "/metadata/labels/a~1b~0c"


BAD = {
    "no JSON": b"{",
    "no review": b"{}",
    "not UTF-8": b'{"apiVersion": "\xff"}',
    "old version": body(pod()).replace(b"admission.k8s.io/v1", b"admission.k8s.io/v1beta1"),
    "no pod": body(pod(), kind={"group": "apps", "version": "v1", "kind": "Deployment"}),
    "no object": body(None),
    "labels of a wrong type": body(pod(labels={"a": 1})),
    "claims of a wrong type": body({"metadata": {}, "spec": {"resourceClaims": {"a": "b"}}}),
    "deep": body(pod()).replace(b'"newField": {', b'"newField": ' + b"[" * 200_000 + b"{"),
    "deep elsewhere": body(pod()).replace(b'"anna"', b"[" * 200_000),
}


@pytest.mark.parametrize("name", BAD)
def test_what_is_no_review_is_refused(name: str) -> None:
    with pytest.raises(extender_messages.BadRequest) as refused:
        admission.review_pod(Cluster(), BAD[name])
    assert 10 < len(str(refused.value)) < 400


TEXT = strategies.text(max_size=10)
MAPS = strategies.none() | strategies.dictionaries(
    strategies.sampled_from([names.GANG, names.TENANT, names.DECISION, "a/b~c"]), TEXT
)
GATES = strategies.none() | strategies.lists(
    strategies.sampled_from([names.GATE, "other/gate"]).map(lambda name: {"name": name}), max_size=2
)


@hypothesis.given(MAPS, MAPS, GATES, strategies.sampled_from(["", "gang-ring"]))
def test_any_patch_applies_and_is_idempotent(
    labels: dict[str, str] | None, annotations: dict[str, str] | None, gates: list[dict[str, str]] | None, gang: str
) -> None:
    obj = pod(labels=labels, annotations=annotations)
    obj["spec"]["schedulingGates"] = gates
    lookup = Cluster(gangs=gang)
    response = asked(lookup, obj)
    if not response["allowed"]:
        assert any(name in response["status"]["message"] for name in (names.DECISION, names.TENANT))
        return
    made = patches.apply_operations(copy.deepcopy(obj), patch(response)) if "patch" in response else obj
    assert {"name": names.GATE} in made["spec"]["schedulingGates"]
    assert made["metadata"]["labels"].get(names.GANG, "") == gang
    assert made["metadata"]["labels"][names.TENANT] and made["metadata"]["annotations"][names.DECISION]
    assert "patch" not in asked(lookup, made)


async def test_over_http_bad_input_is_a_400_and_all_is_counted() -> None:
    metrics = server.Metrics.new()
    hook = webhook.Webhook.new(Cluster(), metrics.registry)
    face = server.Routes(lambda: None, metrics=metrics, also=(hook.route(),))
    async with given.listening(face) as url, aiohttp.ClientSession(url) as session:
        async with session.post("/mutate-pods?timeout=2s", data=body(pod())) as answer:
            assert answer.status == 200 and (await answer.json())["response"]["allowed"] is True
        for bad, words in (
            (b"{", "body"),
            (io.BytesIO(b"x" * (admission_review.MAX_BYTES + 1)), "is larger than 4194304"),
        ):
            async with session.post("/mutate-pods", data=bad) as answer:
                assert answer.status == 400 and words in (await answer.json())["Error"]
        for proxied in ({"X-Forwarded-Uri": "/api/v1/services/muster/proxy/mutate-pods"}, {"Connection": "x, Upgrade"}):
            async with session.post("/mutate-pods", data=body(pod()), headers=proxied) as answer:
                assert answer.status == 400 and "proxy" in (await answer.json())["Error"]
        async with session.get("/mutate-pods") as answer:
            assert answer.status == 405
        async with session.get("/metrics") as answer:
            families = parser.text_string_to_metric_families(await answer.text())
            values = {
                sample.name: sample.value for family in families for sample in family.samples if not sample.labels
            }
            assert values["muster_admission_duration_seconds_count"] == 1
