"""PodDisruptionBudgets for the embedded API server."""

from typing import Any

from tests.support.custom_resources import VERSION

BUDGETS = "poddisruptionbudgets.policy"
DEFINITION = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "poddisruptionbudgets.policy"},
    "spec": {
        "group": "policy",
        "scope": "Namespaced",
        "names": {"plural": "poddisruptionbudgets", "kind": "PodDisruptionBudget"},
        "versions": [VERSION],
    },
}


def budget(app: str, allowed: int) -> dict[str, Any]:
    selector = {"matchExpressions": [{"key": "app", "operator": "In", "values": [app]}]}
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": app},
        "spec": {"selector": selector},
        "status": {"disruptionsAllowed": allowed, "observedGeneration": 1},
    }
