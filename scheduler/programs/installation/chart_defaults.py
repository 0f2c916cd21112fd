"""What the Helm chart does with the recommended values, for the installation preview. A test compares the two."""

import re
from collections.abc import Mapping

from scheduler.common import admission_names
from scheduler.controller.documents import registry
from scheduler.core.model import names

GPU_LABELS: Mapping[str, str | None] = {
    names.GPU_NODE: "true",
    "feature.node.kubernetes.io/pci-10de.present": "true",
    "feature.node.kubernetes.io/pci-0302_10de.present": "true",
    "feature.node.kubernetes.io/pci-0300_10de.present": "true",
    "nvidia.com/gpu.present": "true",
    "cloud.google.com/gke-accelerator": None,
    "kubernetes.azure.com/accelerator": "nvidia",
    "karpenter.k8s.aws/instance-gpu-manufacturer": "nvidia",
    "eks.amazonaws.com/instance-gpu-manufacturer": "nvidia",
}
"""The driver runs on a node with one of these labels, whatever its taints; None stands for any value."""

DEVICE_CLASSES = tuple(
    f"{name}.muster.dev" for name in ("accelerator", "gpu", "host-nic", "mig", "nic", "nvlink", "shared")
)

WEBHOOKS = {
    "placement.muster.dev": "gates new pods of managed namespaces that request GPUs",
    "scoring.muster.dev": (
        "sees new pods with claims in other namespaces, and changes only those that request devices which only "
        "Muster may allocate, or GPUs of Muster's driver"
    ),
    "owners.muster.dev": "checks the muster.dev annotations of workloads in managed namespaces",
    "documents.muster.dev": "checks Muster's own custom resources, such as a ScoringPolicy",
    "queue.muster.dev": "refuses GPU pods that bypass the queue, once there are quotas, time limits or reservations",
}
"""A description of each webhook. All have the failure policy Ignore."""

DEFINITIONS = sorted(
    [
        f"{names.PLURAL}.{names.GROUP}",
        f"devicefences.{names.GROUP}",
        *(each.name for each in registry.RESOURCES.values()),
    ]
)
"""The CRDs. They stay when the chart is uninstalled."""

NEVER_GATED = "kube-system"
"""The webhook skips this namespace and Muster's own."""


def runs_driver(labels: Mapping[str, str]) -> bool:
    """Return whether the driver's DaemonSet selects a node."""
    return any(key in labels and value in (None, labels[key]) for key, value in GPU_LABELS.items())


def cluster_objects(version: str, driver: bool, taint_rules: bool, kueue: bool) -> dict[str, list[str]]:
    """Return the names of the cluster-scoped objects by kind, for a server with or without DeviceTaintRules and Kueue."""
    roles = [
        "muster-observer",
        "muster-reader",
        "muster-scheduler",
        "muster-scheduler-device-fence",
        "muster-scheduler-extended-resources",
        "muster-scheduler-suspension",
    ]
    roles += ["muster-scheduler-kueue"] if kueue else []
    of_driver = ["muster-dra-driver"] if driver else []
    roles += of_driver
    owned = [names.OWNED_POLICY] if driver and taint_rules else []
    validations = sorted([*of_driver, *owned, "muster-device-fence", "muster-planned-rank", "muster-suspension"])
    gate = ["muster-placement"] if tuple(map(int, re.findall(r"\d+", version))) >= (1, 36) else []
    mutations = [admission_names.ADMIN_ACCESS] if owned else []
    mutations += [admission_names.DRIVER_UPGRADES, *gate] if driver and gate else gate
    objects = {
        "CustomResourceDefinition": DEFINITIONS,
        "DeviceClass": list(DEVICE_CLASSES) if driver else [],
        "DeviceTaintRule": owned,
        "MutatingAdmissionPolicy": mutations,
        "MutatingAdmissionPolicyBinding": mutations,
        "MutatingWebhookConfiguration": ["muster-scheduler"],
        "ValidatingAdmissionPolicy": validations,
        "ValidatingAdmissionPolicyBinding": validations,
        "ClusterRole": sorted([*roles, "muster-metrics", "muster-placements-view", "muster-queue-admin"]),
        "ClusterRoleBinding": sorted([*roles, "muster-scheduler-readers"]),
        "AdmissionCheck": ["muster-placement"] if kueue else [],
    }
    return {kind: listed for kind, listed in objects.items() if listed}
