"""The features that a node's kubelet must declare to run a pod (KEP-5328).

If a later Kubernetes infers a feature that is missing here, kube-scheduler refuses the pod on a node without it. Muster
then reports kube-scheduler's message, and plans the pod's replacement on another node.

References
----------
k8s.io/component-helpers/nodedeclaredfeatures/features, Kubernetes 1.38: ``InferForScheduling`` of each feature.
"""

from collections.abc import Iterator

from scheduler.common.apiserver.json_objects import JsonObject


def needed_by(spec: JsonObject) -> tuple[str, ...]:
    """Return the sorted features that a pod spec needs."""
    features = set(_of_pod(spec))
    for container in (*(spec.get("containers") or ()), *(spec.get("initContainers") or ())):
        features.update(_of_container(container))
    return tuple(sorted(features))


def _of_pod(spec: JsonObject) -> Iterator[str]:
    if spec.get("hostNetwork") and spec.get("hostUsers") is False:
        yield "UserNamespacesHostNetworkSupport"
    if spec.get("podNetwork") == "Isolated":
        yield "NetworkIsolatedPods"
    if (resources := spec.get("resources")) and "pids" in (resources.get("limits") or ()):
        yield "PerPodPIDLimit"
    if context := spec.get("securityContext"):
        yield from _of_security_context(context)
    for volume in spec.get("volumes") or ():
        for source in (volume.get("projected") or {}).get("sources") or ():
            if (certificate := source.get("podCertificate")) and str(certificate.get("keyType")).startswith("MLDSA"):
                yield "PodCertificateMLDSA"


def _of_container(container: JsonObject) -> Iterator[str]:
    if any(rule.get("action") == "RestartAllContainers" for rule in container.get("restartPolicyRules") or ()):
        yield "RestartAllContainersOnContainerExits"
    if any(mount.get("bindMountOptions") for mount in container.get("volumeMounts") or ()):
        yield "VolumeBindMountOptions"
    if container.get("hostCgroupNamespace") is not None:
        yield "CgroupNamespacesSupport"
    if context := container.get("securityContext"):
        yield from _of_security_context(context)


def _of_security_context(context: JsonObject) -> Iterator[str]:
    if (context.get("cgroupOptions") or {}).get("mountMode"):
        yield "CgroupOptions"
    if (context.get("seccompProfile") or {}).get("type") == "OCI":
        yield "SecurityProfileOCI"
