"""Determines which service and inference pool a gang serves, and in which stage, such as prefill or decode.

An InferencePool that selects the pods takes precedence. Next is the pool annotation of the pods or of their service,
then a KServe service, llm-d's configuration for sleeping servers, and what else the labels say that the stages have in
common. KServe and Helm create an InferencePool only after its pods.
"""

import itertools
import math
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import fabrics, gangs, names
from scheduler.inputs.cluster import caches
from scheduler.inputs.node_rules import framework
from scheduler.inputs.objects import pods, service_specs
from scheduler.inputs.workloads import identities, interfaces, observed_gangs, operators, service_lineages, services

POOL = "InferencePool"

KSERVE = "serving.kserve.io/inferenceservice"
"""Label of the pods of an InferenceService."""

LLM_SERVICE, PART_OF = "app.kubernetes.io/name", {"app.kubernetes.io/part-of": "llminferenceservice"}
"""The label with an LLMInferenceService's name, and the label that identifies a pod as part of one."""

SLEEPER = "dual-pods.llm-d.ai/inference-server-config"
"""The annotation on pods that request GPUs on which llm-d wakes or starts a server with this configuration."""

SET = service_lineages.SET
LLM_D_ROLE, SET_ROLE = "llm-d.ai/role", f"{SET}/role"
"""The labels with a pod's inference stage, used by llm-d's router and by LeaderWorkerSet's DisaggregatedSet."""

DYNAMO_ROLES = "nvidia.com/dynamo-component-type", "nvidia.com/dynamo-sub-component-type"
"""The labels with the stage of a Dynamo worker, in the API versions v1beta1 and v1alpha1."""

KSERVE_COMPONENT = "app.kubernetes.io/component"
KSERVE_WORKER_STAGES = {
    "llminferenceservice-workload-worker": "decode",
    "llminferenceservice-workload-worker-prefill": "prefill",
}
"""The stages of the workers of an LLMInferenceService, by `KSERVE_COMPONENT`. Only their leaders have a role label."""

LLM_D_MODELS = "llm-d.ai/guide", "llm-d.ai/model"
"""The labels that llm-d's Deployments of one model have in common."""


class UnitLabels(NamedTuple):
    """The labels by which the pods of one kind of object show their unit of serving: its object, part and revision."""

    kind: str
    name: str
    revision: str
    part: str = ""
    marks: Mapping[str, str] = {}


UNITS = (
    UnitLabels("DisaggregatedSet", f"{SET}/name", f"{SET}/revision", f"{SET}/slice"),
    UnitLabels("DynamoGraphDeployment", "nvidia.com/dynamo-graph-deployment-name", "nvidia.com/dynamo-worker-hash"),
    UnitLabels("LLMInferenceService", LLM_SERVICE, "serving.kserve.io/llmisvc-revision", marks=PART_OF),
)
"""The first row that matches counts, because Dynamo and KServe can create a DisaggregatedSet. Otherwise a pool is a unit."""

STAGES = ("encode", "prefill", "decode", "encode-prefill", "encode-decode")
"""The values of llm-d's role label that name a stage. A pod with any other value runs all stages."""

COMMON_NODES = 256
"""An image that more nodes have does not count in the choice of a node. Their names would fill the decision log."""


class ServedPools(framework.NodeRule):
    """Identifies a gang as a replica of a service or inference pool, so that it is placed relative to the other replicas.

    The rule needs no `wake_ups`, because the cache watches services and InferencePools also for running gangs.
    """

    def constrain(self, seen: observed_gangs.ObservedGang, context: framework.Context) -> observed_gangs.ObservedGang:
        every, identity = [member.pod for member in seen.members], seen.identity
        if seen.gang is None or not every:
            return seen
        own = None  # Pods of a service that form a larger gang are no replicas of each other.
        if identity.kind == identities.STANDALONE:
            own = services.service_membership_of_pod(every[0])
        elif operators.of(identity).is_service and seen.gang.serves:
            name = services.build_service_name(identity.namespace, identity.kind, identity.owner)
            own = services.service_membership_of_pod(every[0]) or interfaces.ServiceMembership(name, identity.name, "")
        gang, operator = seen.gang, operators.registry().workloads.get(identity.kind)
        spreads = gang.serves and gang.size > 1 and context.cache.options.spreads_services and not gang.balances
        if spreads and operator is not None and operator.is_each_pod_a_replica(identity, context.objects):
            half = gangs.Balance(fabrics.NODE_LEVEL, identity.key, most=math.ceil(gang.size / 2), soft=True)
            gang = replace(gang, balances=(half,))
        if found := replica(every, own, context.cache):
            # Kueue's check answers for one Workload, and Kueue may be waiting for that answer to admit the other stage.
            gang = replace(gang, replica=replace(found, starts_alone=context.templates is not None))
        return seen if gang is seen.gang else replace(seen, gang=gang)


def replica(
    members: Sequence[pods.Pod], own: interfaces.ServiceMembership | None, cache: caches.ClusterCache
) -> gangs.Replica | None:
    """Describe the replica that some pods form, or return None if they are in no service (`own`) and in no pool."""
    spec = cache.services.spec(own.service) if own else None
    found = place_in_unit(members, spec, cache)
    if not (found.pool or own):
        return None
    has_own_spread = any(rule.skew for pod in members for rule in pod.shared_rules)
    lineage = cache.services.lineage_of(own.service, members[0]) if own else None
    return replace(
        found,
        lineage=None if own and lineage == own.service else lineage,
        spread=(bool(found.pool) or cache.options.spreads_services) and not has_own_spread,
        service=own.service if own else None,
        revision=own.revision if own and members[0].owner.kind == services.REPLICA_SET else "",
        image_nodes=_image_nodes(members, cache),
        created=spec.created if spec else 0.0,
        enough=spec.enough if spec else 0,
    )


def place_in_unit(
    members: Sequence[pods.Pod], spec: service_specs.ServiceSpec | None, cache: caches.ClusterCache
) -> gangs.Replica:
    """Return the pool, unit and stage of a replica's pods or pod templates. `spec` is that of their service."""
    selecting, stage = next(selecting_pools(members, cache), None), stage_of(members)
    pool = _called(selecting) if selecting is not None else next(_named(members, spec.pool if spec else ""), "")
    warm = (warm_replicas(selecting) or 0) if selecting is not None else 0
    for pod, row in itertools.product(members, UNITS) if stage else ():
        if (name := pod.labels.get(row.name)) and row.marks.items() <= pod.labels.items():
            whole, part = f"{row.kind} {pod.namespace}/{name}", pod.labels.get(row.part)
            unit, revision = f"{whole}, slice {part}" if part else whole, pod.labels.get(row.revision, "")
            return gangs.Replica(pool or whole, stage, warm=warm, unit=unit, unit_revision=revision)
    if stage and not pool and (model := "/".join(filter(None, map(members[0].labels.get, LLM_D_MODELS)))):
        pool = f"Model {members[0].namespace}/{model}"
    return gangs.Replica(pool, stage, warm=warm)


def _image_nodes(members: Iterable[pods.Pod], cache: caches.ClusterCache) -> tuple[str, ...]:
    """Return the nodes that have the most of the pods' large images."""
    by_image = (cache.with_image.get(image, ()) for image in {image for pod in members for image in pod.image_names})
    counts = Counter(node for keys in by_image if len(keys) <= COMMON_NODES for _, node in keys)
    most = max(counts.values(), default=0)
    return tuple(sorted(node for node, count in counts.items() if count == most))


def selects(item: JsonObject, pod: pods.Pod) -> bool:
    """Return whether an InferencePool's selector matches a live pod. As in the API, an empty selector matches none."""
    wanted = selector(item)
    return (
        bool(wanted)
        and not pod.is_finished_or_abandoned
        and all(pod.labels.get(key) == value for key, value in wanted.items())
    )


def selector(item: JsonObject) -> JsonObject:
    """Return an InferencePool's `spec.selector.matchLabels`."""
    labels: JsonObject = ((item.get("spec") or {}).get("selector") or {}).get("matchLabels") or {}
    return labels


def selecting_pools(members: Sequence[pods.Pod], cache: caches.ClusterCache) -> Iterator[JsonObject]:
    """Yield, in name order, the InferencePools in the pods' namespace that select any of them."""
    here = [
        (name, item) for (place, name), item in cache.store["inferencepools"].items() if place == members[0].namespace
    ]
    for _, item in sorted(here, key=lambda entry: entry[0]):
        if any(selects(item, pod) for pod in members):
            yield item


def warm_replicas(item: JsonObject) -> int | None:
    """Return how many replicas per role an InferencePool's annotation exempts from preemption: 0 if unset, None if invalid."""
    text = (item["metadata"].get("annotations") or {}).get(names.WARM, "0")
    return int(text) if re.fullmatch("[0-9]{1,6}", text) else None


def unread(members: Sequence[pods.Pod], cache: caches.ClusterCache) -> Iterator[str]:
    """Yield a warning for each InferencePool of these pods whose warm-replica annotation is not a number."""
    for item in selecting_pools(members, cache) if members else ():
        if warm_replicas(item) is None:
            text = item["metadata"]["annotations"][names.WARM]
            yield f"{_called(item)}: annotation {names.WARM} {text[:80]!r} is not a number: write 0 or more"


def _called(item: JsonObject) -> str:
    return f"{POOL} {item['metadata']['namespace']}/{item['metadata']['name']}"


def _named(members: Iterable[pods.Pod], of_service: str) -> Iterator[str]:
    """Yield the pools or model services named by the pods' own labels and annotations, in order of precedence."""
    for pod in members:
        place, _, name = pod.annotations.get(names.POOL, of_service).rpartition("/")
        if name and place in ("", pod.namespace):  # A pool selects only pods in its own namespace.
            yield f"{POOL} {pod.namespace}/{name}"
        if name := pod.labels.get(KSERVE, ""):
            yield f"InferenceService {pod.namespace}/{name}"
        if (name := pod.labels.get(LLM_SERVICE, "")) and PART_OF.items() <= pod.labels.items():
            yield f"LLMInferenceService {pod.namespace}/{name}"
        if name := pod.annotations.get(SLEEPER, ""):
            yield f"InferenceServerConfig {pod.namespace}/{name}"


def stage_of(members: Iterable[pods.Pod]) -> str:
    """Return the inference stage from the pods' labels, such as "prefill", or "" if they run all stages."""
    for labels in (pod.labels for pod in members):
        named = (stage for key in (LLM_D_ROLE, *DYNAMO_ROLES) if (stage := labels.get(key)) in STAGES)
        if stage := next(named, "") or labels.get(SET_ROLE, ""):
            return stage
        if LLM_D_ROLE in labels:
            return ""
        if stage := KSERVE_WORKER_STAGES.get(labels.get(KSERVE_COMPONENT, ""), ""):
            return stage
    return ""
