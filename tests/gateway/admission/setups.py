"""A policy with pools and requirements, and pods of all kinds."""

import random
from collections.abc import Iterator
from typing import Any

from muster_gateway.policies import compiled_policies

DIGEST = "registry.test/model@sha256:" + "ab" * 32
GPU = {"limits": {"nvidia.com/gpu": "1"}, "requests": {"nvidia.com/gpu": "1"}}


def policy(space: str) -> compiled_policies.CompiledPolicy:
    return compiled_policies.load(
        "policy.yaml",
        f"""
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {{name: agents}}
spec:
  trust: {{trustDomains: [{{name: example.org, bundle: {{file: bundle.json}}}}]}}
  tenants:
  - {{name: research, principals: ["system:serviceaccount:{space}:runner", "spiffe://example.org/ns/*/sa/agent"]}}
  - {{name: sales}}
  rules: [{{name: all, when: "true"}}]
  pools:
  - {{name: {space}/chat, tenant: research, priorityClass: muster-gold}}
  - {{name: {space}/draft, tenant: sales, priorityClass: muster-silver}}
  - {{name: {space}/plain}}
  - {{name: elsewhere/chat, tenant: sales}}
  requirements:
  - {{namespaces: ["{space[:-1]}*"], knownIdentity: true, runtimeClasses: [muster-gvisor, muster-kata]}}
  - {{namespaces: [other, "{space}"], imageKeys: [KEY]}}
""",
    )


def selectors(space: str) -> dict[str, dict[str, str]]:
    return {
        f"{space}/chat": {"app": "chat"},
        f"{space}/draft": {"app": "chat", "tier": "draft"},
        f"{space}/plain": {"app": "plain"},
    }


def pod(name: str = "w-0", **spec: Any) -> dict[str, Any]:
    body = {"containers": [{"name": "main", "image": DIGEST}], **spec}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": body}


def pods(count: int, space: str, seed: int = 16) -> Iterator[dict[str, Any]]:
    """Yield pods, each with some of what admission looks at."""
    draw = random.Random(seed)
    for number in range(count):
        made = pod(f"w-{number}", serviceAccountName=draw.choice(["default", "runner", "runner", "agent"]))
        spec, metadata = made["spec"], made["metadata"]
        if draw.random() < 0.2:
            metadata |= {"generateName": f"w-{number}-", "name": ""}
        labels = {"app": draw.choice(["chat", "chat", "plain", "none"]), "tier": draw.choice(["draft", "final"])}
        metadata["labels"] = {key: value for key, value in labels.items() if draw.random() < 0.8}
        if draw.random() < 0.2:
            metadata["labels"]["muster.dev/tenant"] = "whoever"
        if draw.random() < 0.4:
            metadata["annotations"] = {
                "muster.dev/pool": draw.choice(["chat", "draft", "plain", f"{space}/draft", "elsewhere/chat"])
            }
        if draw.random() < 0.3:
            spec["priorityClassName"] = draw.choice(["muster-gold", "muster-silver"])
        if draw.random() < 0.7:
            spec["runtimeClassName"] = draw.choice(["muster-gvisor", "muster-gvisor", "muster-runc"])
        spec["initContainers"] = [{"name": "first", "image": draw.choice([DIGEST, DIGEST, "busybox:1"])}]
        spec["containers"][0]["image"] = draw.choice([DIGEST, DIGEST, "model:latest"])
        asking = draw.choice(["main", "main", "first", "claim", "none", "nothing"])
        match asking:
            case "main":
                spec["containers"][0]["resources"] = GPU
            case "first":
                spec["initContainers"][0]["resources"] = {"limits": {"muster.dev/gpu": 2}}
            case "claim":
                spec["resourceClaims"] = [{"name": "gpu", "resourceClaimTemplateName": "gpu"}]
            case "none":
                spec["containers"][0]["resources"] = {"limits": {"nvidia.com/gpu": "0", "cpu": "1"}}
        yield made
