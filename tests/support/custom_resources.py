"""Installs the kinds of other projects on the embedded API server."""

from scheduler.common.apiserver import paths
from tests.support import live

SIGS, INFERENCE = "scheduling.x-k8s.io/v1alpha1", "inference.networking.k8s.io/v1"
NATIVE = "scheduling.k8s.io/v1beta1"
OPEN = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
VERSION = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": OPEN}}


async def install(home: live.Cluster, api_version: str, kind: str, scope: str = "Namespaced", plural: str = "") -> None:
    """Install the definition of a kind, any fields allowed."""
    group, _, version = api_version.partition("/")
    plural = plural or f"{kind.lower()}s"
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    served = {"name": version, "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    names = {"plural": plural, "singular": kind.lower(), "kind": kind, "listKind": f"{kind}List"}
    body = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}"},
        "spec": {"group": group, "scope": scope, "names": names, "versions": [served]},
    }
    await home.api.create(paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions"), body)
