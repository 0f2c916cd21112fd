"""Model servers that have several nodes, and a Deployment for the first of them and one for the others.

KServe makes them so for an InferenceService with a `workerSpec`. Only an environment variable of their containers tells how
many pods there are, so the pods get the annotations that make a gang of them.
"""

import re

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.model import names

SERVICE, GENERATION = "serving.kserve.io/inferenceservice", "isvc.generation"
"""Labels of the pods. Those of an update are a server of their own, and run beside the former ones for a while."""

NODES = "RAY_NODE_COUNT"


def gang(pod: JsonObject) -> dict[str, str]:
    """Return the annotations that a pod lacks to be of one gang with the rest of its server; none for any other pod."""
    labels, notes = (pod["metadata"].get(field) or {} for field in ("labels", "annotations"))
    if SERVICE not in labels or GENERATION not in labels or names.GANG_NAME in {**labels, **notes}:
        return {}
    variables = (variable for container in pod["spec"]["containers"] for variable in container.get("env") or ())
    size = next((variable.get("value") or "" for variable in variables if variable.get("name") == NODES), "")
    if not re.fullmatch("[0-9]{1,4}", size) or int(size) < 2:
        return {}
    return {names.GANG_NAME: f"{labels[SERVICE]}-{labels[GENERATION]}", names.GANG_SIZE: size}
