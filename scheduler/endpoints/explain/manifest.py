"""Parse a `kubectl apply` manifest and derive the gangs that it would create, without creating anything."""

import itertools
import re
from collections import ChainMap
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

import yaml

from scheduler.common import bad_input, document, saved_files, yaml_limits
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.common.apiserver.timestamps import timestamp
from scheduler.controller.lifecycle.views import gang_views
from scheduler.core.model import causes, node_constraints, requests
from scheduler.endpoints.explain import explain_policies, manifest_fields, time_budgets
from scheduler.inputs.claims import pod_requests
from scheduler.inputs.cluster import cached_objects, caches, fleet, informer_store, unpinned_pods
from scheduler.inputs.node_rules import inter_pod_affinity, registry
from scheduler.inputs.objects import claims, pod_defaults, pods
from scheduler.inputs.policies import scoring_documents
from scheduler.inputs.workloads import gang_specs, identities, observed_gangs, operators, recognition, roles, services
from scheduler.inputs.workloads.groups import batch_pod_groups

MAX_OBJECTS = 256
MAX_GANGS = 64
MAX_PODS = 10_000
"""The maximum number of pods in all gangs of a manifest. The node rules look at each pod, on the event loop."""

WORKLOADS = {
    **{(watch.group, watch.api_kind): kind for kind, watch in operators.registry().kinds_of_gangs.items()},
    ("", "Pod"): "Pod",
    ("", "ResourceClaim"): "ResourceClaim",
    ("resource.k8s.io", "ResourceClaim"): "ResourceClaim",
    ("resource.k8s.io", "ResourceClaimTemplate"): "ResourceClaimTemplate",
}
"""Maps each supported (API group, kind) to the kind name used by `gang_specs.Objects`."""

SCORING_POLICY = ("muster.dev/v1alpha1", "ScoringPolicy")

ONE_BY_ONE = ("Deployment", "ReplicaSet", "StatefulSet", "DaemonSet")
"""Controllers whose pods each form their own gang. For a DaemonSet, a single pod is assumed."""

SANDBOXES = ("Sandbox", "SandboxTemplate")
"""Objects of agent-sandbox that have a pod's template."""

LATER_LABELS = re.compile(r"job-name|controller-uid|((batch|apps|statefulset)\.kubernetes|.*\.sigs\.k8s)\.io/.*")
"""Labels that controllers add to the pods of a template."""


@dataclass(frozen=True, slots=True)
class Manifest:
    """The objects of a manifest, grouped by type.

    Attributes
    ----------
    objects : dict of (kind, namespace, name) to object
        Workloads such as Jobs, JobSets, LeaderWorkerSets and PodGroups.
    named : dict of (namespace, name) to Claim
        ResourceClaims.
    ignored : tuple of str
        The names of objects that are irrelevant to device scheduling, and the unknown fields that resemble known ones.
    written : dict of (namespace, name) to object
        The JSON of the pods in `members`.
    volumes : dict of (namespace, name) to str
        The StorageClass of each PersistentVolumeClaim, or "" for the default.
    labelled : tuple of Pod
        The namespace and labels of every pod and pod template, including those in ignored objects.
    looks_elsewhere : bool
        Whether an affinity term may select pods in other namespaces.
    policies : tuple of Scoped
        ScoringPolicies to apply in the what-if.
    """

    objects: Mapping[tuple[str, str, str], JsonObject] = field(default_factory=dict)
    members: tuple[pods.Pod, ...] = ()
    named: Mapping[informer_store.Key, claims.Claim] = field(default_factory=dict)
    templates: Mapping[informer_store.Key, claims.Spec] = field(default_factory=dict)
    ignored: tuple[str, ...] = ()
    written: Mapping[informer_store.Key, JsonObject] = field(default_factory=dict)
    volumes: Mapping[informer_store.Key, str] = field(default_factory=dict)
    labelled: tuple[pods.Pod, ...] = ()
    looks_elsewhere: bool = False
    policies: tuple[scoring_documents.Scoped, ...] = ()

    def namespaces(self) -> set[str]:
        """Return the namespaces of the manifest's workloads, pods, claims and claim templates."""
        keys = {namespace for _, namespace, _ in self.objects}
        return keys | {pod.namespace for pod in self.members} | {key[0] for key in (*self.named, *self.templates)}


def parse(body: bytes, namespace: str) -> Manifest:
    """Parse a YAML or JSON manifest, with `namespace` as the default namespace. Raises `BadInput`."""
    try:
        items = [item for top in _documents(body) for item in _objects(top)]
    except (yaml.YAMLError, ValueError, RecursionError) as problem:
        if isinstance(problem, bad_input.BadInput):
            raise
        text = str(problem).replace("\n", " ")[:300]
        raise _bad(f"is neither YAML nor JSON: {text}", remedy="use a manifest that kubectl apply accepts") from None
    if not items or len(items) > MAX_OBJECTS:
        raise _bad(f"has {len(items)} objects", remedy=f"send from 1 to {MAX_OBJECTS}")
    scoring = [item for item in items if (item.get("apiVersion"), item.get("kind")) == SCORING_POLICY]
    every = (made for item in items if item not in scoring for made in _made(item, items))
    if len(others := list(itertools.islice(every, MAX_OBJECTS + MAX_GANGS + 1))) > MAX_OBJECTS + MAX_GANGS:
        raise _too_many_gangs()
    proposed = [document.of("ScoringPolicy of the manifest", item, bad_input.BadInput) for item in scoring]
    return replace(_sorted(others, namespace), policies=explain_policies.checked(proposed) if proposed else ())


@dataclass(frozen=True, slots=True)
class ManifestGang:
    """A gang derived from a manifest.

    Attributes
    ----------
    workload : ObservedGang
        Its `gang` is never None. It has no members if a controller would create the pods.
    specs : dict of request to dict of claim name to Spec
        The claim specs for each distinct pod request.
    """

    workload: observed_gangs.ObservedGang
    specs: Mapping[requests.PodRequest, Mapping[str, claims.Spec]]


def gangs(
    manifest: Manifest,
    cache: caches.ClusterCache,
    view: gang_views.GangView,
    compiled: fleet.Compiled,
    readable: Container[str] | None = None,
) -> list[ManifestGang]:
    """Return the gangs that applying a manifest would create, in manifest order.

    Templates, claims and owners missing from the manifest are looked up in the cluster. Pod selectors match only in
    `readable` namespaces, or everywhere if that is None.

    Raises `BadInput` if there are no gangs, too many, or an object is invalid, or if deriving them takes too long.
    """
    supposed = cache.for_question(readable)
    reader = _Reader(manifest, supposed, replace(view, cache=supposed), compiled, readable)
    asked: list[ManifestGang] = []
    for where, job in reader.jobs():
        reader.budget.check()
        try:
            with supposed.unchanged():
                asked += [_guarded(where, partial(reader.finished, where, seen)) for seen in _guarded(where, job)]
        finally:
            if supposed.pending.fleet_changed:
                cache.pending.mark_fleet()
        if len(asked) > MAX_GANGS:
            raise _too_many_gangs()
    if not asked:
        named = f"; ignored: {', '.join(manifest.ignored[:8])}" if manifest.ignored else ""
        raise _bad(
            f"has no workload{named}",
            remedy="send a Pod, Job, JobSet, LeaderWorkerSet, MPIJob, PyTorchJob, RayCluster, RayJob or pods of a PodGroup",
        )
    return asked


type Job = Callable[[], Sequence[observed_gangs.ObservedGang]]


@dataclass(slots=True, eq=False)
class _Reader:
    """Derives the gangs that a manifest's workloads and pods would form, by the same rules as for live objects."""

    manifest: Manifest
    cache: caches.ClusterCache
    view: gang_views.GangView
    compiled: fleet.Compiled
    readable: Container[str] | None
    templates: dict[observed_gangs.Identity, dict[str, pods.Pod]] = field(default_factory=dict)
    budget: time_budgets.TimeBudget = field(default_factory=time_budgets.for_reading)
    pod_count: int = 0

    def jobs(self) -> Iterator[tuple[str, Job]]:
        """For each workload or group of pods, yield a name for errors and a callable that derives its gangs."""
        for (kind, namespace, name), item in self.manifest.objects.items():
            operator = operators.registry().workloads.get(kind)  # a PodGroup makes no gang without pods
            for own in (
                itertools.islice(operator.expected_gang_identities(namespace, name, item), MAX_GANGS + 1)
                if operator
                else ()
            ):
                yield f"{kind} {namespace}/{name}", partial(self._of_owner, own)
        grouped: dict[observed_gangs.Identity, list[pods.Pod]] = {}
        for pod in self.manifest.members:
            identity = identities.gang_of(pod, self.objects)
            if identity is None:
                raise bad_input.BadInput(
                    "does not form a gang by itself",
                    file=f"pod {pod.key}",
                    remedy="include the workload that owns it in the manifest",
                )
            grouped.setdefault(identity, []).append(pod)
        for own, members in grouped.items():
            yield f"pod {members[0].key}", partial(self._of_pods, own, members)

    def _of_owner(self, identity: observed_gangs.Identity) -> list[observed_gangs.ObservedGang]:
        def asked(pod: pods.Pod) -> requests.PodRequest:
            self.cache.gangs.suppose(identity, [pod])
            return self.asked(pod)

        stages = list(recognition.with_templates(identity, self.objects, asked))
        self.templates = {stage.identity: templates for stage, templates in stages}
        return [stage for stage, _ in stages]

    def _of_pods(
        self, identity: observed_gangs.Identity, members: list[pods.Pod]
    ) -> Sequence[observed_gangs.ObservedGang]:
        defaults = self.cache.pod_defaults(identity.namespace)

        def created(pod: pods.Pod) -> pods.Pod:
            item = self.manifest.written.get((pod.namespace, pod.name))
            pod = pods.read(pod_defaults.applied(item, defaults)) if item else pod
            return unpinned_pods.with_own_spread(identity, self._with_volumes(pod), self.cache)

        members, self.templates = list(map(created, members)), {}
        self.cache.gangs.suppose(identity, members)
        return recognition.recognize(identity, members, self.objects, self.asked)

    @property
    def objects(self) -> gang_specs.Objects:
        """An object lookup in which the manifest's objects override the cluster's."""
        return cached_objects.CachedObjects(self.cache, self._sent)

    def _sent(self, kind: str, namespace: str, name: str, stored: JsonObject | None) -> JsonObject | None:
        item = self.manifest.objects.get((kind, namespace, name))
        own: JsonObject | None = item and pod_defaults.applied(item, self.cache.pod_defaults(namespace))
        return own or stored

    def asked(self, pod: pods.Pod) -> requests.PodRequest:
        """Compute a pod's resource request and node constraints. A pod waiting for a volume or Queue matches no node."""
        self.budget.check()
        # without a UID, the pod's affinity need not match an existing pod
        uid = "" if self._may_get_company(pod) else pod.uid or "what-if"
        try:
            if queue := batch_pod_groups.closed_queue([pod], self.objects):
                raise gang_specs.NotYet(queue)
            pod = registry.apply_node_rules_and_subscribe(
                replace(self._with_volumes(pod), uid=uid), self.view.context(self.compiled)
            )
        except gang_specs.NotYet as missing:
            why = f"it would wait for {missing}"
            nowhere = node_constraints.build_allowed_nodes_requirement((), why, causes.Source.NONE)
            pod = replace(pod, nodes=replace(pod.nodes, selector=tuple(sorted((*pod.nodes.selector, nowhere)))))
        return pod_requests.of(pod, self._specs(pod), self.cache.device_classes(), self.cache.live)

    def _may_get_company(self, pod: pods.Pod) -> bool:
        """Return whether a pod's affinity might be met by other pods of the manifest, or in unreadable namespaces."""
        for meant in (term.pods for term in pod.affinity if not term.apart):
            readable = self.readable
            if readable is not None and (
                meant.among is not None or any(name not in readable for name in meant.namespaces)
            ):
                return True
            if any(LATER_LABELS.fullmatch(label.key) for label in meant.labels):
                return True
        return pod.has_required_affinity and any(
            inter_pod_affinity.beside(pod, other, self.cache) for other in self.manifest.labelled
        )

    def _with_volumes(self, pod: pods.Pod) -> pods.Pod:
        """Return the pod with the StorageClasses of the manifest's PVCs filled in, as for generic ephemeral volumes."""
        sent = self.manifest.volumes
        own = (
            replace(each, storage_class=sent.get((pod.namespace, each.claim), each.storage_class))
            for each in pod.volumes
        )
        return replace(pod, volumes=tuple(own))

    def _specs(self, pod: pods.Pod) -> Mapping[str, claims.Spec]:
        store, own = self.cache.store, self.manifest
        named = ChainMap[informer_store.Key, claims.Claim](own.named, store["claims"])  # type: ignore[arg-type]  # only read
        templates = ChainMap[informer_store.Key, claims.Spec](own.templates, store["templates"])  # type: ignore[arg-type]
        return pod_requests.asked(pod, named, templates)

    def finished(self, where: str, workload: observed_gangs.ObservedGang) -> ManifestGang:
        """Prepare a manifest's gang for a dry run: resolve topology level names, apply inter-pod rules, collect claim specs."""
        gang, templates = _whole(where, workload).gang, self.templates.get(workload.identity)
        self.pod_count += gang.size if gang else 0
        if self.pod_count > MAX_PODS:
            raise _bad(f"has more than {MAX_PODS} pods", remedy="send fewer or smaller workloads at a time")
        seen = replace(workload, gang=gang and gang_views.spelled(gang, self.compiled.spellings))
        context = self.view.context(self.compiled)
        seen = (
            registry.with_constraints_from_templates(seen, templates, context)
            if templates
            else registry.with_inter_pod_constraints(seen, context)
        )
        gang, by_role = _whole(where, seen).gang, templates or {member.role: member.pod for member in seen.members}
        assert gang is not None
        alike = {**{roles.origin(name): pod for name, pod in by_role.items()}, **by_role}
        own = ((role, alike.get(role.name) or alike.get(roles.origin(role.name))) for role in gang.roles)
        return ManifestGang(seen, {role.request: self._specs(pod) for role, pod in own if pod is not None})


def _guarded[Value](where: str, job: Callable[[], Value]) -> Value:
    """Call `job`, and convert errors caused by invalid or missing objects into `BadInput` about `where`."""
    try:
        return job()
    except gang_specs.NotYet as missing:
        raise _bad(f"needs {missing}", where, "include it in the manifest, or create it first") from None
    except bad_input.BadInput:
        raise
    except ValueError as problem:
        raise _bad(str(problem), where) from None
    except (AttributeError, TypeError, KeyError, IndexError) as problem:
        raise _malformed(where, problem) from None


def _whole(where: str, workload: observed_gangs.ObservedGang) -> observed_gangs.ObservedGang:
    """Return `workload` unchanged, or raise `BadInput` if it is invalid or lacks the objects needed to form a gang."""
    if workload.problem:
        raise _bad(workload.problem, where)
    if workload.gang is None:
        raise _bad(
            f"lacks {workload.waiting_for or 'pods'}",
            where,
            "include them in the manifest: a gang is planned as a whole",
        )
    return workload


def _documents(body: bytes) -> Iterator[Any]:
    loader, text = getattr(yaml, "CSafeLoader", yaml.SafeLoader), saved_files.decode(body, "the manifest")
    yaml_limits.check(text, "the manifest")
    return (top for top in yaml.load_all(text, loader) if top is not None)


def _objects(document: object) -> Iterator[JsonObject]:
    """Yield the objects of a document, those of a List one by one."""
    if not isinstance(document, dict) or not isinstance(document.get("kind"), str):
        raise _bad(
            "has a document that is not an object", field="kind", remedy="every document needs apiVersion and kind"
        )
    if not document["kind"].endswith("List"):
        yield document
        return
    for item in document.get("items") or ():
        yield from _objects(item)


def _made(item: JsonObject, items: Sequence[JsonObject]) -> Sequence[JsonObject]:
    """Expand an object into what it would create: a CronJob's Job, or the device pods of a Deployment or similar.

    Any other object is returned as it is.
    """
    sandbox = item["kind"] in SANDBOXES and _group(item).endswith("agents.x-k8s.io")
    where = _where(item)
    try:
        for operator in operators.registry().workloads.values():
            if (template := operator.find_embedded_workload_template(item)) is not None:
                version, owner = operator.watches[0].api_version, item["metadata"]
                return [_copy(version, operator.kind, template, owner, _name(item))]
        if not sandbox and (item["kind"] not in ONE_BY_ONE or _group(item) not in ("", "apps", "batch")):
            return [item]
        owner, spec = item["metadata"], item["spec"]
        if sandbox:
            spec = {"template": spec["podTemplate"], "replicas": _warm(_name(item), items)}
        if not _asks_for_devices(spec["template"]["spec"]):
            return [item]
        count = min(gang_specs.amount(spec.get("replicas"), 1, where, "spec.replicas"), MAX_GANGS + 1)
        template = _as_replica(spec["template"], item)
        return [_copy("v1", "Pod", template, owner, f"{_name(item)}-{number}") for number in range(count)]
    except (AttributeError, TypeError, KeyError) as problem:
        raise _malformed(where, problem) from None


def _as_replica(template: JsonObject, item: JsonObject) -> JsonObject:
    """Return a service's pod template with the service as its owner, so that its pods count as replicas."""
    kind = services.WARM_POOL if item["kind"] == "SandboxTemplate" else item["kind"]
    if kind not in (*services.SERVICE_KINDS_BY_STORE.values(), services.REPLICA_SET):
        return template
    owner = {"apiVersion": "", "kind": kind, "name": _name(item), "uid": "what-if", "controller": True}
    return {**template, "metadata": {**(template.get("metadata") or {}), "ownerReferences": [owner]}}


def _warm(template: str, items: Iterable[JsonObject]) -> int:
    """Sum the replicas of the SandboxWarmPools in `items` that use `template`, or return 1 if none does."""
    pools = [item["spec"] for item in items if item["kind"] == "SandboxWarmPool"]
    wanted = [pool.get("replicas") for pool in pools if pool["sandboxTemplateRef"]["name"] == template]
    return sum(gang_specs.amount(count, 1, "SandboxWarmPool", "spec.replicas") for count in wanted) if wanted else 1


def _copy(version: str, kind: str, template: JsonObject, owner: JsonObject, name: str) -> JsonObject:
    metadata = {**(template.get("metadata") or {}), "name": name, "namespace": owner.get("namespace")}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, "spec": template["spec"]}


def _asks_for_devices(spec: JsonObject) -> bool:
    """Return whether a pod spec has ResourceClaims or extended resource limits."""
    containers = [*spec["containers"], *(spec.get("initContainers") or ())]
    resources = [name for each in containers for name in ((each.get("resources") or {}).get("limits") or ())]
    return bool(spec.get("resourceClaims")) or any("/" in name for name in resources)


def _sorted(items: Sequence[JsonObject], namespace: str) -> Manifest:
    """Validate and parse the objects, and group them by kind into a `Manifest`."""
    objects: dict[tuple[str, str, str], JsonObject] = {}
    members: list[pods.Pod] = []
    own: dict[informer_store.Key, claims.Claim] = {}
    templates: dict[informer_store.Key, claims.Spec] = {}
    written: dict[informer_store.Key, JsonObject] = {}
    ignored: list[str] = []
    for item in items:
        where = _where(item)
        kind = WORKLOADS.get((_group(item), item["kind"]))
        if kind is None:
            ignored.append(where)
            continue
        ignored += manifest_fields.check(kind, item, where)
        try:
            whole, key = _named(item, namespace)
            if kind == "Pod":
                members.append(pods.read(whole))
                written[key] = whole
            elif kind == "ResourceClaim":
                own[key] = claims.read(whole)
            elif kind == "ResourceClaimTemplate":
                templates[key] = caches.read_template(dict(whole))
            else:
                objects[kind, *key] = whole
        except bad_input.BadInput:
            raise
        except (AttributeError, TypeError, KeyError, IndexError, ValueError) as problem:
            raise _malformed(where, problem) from None
    volumes = dict(_volume(item, namespace) for item in items if item["kind"] == "PersistentVolumeClaim")
    labelled = tuple(pod for item in items for pod in _labelled(item, namespace))
    elsewhere = any(map(_looks_elsewhere, items))
    return Manifest(objects, tuple(members), own, templates, tuple(ignored), written, volumes, labelled, elsewhere)


def _looks_elsewhere(value: object) -> bool:
    """Return whether a JSON value contains a pod affinity term with `namespaces` or `namespaceSelector`."""
    if isinstance(value, dict):
        own = "topologyKey" in value and ("namespaces" in value or "namespaceSelector" in value)
        return own or any(map(_looks_elsewhere, value.values()))
    return isinstance(value, list) and any(map(_looks_elsewhere, value))


def _volume(claim: JsonObject, namespace: str) -> tuple[informer_store.Key, str]:
    metadata, storage = _part(claim, "metadata"), _part(claim, "spec").get("storageClassName")
    return (str(metadata.get("namespace") or namespace), str(metadata.get("name"))), str(storage or "")


def _labelled(value: object, namespace: str) -> Iterator[pods.Pod]:
    """Yield a pod with nothing but namespace and labels for each pod or template within a value."""
    metadata = _part(value, "metadata")
    namespace = str(metadata.get("namespace") or namespace)
    if "containers" in _part(value, "spec"):
        labels = {str(key): str(text) for key, text in _part(metadata, "labels").items()}
        yield pods.read({"metadata": {"name": "", "namespace": namespace, "labels": labels}, "spec": {}})
    elif isinstance(value, dict | list):
        for each in value.values() if isinstance(value, dict) else value:
            yield from _labelled(each, namespace)


def _part(value: object, name: str) -> JsonObject:
    """Return `value[name]` if both are dicts, else an empty dict. Ignored objects are not validated."""
    part = value.get(name) if isinstance(value, dict) else None
    return part if isinstance(part, dict) else {}


def _name(item: JsonObject) -> str:
    """Return an object's name, or one that the API server could generate for it."""
    metadata = item["metadata"]
    name = metadata.get("name")
    if not name and metadata.get("generateName"):
        name = f"{metadata['generateName']}what-if"
    if not name or not isinstance(name, str):
        raise _bad("has no name", _where(item), "set metadata.name")
    return name


def _named(item: JsonObject, namespace: str) -> tuple[JsonObject, informer_store.Key]:
    """Return the object as if just created (name, namespace, UID, timestamp, no status or node), and its key."""
    metadata = item["metadata"]
    space, name = str(metadata.get("namespace") or namespace), _name(item)
    fresh = {
        **metadata,
        "namespace": space,
        "name": name,
        "uid": f"what-if/{space}/{name}",
        "creationTimestamp": timestamp(),
    }
    fresh.pop("deletionTimestamp", None)
    spec = dict(item.get("spec") or {})
    spec.pop("nodeName", None)
    return {**item, "metadata": fresh, "spec": spec, "status": {}}, (space, name)


def _group(item: JsonObject) -> str:
    return str(item.get("apiVersion") or "").rpartition("/")[0]


def _where(item: JsonObject) -> str:
    metadata = item.get("metadata")
    name = metadata.get("name") or metadata.get("generateName") if isinstance(metadata, dict) else ""
    return f"{str(item['kind'])[:80]} {str(name or '(no name)')[:253]}"


def _bad(problem: str, where: str = "", remedy: str = "", field: str = "") -> bad_input.BadInput:
    return bad_input.BadInput(problem, file=where or "the manifest", field=field, remedy=remedy)


def _too_many_gangs() -> bad_input.BadInput:
    return _bad(f"contains more than {MAX_GANGS} gangs", remedy="send fewer workloads at a time")


def _malformed(where: str, problem: Exception) -> bad_input.BadInput:
    text = f"is not valid for its kind ({type(problem).__name__}: {str(problem)[:200]})"
    return _bad(text, where, "check it with kubectl apply --dry-run=server")
