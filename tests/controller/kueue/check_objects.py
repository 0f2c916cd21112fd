"""Workloads, and an admission check without a cluster."""

import dataclasses
from typing import Any

import pytest

from scheduler.controller.kueue import admission_check
from scheduler.controller.messages import reservation_answer
from scheduler.core.model import names
from scheduler.inputs.objects import kueue

CHECK = kueue.AdmissionCheck("place", admission_check.CONTROLLER, 1)
WAIT, REJECT = reservation_answer.Wait("r3 lacks 2 nodes", 30), reservation_answer.Reject("no such device")
PENDING, READY, RETRY = "Pending", "Ready", "Retry"
QUOTA = frozenset({"QuotaReserved"})
WORKLOAD: dict[str, Any] = {
    "metadata": {
        "namespace": "ml",
        "name": "job-ring",
        "uid": "u",
        "resourceVersion": "7",
        "annotations": {"kueue.x-k8s.io/component-workload-index": "2"},
        "ownerReferences": [{"apiVersion": "batch/v1", "kind": "Job", "name": "ring", "uid": "j", "controller": True}],
    },
    "spec": {
        "queueName": "main",
        "priority": 5,
        "podSets": [
            {
                "name": "main",
                "count": 4,
                "minCount": 2,
                "template": {
                    "metadata": {"labels": {"app": "x"}, "annotations": {names.REQUIRED_LEVEL: "rack"}},
                    "spec": {
                        "nodeSelector": {"zone": "a"},
                        "containers": [{"name": "c", "resources": {"requests": {"cpu": "2", "memory": "1Gi"}}}],
                        "resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "eight"}],
                    },
                },
                "topologyRequest": {
                    "required": "example.com/rack",
                    "podSetSliceRequiredTopology": "example.com/nvlink",
                    "podSetSliceSize": 2,
                    "podIndexLabel": "batch.kubernetes.io/job-completion-index",
                    "podsetSliceRequiredTopologyConstraints": [{"topology": "example.com/nvlink", "size": 2}],
                },
            }
        ],
    },
    "status": {
        "conditions": [{"type": "QuotaReserved", "status": "True"}, {"type": "Admitted", "status": "False"}],
        "admission": {
            "clusterQueue": "cq",
            "podSetAssignments": [
                {
                    "name": "main",
                    "count": 3,
                    "flavors": {"cpu": "h100", "memory": "h100"},
                    "topologyAssignment": {
                        "levels": ["example.com/rack", "kubernetes.io/hostname"],
                        "slices": [
                            {
                                "domainCount": 2,
                                "valuesPerLevel": [
                                    {"universal": "r3"},
                                    {"individual": {"prefix": "n-", "suffix": ".a", "roots": ["0", "1"]}},
                                ],
                                "podCounts": {"individual": [2, 1]},
                            },
                            {
                                "domainCount": 1,
                                "valuesPerLevel": [{"universal": "r4"}, {"individual": {"roots": ["n-9"]}}],
                                "podCounts": {"universal": 1},
                            },
                        ],
                    },
                }
            ],
        },
        "admissionChecks": [
            {"name": "place", "state": "Pending", "lastTransitionTime": "2026-03-01T10:00:00Z", "message": ""}
        ],
    },
}


def workload(state: str = PENDING, true: frozenset[str] = QUOTA, version: str = "1", **given: Any) -> kueue.Workload:
    template = kueue.read_workload(WORKLOAD).podsets[0]
    podset = dataclasses.replace(template, assignment=None)
    checks = (kueue.Check("place", state), kueue.Check("foreign", READY)) if state else ()
    made = kueue.Workload("ml", "job-ring", "u", version, podsets=(podset,), true=true, checks=checks)
    return dataclasses.replace(made, **given)


@pytest.fixture
def desk() -> admission_check.CheckedWorkloads:
    made = admission_check.CheckedWorkloads()
    made.check_changed(CHECK, 0)
    return made
