"""API objects of a small cluster, written as the API server would return them."""

DRIVER = "gpu.muster.dev"


def pool(name="chat", selector=None, ports=(8000,), namespace="ml"):
    return {
        "apiVersion": "inference.networking.k8s.io/v1",
        "kind": "InferencePool",
        "metadata": {"name": name, "namespace": namespace},
        "spec": {
            "selector": {"matchLabels": selector or {"app": name}},
            "targetPorts": [{"number": port} for port in ports],
        },
    }


def pod(name, ip, app="chat", node="", claim="", tenant="", **metadata):
    labels = {"app": app} | ({"muster.dev/tenant": tenant} if tenant else {})
    spec = {"nodeName": node} | (
        {"resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "t"}]} if claim else {}
    )
    return {
        "metadata": {"name": name, "namespace": "ml", "uid": f"uid-{name}", "labels": labels, **metadata},
        "spec": spec,
        "status": {
            "podIP": ip,
            "conditions": [{"type": "Ready", "status": "True"}],
            "resourceClaimStatuses": [{"name": "gpu", "resourceClaimName": claim}] if claim else [],
        },
    }


def claim(name, node, *devices, tolerations=()):
    results = [
        {"driver": DRIVER, "pool": node, "device": device, "request": "gpu", "tolerations": list(tolerations)}
        for device in devices
    ]
    return {
        "metadata": {"name": name, "namespace": "ml"},
        "status": {"allocation": {"devices": {"results": results}}},
    }


def gpu(index, node, numa=0, fabric="", taints=()):
    attributes = {
        "type": {"string": "gpu"},
        "uuid": {"string": f"GPU-{node}-{index}"},
        "resource.kubernetes.io/numaNode": {"int": numa},
    } | ({"nvlinkDomain": {"string": fabric}} if fabric else {})
    return {"name": f"gpu-{index}", "attributes": attributes, "taints": list(taints)}


def resource_slice(node, *devices, generation=1):
    return {
        "metadata": {"name": f"{node}-{generation}"},
        "spec": {
            "driver": DRIVER,
            "nodeName": node,
            "pool": {"name": node, "generation": generation, "resourceSliceCount": 1},
            "devices": list(devices),
        },
    }


def node(name, **labels):
    return {"metadata": {"name": name, "labels": {key.replace("__", "/"): value for key, value in labels.items()}}}


def pool_definition():
    """Return an InferencePool's definition, any fields allowed."""
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    kind = {"plural": "inferencepools", "singular": "inferencepool", "kind": "InferencePool"}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {
            "name": "inferencepools.inference.networking.k8s.io",
            "annotations": {"api-approved.kubernetes.io": "unapproved, a stand-in for tests"},
        },
        "spec": {"group": "inference.networking.k8s.io", "scope": "Namespaced", "names": kind, "versions": [version]},
    }
