"""Admission reviews of pods and their owners."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from scheduler.common.http import admission_review
from scheduler.endpoints.webhook import admission, owner_review

UID = "705ab4f5-6393-11e8-b7cc-42010a800002"
ONE_ZONE = {"matchExpressions": [{"key": "zone", "operator": "In", "values": ["a"]}]}


@dataclass
class Cluster:
    """What the webhook is told of a cluster, and what it asked."""

    mine: Mapping[str, bool] = field(default_factory=dict)
    gangs: str = "gang-ring"
    namespace: str = "ml"
    given: list[str] = field(default_factory=list)
    asked: list[tuple[str, str, str]] = field(default_factory=list)
    called: list[Mapping[str, Any]] = field(default_factory=list)
    resources: Mapping[str, str] = field(default_factory=dict)
    ranges: Sequence[dict[str, Any]] = ()

    def resources_to_convert_to_claims(self, node: str = "") -> Mapping[str, str]:
        return self.resources

    def applicable_conversions(self, spec, classes: Mapping[str, str]) -> Mapping[str, str]:
        return classes

    def requests_muster_only_devices(self, namespace: str, references) -> bool:
        return self.requests_muster_devices(namespace, references) is not False

    def may_use_muster_driver_gpus(self, namespace: str, references) -> bool | None:
        return False

    def must_wait_for_gang(self, pod: Mapping[str, Any]) -> bool:
        return False

    def enforced_tenant_of_namespace(self, namespace: str) -> str:
        return ""

    def class_for_unconfigured_resource(self, resource: str) -> str:
        return ""

    def opts_out_of_claim_conversion(self, namespace: str, resource: str) -> bool:
        return False

    def schedules_plugin_resource(self, resource: str, scheduler: str) -> bool:
        return False

    def limit_ranges(self, namespace: str) -> Sequence[dict[str, Any]]:
        return self.ranges

    def requests_muster_devices(self, namespace: str, references) -> bool | None:
        self.asked += [(namespace, kind, name) for kind, name in references]
        answers = [self.mine.get(name) for _, name in references]
        return True in answers or (None if None in answers else False)

    def gang_name_of_pod(self, pod: Mapping[str, Any]) -> str:
        assert pod["metadata"]["namespace"] == self.namespace and isinstance(pod["metadata"]["name"], str)
        self.called.append(pod)
        return self.gangs

    def tenant_of_namespace(self, namespace: str) -> str:
        return f"tenant-of-{namespace}"

    def decision_id(self, pod: Mapping[str, Any], gang: str) -> str:
        self.given.append(f"d-{len(self.given)}")
        return self.given[-1]


def pod(template: str = "gpu", **metadata: Any) -> dict[str, Any]:
    claims = [{"name": "gpu", "resourceClaimTemplateName": template}] if template else []
    spec = {"containers": [{"name": "main", "image": "x"}], "resourceClaims": claims, "newField": {"kept": [1, None]}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "w-0", **metadata}, "spec": spec}


def body(obj: Any, **request: Any) -> bytes:
    asked = {
        "uid": UID,
        "kind": {"group": "", "version": "v1", "kind": "Pod"},
        "resource": {"group": "", "version": "v1", "resource": "pods"},
        "namespace": "ml",
        "operation": "CREATE",
        "userInfo": {"username": "anna"},
        "object": obj,
        "oldObject": None,
        "dryRun": False,
    }
    return json.dumps(
        {"apiVersion": admission_review.API_VERSION, "kind": admission_review.KIND, "request": asked | request}
    ).encode()


def asked(lookup: admission.ClusterLookup, obj: Any, **request: Any) -> dict[str, Any]:
    reply = json.loads(admission.review_pod(lookup, body(obj, **request))[0])
    assert (reply["apiVersion"], reply["kind"]) == ("admission.k8s.io/v1", "AdmissionReview")
    assert reply["response"]["uid"] == UID
    return reply["response"]


def asked_of_owner(kind: str, obj: dict[str, Any], **request: Any) -> dict[str, Any]:
    said = owner_review.decided(body(obj, kind={"group": "x", "version": "v1", "kind": kind}, **request))[0]
    response: dict[str, Any] = json.loads(said)["response"]
    return response
