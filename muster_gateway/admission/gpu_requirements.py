"""Checks a pod against its namespace's requirements: a known service account, signed images, a RuntimeClass.

`api_server_policies` says the same in CEL, word for word, but for signatures.

A pod names its claims without saying what they ask for, and a claim may be made after its pod. So each pod with claims counts.
After its creation only a pod's images can change. Images that were there before are not looked at again: nobody could take a
finalizer off a pod that is older than the requirement.
"""

import re
from collections.abc import Iterable, Sequence

from muster_gateway.admission.pods import Pod
from muster_gateway.policies import tenants
from muster_gateway.policies.policy_documents import PolicySpec, Requirements

GPU = r"^(nvidia\.com|amd\.com|gpu\.intel\.com|deviceclass\.resource\.kubernetes\.io)/|gpu"
"""Names of extended resources that mean GPUs or parts of them."""

DIGEST = "@sha256:[0-9a-f]{64}$"

ACCOUNT = "belongs to no tenant, run the pod as a service account that the policy names"
SANDBOX = "pods with GPUs run in a sandbox here, set one of"
UNPINNED = "has a mutable tag, name the image by its digest as NAME@sha256:..."


def applying(spec: PolicySpec, namespace: str) -> list[Requirements]:
    """Return the requirements of a namespace."""
    return [item for item in spec.requirements if re.fullmatch(any_of(item.namespaces), namespace)]


def of_pod(pod: Pod, namespace: str, spec: PolicySpec) -> list[Requirements]:
    """Return the requirements that a pod has to meet."""
    return [item for item in applying(spec, namespace) if item.all_pods or asks_for_gpus(pod)]


def sandbox_remedy(item: Requirements) -> str:
    """Return what a pod with another runtime class is told."""
    remedy = "all pods run in a sandbox here, set one of" if item.all_pods else SANDBOX
    return f"{remedy} {', '.join(item.runtime_classes)}"


def any_of(patterns: Iterable[str]) -> str:
    """Return a regular expression for names of which ``*`` stands for any characters; Go reads it the same way."""
    return "|".join(".*".join(re.escape(part) for part in pattern.split("*")) for pattern in patterns)


def asks_for_gpus(pod: Pod) -> bool:
    """Return whether a pod may get a GPU."""
    return bool(pod.spec.resource_claims) or any(
        re.search(GPU, name) and str(amount) != "0"
        for container in pod.containers()
        if container.resources
        for name, amount in (container.resources.limits or {}).items()
    )


def new_images(pod: Pod, former: Pod | None) -> list[str]:
    """Return the images that the pod did not have before, each as often as it is there."""
    known = set(former.images() if former else ())
    return [image for image in pod.images() if image not in known]


def faults(pod: Pod, former: Pod | None, namespace: str, spec: PolicySpec) -> list[str]:
    """Return what the pod lacks, with field and remedy; signatures are not looked at.

    Parameters
    ----------
    former : Pod or None
        The pod before the change; None for a new one.
    """
    required = of_pod(pod, namespace, spec)
    lacks = []
    if former is None:
        account = pod.spec.service_account_name
        if any(item.known_identity for item in required) and not belongs(namespace, account, spec):
            lacks.append(f"spec.serviceAccountName {account} {ACCOUNT}")
        sandbox = pod.spec.runtime_class_name or ""
        for item in required:
            if item.runtime_classes and sandbox not in item.runtime_classes:
                lacks.append(f"spec.runtimeClassName '{sandbox}': {sandbox_remedy(item)}")
    if any(item.image_keys for item in required):
        images = (image for image in new_images(pod, former) if not re.search(DIGEST, image))
        lacks += [f"image {image} {UNPINNED}" for image in images]
    return lacks


def belongs(namespace: str, account: str, spec: PolicySpec) -> bool:
    """Return whether a service account belongs to a tenant, by its name in Kubernetes or by its SPIFFE id."""
    pattern = identities(spec)
    return any(re.fullmatch(pattern, prefix.format(namespace, account)) for prefix in forms(spec))


def identities(spec: PolicySpec) -> str:
    """Return a regular expression for the identities that belong to a tenant."""
    return "|".join(tenants.compiled(text).pattern for tenant in spec.tenants for text in tenant.principals)


def forms(spec: PolicySpec) -> list[str]:
    """Return how a service account may be named, as formats for namespace and name.

    The SPIFFE ids are those that SPIRE's controller and service meshes give to pods.
    """
    domains = (f"spiffe://{domain.name}/ns/{{}}/sa/{{}}" for domain in spec.trust.trust_domains)
    return ["system:serviceaccount:{}:{}", *domains]


def message(pod: Pod, lacks: Sequence[str]) -> str:
    """Return the sentence for the user who wanted the pod."""
    return f"pod {pod.title}: {'; '.join(lacks)}"
