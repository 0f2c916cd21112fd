"""Detect misspelt fields and annotations in a manifest, which would be rejected or silently ignored."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, Self

from scheduler.common import bad_input, typos
from scheduler.core.model import annotations
from scheduler.inputs.workloads import operators

_TYPES = {
    "Metadata": "annotations creationTimestamp deletionGracePeriodSeconds deletionTimestamp finalizers generateName generation "
    "labels managedFields name namespace ownerReferences resourceVersion selfLink uid",
    "PodTemplate": "metadata:Metadata spec:PodSpec",
    "PodSpec": "activeDeadlineSeconds affinity:Affinity automountServiceAccountToken containers:Container dnsConfig dnsPolicy "
    "enableServiceLinks ephemeralContainers evictionResponders hostAliases hostIPC hostNetwork hostPID hostUsers hostname "
    "hostnameOverride imagePullSecrets initContainers:Container nodeName nodeSelector os overhead podNetwork "
    "preemptionPolicy priority priorityClassName readinessGates resourceClaims:PodClaim resources:Resources restartPolicy "
    "runtimeClassName schedulerName schedulingGates schedulingGroup:SchedulingGroup securityContext serviceAccount "
    "serviceAccountName setHostnameAsFQDN shareProcessNamespace subdomain terminationGracePeriodSeconds "
    "tolerations:Toleration topologySpreadConstraints volumes",
    "Container": "args command env envFrom hostCgroupNamespace image imagePullPolicy lifecycle livenessProbe name ports "
    "readinessProbe resizePolicy resources:Resources restartPolicy restartPolicyRules securityContext startupProbe stdin "
    "stdinOnce terminationMessagePath terminationMessagePolicy tty volumeDevices volumeMounts workingDir",
    "Resources": "claims:ContainerClaim limits requests",
    "ContainerClaim": "name request",
    "PodClaim": "name resourceClaimName resourceClaimTemplateName",
    "SchedulingGroup": "podGroupName",
    "Toleration": "effect key operator tolerationSeconds value",
    "Affinity": "nodeAffinity:NodeAffinity podAffinity podAntiAffinity",
    "NodeAffinity": "preferredDuringSchedulingIgnoredDuringExecution:Preference "
    "requiredDuringSchedulingIgnoredDuringExecution:NodeSelector",
    "NodeSelector": "nodeSelectorTerms:NodeSelectorTerm",
    "NodeSelectorTerm": "matchExpressions:Requirement matchFields:Requirement",
    "Requirement": "key operator values",
    "Preference": "preference:NodeSelectorTerm weight",
    **{name: text for each in operators.registry().workloads.values() for name, text in each.spec_types.items()},
    "ClaimTemplateSpec": "metadata:Metadata spec:ClaimSpec",
    "ClaimSpec": "devices:Devices",
    "Devices": "config constraints:Constraint requests:Request",
    "Request": "exactly:Exactly firstAvailable:Exactly name",
    "Exactly": "adminAccess allocationMode capacity count derivedAttributes deviceClassName name selectors:Selector "
    "tolerations:Toleration",
    "Constraint": "distinctAttribute matchAttribute requests",
    "Selector": "cel",
}
"""The fields of each type in Kubernetes 1.34 to 1.38. `field:Type` means that the value is checked too."""

FIELDS: Mapping[str, Mapping[str, str]] = {
    name: {field.partition(":")[0]: field.partition(":")[2] for field in text.split()} for name, text in _TYPES.items()
}

SPECS = {
    **{kind: f"{kind}Spec" for kind, each in operators.registry().workloads.items() if each.spec_types},
    "Pod": "PodSpec",
    "ResourceClaim": "ClaimSpec",
    "ResourceClaimTemplate": "ClaimTemplateSpec",
}
"""The type of `spec` for each kind."""


def check(kind: str, item: Mapping[str, Any], where: str) -> list[str]:
    """Return the places of the unknown fields that resemble known ones, but may belong to a newer release.

    Raises
    ------
    BadInput
        A field, annotation or label is a misspelling of a valid one.
    """
    fields = {"apiVersion": "", "kind": "", "metadata": "Metadata", "spec": SPECS.get(kind, ""), "status": ""}
    return list(_below(item, fields, Place(where, "")))


@dataclass(frozen=True, slots=True)
class Place:
    """A location for error messages: an object's name and a field path within it."""

    where: str
    path: str

    def below(self, part: str) -> Self:
        return replace(self, path=f"{self.path}{part}".lstrip("."))


def _below(value: Any, fields: Mapping[str, str], place: Place) -> Iterator[str]:
    if isinstance(value, list):
        for number, each in enumerate(value):
            yield from _below(each, fields, place.below(f"[{number}]"))
    elif isinstance(value, Mapping):
        if fields is FIELDS["Metadata"]:
            notes, labels = (_texts(value.get(name)) for name in ("annotations", "labels"))
            template = place.path.removesuffix("metadata").rstrip(".")
            for fault in annotations.find_misspelled_keys(
                notes, labels, f"{place.where}, {template}" if template else place.where
            ):
                raise fault
        for name, content in value.items():
            if name not in fields:
                path, similar = place.below(f".{name}").path, typos.find_similar(str(name), fields)
                if typos.is_typo(str(name), similar):
                    remedy = f"did you mean {similar}?"
                    raise bad_input.BadInput("is not a known field", file=place.where, field=path, remedy=remedy)
                if similar:
                    yield f"{place.where}, field {path}"
            elif fields[name]:
                yield from _below(content, FIELDS[fields[name]], place.below(f".{name}"))


def _texts(entries: Any) -> dict[str, str]:
    return {str(key): str(value) for key, value in entries.items()} if isinstance(entries, Mapping) else {}
