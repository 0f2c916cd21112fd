"""Group the head and worker pods of a multi-node KServe model server into a gang.

For an InferenceService with a `workerSpec`, KServe creates separate head and worker Deployments. The pod count appears
only in an environment variable, so the webhook copies it into gang annotations.
"""

import re

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names

SERVICE, GENERATION = "serving.kserve.io/inferenceservice", "isvc.generation"
"""Pod labels that identify a server. Each generation is its own gang, because old and new overlap in an update."""

NODES = "RAY_NODE_COUNT"


def gang(pod: JsonObject) -> dict[str, str]:
    """Return the gang name and size annotations to add to a multi-node KServe pod, or {} for any other pod."""
    labels, notes = (pod["metadata"].get(field) or {} for field in ("labels", "annotations"))
    if SERVICE not in labels or GENERATION not in labels or names.GANG_NAME in {**labels, **notes}:
        return {}
    variables = (variable for container in pod["spec"]["containers"] for variable in container.get("env") or ())
    size = next((variable.get("value") or "" for variable in variables if variable.get("name") == NODES), "")
    if not re.fullmatch("[0-9]{1,4}", size) or int(size) < 2:
        return {}
    return {names.GANG_NAME: f"{labels[SERVICE]}-{labels[GENERATION]}", names.GANG_SIZE: size}
