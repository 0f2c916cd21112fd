"""Parses what a Deployment, a StatefulSet or a similar object says about its replicas."""

import math
from dataclasses import dataclass, replace

from scheduler.common.apiserver import timestamps
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names, plugin_resources
from scheduler.inputs.objects import kueue, pods

CONSENT = (names.SAFE_TO_FORCE_DELETE, kueue.SAFE_TO_DELETE)


@dataclass(frozen=True, slots=True)
class ServiceSpec:
    """The desired state of a service. Only `settled` is from the status, so most updates of the object change nothing.

    Attributes
    ----------
    wanted : int
        ``spec.replicas``, or 0 while the object is being deleted.
    pool : str
        The object's own annotation `names.POOL`.
    surge, unavailable : int
        How many replicas a rolling update may add, and how many it may lack.
    rollout_field : str
        The path of the field that has ``maxSurge`` and ``maxUnavailable``, or "" if there is none.
    first_ordinal : int
        The number of a StatefulSet's first pod.
    in_order : bool
        Whether a missing replica is created only when the others are ready.
    exempt : int
        How many replicas a rollout leaves outdated: those below its partition, or all if it is paused or manual.
    templates : tuple of (int, Pod)
        The pods with devices of a new replica, each with their number. They have only their requests,
        labels and annotations.
    created : float
        The object's creation time in seconds since 1970.
    template : JsonObject or None
        The whole ``spec.template``, if it requests devices.
    settled : bool
        False while the controller of a Deployment or StatefulSet reports outdated or unavailable replicas. Pods show
        neither ``minReadySeconds`` nor a new template from which none has been created yet.
    hold : str
        The object's own annotation `names.HOLD`.
    consent : tuple of (str, str)
        The object's own annotations among `CONSENT`.
    controller : Owner
        The object that created this one, such as an InferenceService.
    announced : int or None
        How many replicas that object has said it will give this one, which it creates empty or grows step by step.
    """

    api_version: str
    uid: str
    wanted: int
    pool: str = ""
    surge: int = 0
    unavailable: int = 0
    rollout_field: str = ""
    first_ordinal: int = 0
    in_order: bool = False
    exempt: int = 0
    templates: tuple[tuple[int, pods.Pod], ...] = ()
    created: float = 0.0
    template: JsonObject | None = None
    settled: bool = True
    hold: str = ""
    consent: tuple[tuple[str, str], ...] = ()
    controller: pods.Owner = pods.Owner()
    announced: int | None = None

    @property
    def intended(self) -> int:
        """How many replicas it is to have in the end."""
        return max(self.wanted, self.announced or 0)

    @property
    def enough(self) -> int:
        """See `Replica.enough`."""
        return self.wanted if self.surge and self.unavailable else 0

    @property
    def ordinals(self) -> range:
        """The numbers of the pods that a StatefulSet should have."""
        return range(self.first_ordinal, self.first_ordinal + self.wanted)


def read(item: JsonObject) -> ServiceSpec:
    """Parse the fields that all kinds of service have."""
    metadata, replicas = item["metadata"], (item.get("spec") or {}).get("replicas")
    wanted = replicas if isinstance(replicas, int) else 1
    template = (item.get("spec") or {}).get("template")
    templates, notes = with_devices(item, template), metadata.get("annotations") or {}
    return ServiceSpec(
        item.get("apiVersion", ""),
        metadata.get("uid", ""),
        0 if "deletionTimestamp" in metadata else wanted,
        notes.get(names.POOL, ""),
        templates=templates,
        hold=notes.get(names.HOLD, ""),
        consent=tuple((key, notes[key]) for key in CONSENT if key in notes),
        controller=pods.controller(metadata),
        template=template if templates else None,
        created=timestamps.seconds(stamp) if (stamp := metadata.get("creationTimestamp")) else 0.0,
    )


def _read_with_status(item: JsonObject) -> ServiceSpec:
    found, status = read(item), item.get("status") or {}
    if "observedGeneration" not in status:
        return found
    is_current = status["observedGeneration"] == item["metadata"].get("generation")
    has_all = status.get("updatedReplicas", 0) == status.get("availableReplicas", 0) == found.wanted
    return replace(found, settled=is_current and has_all)


def with_devices(item: JsonObject, template: JsonObject | None, count: int = 1) -> tuple[tuple[int, pods.Pod], ...]:
    """Parse a pod template of `item` for `ServiceSpec.templates`. An invalid one is reported when it has pods."""
    spec = (template or {}).get("spec") or {}
    metadata = {"namespace": item["metadata"].get("namespace", ""), "name": ""}
    requested = {key: spec[key] for key in ("containers", "initContainers", "resourceClaims") if key in spec}
    try:
        pod = pods.read({"metadata": metadata, "spec": requested})
    except ValueError:
        return ()
    own = (template or {}).get("metadata") or {}
    pod = replace(pod, labels=own.get("labels") or {}, annotations=own.get("annotations") or {})
    return (
        ((count, pod),)
        if count > 0 and (pod.claims or plugin_resources.filter_accelerator_amounts(pod.extended))
        else ()
    )


def read_deployment(item: JsonObject) -> ServiceSpec:
    strategy = (item.get("spec") or {}).get("strategy") or {}
    if strategy.get("type") == "Recreate":
        return _read_with_status(item)
    limits = {"maxSurge": "25%", "maxUnavailable": "25%", **(strategy.get("rollingUpdate") or {})}
    found = rolling(_read_with_status(item), limits, "spec.strategy.rollingUpdate")
    return replace(found, exempt=found.wanted) if (item.get("spec") or {}).get("paused") else found


def read_stateful_set(item: JsonObject) -> ServiceSpec:
    spec = item.get("spec") or {}
    first = (spec.get("ordinals") or {}).get("start") or 0
    found, strategy = _read_with_status(item), spec.get("updateStrategy") or {}
    partition = (strategy.get("rollingUpdate") or {}).get("partition") or 0
    exempt = found.wanted if strategy.get("type") == "OnDelete" else partition
    return replace(found, first_ordinal=first, in_order=spec.get("podManagementPolicy") != "Parallel", exempt=exempt)


def rolling(spec: ServiceSpec, limits: JsonObject, field: str) -> ServiceSpec:
    """Add the limits of a rolling update, which are at `field`, rounded as Kubernetes does."""
    surge, unavailable, exempt = (
        scaled(limits.get(key), spec.wanted) for key in ("maxSurge", "maxUnavailable", "partition")
    )
    return replace(
        spec, surge=math.ceil(surge), unavailable=math.floor(unavailable), rollout_field=field, exempt=int(exempt)
    )


def scaled(value: object, replicas: int) -> float:
    """Resolve an integer or a percentage of `replicas` to a number. Return 0 for an invalid value."""
    text = str(value)
    digits = text.removesuffix("%")
    number = int(digits) if digits.isdecimal() and len(digits) <= 10 else 0
    return number if digits == text else number * replicas / 100
