"""Jobs to ask questions about."""

from typing import Any


def job(name: str, pods: int, claim: str = "eight") -> dict[str, Any]:
    spec = {"containers": [{"name": "main", "image": "test"}], "restartPolicy": "Never"}
    spec["resourceClaims"] = [{"name": "devices", "resourceClaimTemplateName": claim}]
    body = {"parallelism": pods, "completions": pods, "completionMode": "Indexed", "template": {"spec": spec}}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": body}
