"""Pods that ask for nvidia.com/gpu get claims for as many devices, and are otherwise as they were."""

import copy

import pytest
from hypothesis import given, strategies

from scheduler.inputs.objects import extended_claims

GPU, CLASS = "nvidia.com/gpu", "gpu.muster.dev"
CLASSES = {GPU: CLASS}


def container(gpus=0, **more):
    amounts = {"cpu": "1"} | ({GPU: str(gpus)} if gpus else {})
    return {"name": "c", "image": "i", "resources": {"limits": dict(amounts), "requests": dict(amounts)}, **more}


def patched(document, operations):
    """Apply the operations to a pod, as the API server does; all of them add."""
    document = copy.deepcopy(document)
    for operation in operations:
        assert operation["op"] == "add"
        *way, last = operation["path"].strip("/").split("/")
        place = document
        for part in way:
            place = place[int(part)] if isinstance(place, list) else place[part]
        place[int(last) if isinstance(place, list) else last] = operation["value"]
    return document


def devices_of(spec, part):
    """Return how many devices each container sees."""
    counts = {
        claim["name"]: extended_claims.template(claim["resourceClaimTemplateName"])["spec"]["spec"]["devices"][
            "requests"
        ][0]["exactly"]["count"]
        for claim in spec.get("resourceClaims", ())
    }
    return [
        sum(counts[claim["name"]] for claim in each["resources"].get("claims", ())) for each in spec.get(part) or ()
    ]


@given(
    strategies.lists(strategies.integers(0, 8), min_size=1, max_size=4),
    strategies.lists(strategies.tuples(strategies.integers(0, 12), strategies.booleans()), max_size=3),
)
@pytest.mark.proof
def test_each_container_sees_as_many_devices_as_it_asked_for(main, initial):
    spec = {
        "containers": [container(gpus) for gpus in main],
        "initContainers": [
            container(gpus, **({"restartPolicy": "Always"} if stays else {})) for gpus, stays in initial
        ],
    }
    before = copy.deepcopy(spec)
    changed, operations = extended_claims.rewritten(spec, CLASSES)
    assert spec == before, "the pod that came is left alone"
    assert patched({"spec": spec}, operations)["spec"] == changed
    assert devices_of(changed, "containers") == main
    assert devices_of(changed, "initContainers") == [gpus for gpus, _ in initial]
    assert GPU not in str(changed)
    held = [{claim["name"] for claim in each["resources"].get("claims", ())} for each in changed["initContainers"]]
    for later, names in enumerate(held):
        for earlier in range(later):
            assert not (initial[earlier][1] and names & held[earlier]), "a sidecar that runs keeps its devices"
    # Kubernetes counts the larger of the containers that run together and each init container with the sidecars before it.
    together = sum(main) + sum(gpus for gpus, stays in initial if stays)
    largest = max(
        (gpus + sum(each for each, stays in initial[:place] if stays) for place, (gpus, _) in enumerate(initial)),
        default=0,
    )
    claimed = sum(
        extended_claims.template(claim["resourceClaimTemplateName"])["spec"]["spec"]["devices"]["requests"][0][
            "exactly"
        ]["count"]
        for claim in changed.get("resourceClaims", ())
    )
    assert claimed >= max(together, largest)
    if not initial:
        assert claimed == together


def test_other_claims_and_amounts_stay():
    spec = {"containers": [container(8)], "resourceClaims": [{"name": "muster-0", "resourceClaimName": "mine"}]}
    spec["containers"][0]["resources"]["claims"] = [{"name": "muster-0"}]
    changed, _ = extended_claims.rewritten(spec, CLASSES)
    assert changed["resourceClaims"] == [
        {"name": "muster-0", "resourceClaimName": "mine"},
        {"name": "muster-1", "resourceClaimTemplateName": f"muster-8-{CLASS}"},
    ]
    assert changed["containers"][0]["resources"] == {
        "limits": {"cpu": "1"},
        "requests": {"cpu": "1"},
        "claims": [{"name": "muster-0"}, {"name": "muster-1"}],
    }


@pytest.mark.parametrize("amount", ["500m", "129", "-1", "many"])
def test_an_amount_that_no_claim_can_have_is_refused(amount):
    spec = {"containers": [{"resources": {"limits": {GPU: amount}}}]}
    with pytest.raises(extended_claims.Unclaimable, match=r"spec.containers\[0\].resources: nvidia.com/gpu"):
        extended_claims.rewritten(spec, CLASSES)


def test_a_default_that_comes_back_between_two_reviews_is_no_second_device():
    """LimitRanger looks at the pod again after the webhook, and the webhook after it."""
    spec = {"containers": [container(1), container(2)], "initContainers": [container(1)]}
    changed, _ = extended_claims.rewritten(spec, CLASSES)
    again = copy.deepcopy(changed)
    for each in (*again["containers"], *again["initContainers"]):
        each["resources"]["limits"][GPU] = each["resources"]["requests"][GPU] = "1"
    assert extended_claims.rewritten(again, CLASSES)[0] == changed


@pytest.mark.parametrize("name", ["eight", "muster-0-gpu", "muster-x-gpu", "muster-8-", "muster-8-A"])
def test_templates_of_others_are_not_ours(name):
    assert extended_claims.template(name) is None
