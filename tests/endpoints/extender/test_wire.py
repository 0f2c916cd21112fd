"""The extender's JSON: recorded requests are read, everything else is refused with a sentence."""

import contextlib
import json

import hypothesis
import msgspec
import pytest
from hypothesis import strategies

from scheduler.common.http import extender_messages
from tests.endpoints import given


@pytest.mark.parametrize("verb", ["filter", "prioritize"])
@pytest.mark.parametrize("minor", [34, 38])
def test_what_kube_scheduler_really_sent_is_read(verb: str, minor: int) -> None:
    recorded = given.golden(f"extender-{verb}-1.{minor}.json")
    asked = extender_messages.read_args(json.dumps(recorded).encode())
    assert asked.node_names == recorded["NodeNames"]
    assert asked.pod.metadata.uid == recorded["Pod"]["metadata"]["uid"]
    assert asked.pod.spec is not None and len(asked.pod.spec.containers or ()) == 1


def test_null_stands_for_every_empty_list_and_map() -> None:
    spec = {"containers": None, "initContainers": None, "resourceClaims": None}
    pod = {"metadata": {"name": "w"}, "spec": spec, "status": {"resourceClaimStatuses": None}}
    assert (
        extender_messages.read_args(json.dumps({"Pod": pod, "Nodes": None, "NodeNames": []}).encode()).node_names == []
    )
    both = {"Pod": pod, "NodeNameToVictims": None, "NodeNameToMetaVictims": None}
    assert extender_messages.candidates(extender_messages.read_preemption(json.dumps(both).encode())) == {}


def test_claims_of_a_pod_are_read() -> None:
    spec = {"resourceClaims": [{"name": "g", "resourceClaimTemplateName": "t"}]}
    status = {"resourceClaimStatuses": [{"name": "g", "resourceClaimName": "w-g-x"}]}
    pod = {"metadata": {}, "spec": spec, "status": status}
    read = extender_messages.read_args(json.dumps({"Pod": pod, "NodeNames": []}).encode()).pod
    assert read.spec is not None and read.status is not None
    assert read.spec.resource_claims == [extender_messages.PodClaim("g", None, "t")]
    assert read.status.resource_claim_statuses == [extender_messages.ClaimStatus("g", "w-g-x")]


def test_answers_are_capitalised() -> None:
    result = extender_messages.ExtenderFilterResult(node_names=["a"], failed_and_unresolvable_nodes={"b": "no"})
    assert json.loads(extender_messages.encode(result)) == {
        "Nodes": None,
        "NodeNames": ["a"],
        "FailedNodes": {},
        "FailedAndUnresolvableNodes": {"b": "no"},
        "Error": "",
    }
    assert extender_messages.encode([extender_messages.HostPriority("a", 7)]) == b'[{"Host":"a","Score":7}]'
    preempted = extender_messages.ExtenderPreemptionResult(
        {"a": extender_messages.MetaVictims([extender_messages.MetaPod("u")], 2)}
    )
    assert json.loads(extender_messages.encode(preempted)) == {
        "NodeNameToMetaVictims": {"a": {"Pods": [{"UID": "u"}], "NumPDBViolations": 2}}
    }


def test_victims_come_whole_or_by_uid() -> None:
    whole = {"a": {"Pods": [{"metadata": {"uid": "u"}, "spec": {}}], "NumPDBViolations": 1}}
    meta = {"a": {"Pods": [{"UID": "u"}], "NumPDBViolations": 1}}
    pod = {"metadata": {}}
    first = extender_messages.read_preemption(json.dumps({"Pod": pod, "NodeNameToVictims": whole}).encode())
    second = extender_messages.read_preemption(json.dumps({"Pod": pod, "NodeNameToMetaVictims": meta}).encode())
    assert (
        extender_messages.candidates(first)
        == extender_messages.candidates(second)
        == {"a": extender_messages.MetaVictims([extender_messages.MetaPod("u")], 1)}
    )


@pytest.mark.parametrize(
    ("body", "problem"),
    [
        (b"", "body"),
        (b"{", "body"),
        (b"[]", "body"),
        (b'{"NodeNames":[]}', "Pod"),
        (b'{"Pod":{"metadata":{}},"NodeNames":[1]}', "NodeNames"),
        (b'{"Pod":{"metadata":{}},"NodeNames":null}', "nodeCacheCapable"),
        (b'{"Pod":{"metadata":{}},"NodeNames":[""]}', "length >= 1 .*NodeNames"),
        (b'{"Pod":{"metadata":{}},"NodeNames":["' + b"a" * 254 + b'"]}', "length <= 253 .*NodeNames"),
        (b'{"Pod":{"metadata":{"name":"\xff"}},"NodeNames":[]}', "body"),
        (b'{"Pod":{"metadata":{}},"Nodes":' + b"[" * 4_000_000 + b"]" * 4_000_000 + b"}", "deep"),
        (b" " * (extender_messages.MAX_BYTES + 1), "larger than 16777216"),
    ],
)
def test_what_is_wrong_is_reported(body: bytes, problem: str) -> None:
    with pytest.raises(extender_messages.BadRequest, match=problem):
        extender_messages.read_args(body)


JSON = strategies.recursive(
    strategies.none()
    | strategies.booleans()
    | strategies.integers()
    | strategies.floats(allow_nan=False)
    | strategies.text(),
    lambda inner: strategies.lists(inner, max_size=4) | strategies.dictionaries(strategies.text(), inner, max_size=4),
    max_leaves=20,
)
KEYS = strategies.sampled_from(["Pod", "Nodes", "NodeNames", "NodeNameToVictims", "NodeNameToMetaVictims"])


@hypothesis.given(
    strategies.binary(max_size=300) | strategies.dictionaries(KEYS, JSON).map(lambda value: json.dumps(value).encode())
)
def test_any_bytes_are_read_or_refused(body: bytes) -> None:
    for read in (extender_messages.read_args, extender_messages.read_preemption):
        with contextlib.suppress(extender_messages.BadRequest):
            assert isinstance(read(body), msgspec.Struct)
