"""Derives gangs from the informer store: their pods, the pods' requests, and the constraints between them."""

import contextlib
import functools
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from scheduler.controller.lifecycle.views import large_jobs
from scheduler.core.model import annotations, gangs, names, node_constraints, requests
from scheduler.core.model.causes import Cause
from scheduler.core.placement import engine
from scheduler.inputs.claims import device_catalog, needs, pod_requests
from scheduler.inputs.cluster import cached_objects, caches, fleet, ownership, shared_claims, unpinned_pods
from scheduler.inputs.node_rules import (
    binding_limits,
    device_ownership,
    dynamic_resources,
    framework,
    node_name,
    registry,
    shared_devices,
)
from scheduler.inputs.objects import claims, pods, tenants
from scheduler.inputs.workloads import (
    derivations,
    gang_specs,
    identities,
    observed_gangs,
    operators,
    ranks,
    recognition,
    roles,
)
from scheduler.inputs.workloads.groups import batch_pod_groups, group_objects

MOST_ODD = 32
"""The maximum number of waiting pods that are dropped, one at a time, so that the rest fill whole segments."""


@dataclass(slots=True, eq=False)
class GangView:
    """Derives gangs and pod requests from the cluster cache. Only the control loop's view `sets_surplus`."""

    cache: caches.ClusterCache
    sets_surplus: bool = field(default=False, kw_only=True)
    suspension: Callable[[observed_gangs.Identity], Cause | None] = field(default=lambda _: None, init=False)

    def context(self, compiled: fleet.Compiled) -> framework.Context:
        """Return the cluster data that the rules which restrict a pod's nodes, like kube-scheduler's filters, read."""
        return framework.Context(self.cache, compiled, self.objects)

    def see(
        self, identity: observed_gangs.Identity, compiled: fleet.Compiled, without: Container[str] = ()
    ) -> Iterator[observed_gangs.ObservedGang]:
        """Yield a gang for each separately scheduled part of the workload `identity`, ignoring the pod UIDs in `without`.

        Pods that request none of Muster's devices form no gang. Of a suspended gang, only the pods are read.
        """
        if cause := self.suspension(identity):
            own = enumerate(self.cache.gangs.members(identity.key))
            members = tuple(observed_gangs.Member(rank, "", rank, pod) for rank, pod in own)
            yield observed_gangs.ObservedGang(identity, pods.Owner(), None, members, hold_cause=cause)
            return

        def derive() -> list[observed_gangs.ObservedGang]:
            surplus = self.objects.surplus(identity)
            with self.cache.unchanged():
                stages = self._see(identity, compiled, without)
                return [replace(each, surplus=surplus) if surplus else each for each in stages]

        if self.sets_surplus and not without:
            asked = functools.partial(self.submitted, compiled=compiled)
            hopeless = functools.partial(_is_hopeless, compiled=compiled)
            ahead = large_jobs.update_surplus(self.cache, identity, asked, hopeless)
            if ahead and large_jobs.stand_for_surplus(ahead, seen := derive()):
                yield from seen
                return
            self.cache.gangs.end_surplus(identity.key)
        yield from derive()

    def _see(
        self, identity: observed_gangs.Identity, compiled: fleet.Compiled, without: Container[str]
    ) -> Iterator[observed_gangs.ObservedGang]:
        every = self.cache.gangs.members(identity.key)
        members = [unpinned_pods.with_own_spread(identity, pod, self.cache) for pod in every if pod.uid not in without]
        if not device_ownership.manages_any(members, self.cache):
            yield from self._ignored(identity, members)
            return
        if shared_claims.all_served(members, self.cache):
            return
        asked, wanted = (functools.partial(ask, compiled=compiled) for ask in (self.submitted, self.wanted))
        hopeless = functools.partial(_is_hopeless, compiled=compiled)
        cache = self.cache.gangs.derived
        for workload in derivations.recognize(cache, identity, members, self.objects, asked, wanted, hopeless):
            if workload.gang is None or any(map(_devices, workload.gang.roles)):
                gang = workload.gang and spelled(workload.gang, compiled.spellings)
                problem = workload.problem or shared_devices.problem(members, self.cache)
                known = replace(workload, gang=gang, problem=problem)
                if not known.problem:
                    known = registry.with_inter_pod_constraints(known, self.context(compiled))
                yield replace(known, unpublished=tuple(self.unpublished(known, compiled))) if known.problem else known

    def able(self, identity: observed_gangs.Identity, compiled: fleet.Compiled) -> observed_gangs.ObservedGang | None:
        """Return the gang without its unplannable waiting pods, or None if it has none or is unusable even without them."""
        first = identities.base(identity)
        waiting = [pod for pod in self.cache.gangs.members(first.key) if not (pod.node or pod.is_finished_or_abandoned)]
        unable = {pod.uid for pod in waiting if not self._is_plannable(pod, compiled)}
        rest = sorted((pod for pod in waiting if not (pod.ungated or pod.uid in unable)), key=_by_name)
        # Drop pods with segments first, because pods of other roles can't cause an incomplete segment.
        rest = sorted(rest, key=lambda pod: names.SEGMENT_SIZE in pod.annotations)[-MOST_ODD:]
        if not (unable or rest):
            return None
        while True:
            seen = next((each for each in self.see(first, compiled, unable) if each.identity == identity), None)
            if seen is None or seen.gang is not None or not (seen.role_is_short and rest):
                return seen if unable and seen and seen.gang and not seen.role_is_short else None
            unable.add(rest.pop().uid)  # it fills no segment

    def group_problem(self, pod: pods.Pod, compiled: fleet.Compiled) -> str:
        """Return why some pod in this pod's PodGroup can't be planned, or "" if all can."""
        identity = self.cache.gangs.gang_of((pod.namespace, pod.name)) if pod.group else None
        members = self.cache.gangs.members(identity.key) if identity is not None else []
        asked = functools.partial(self.submitted, compiled=compiled)
        own = (other for other in members if other.group == pod.group and not other.is_finished_or_abandoned)
        return next(filter(None, (roles.problem(other, asked) for other in own)), "")

    def _is_plannable(self, pod: pods.Pod, compiled: fleet.Compiled) -> bool:
        """Return whether the pod's claims exist and are valid, and no other controller gates the pod."""
        try:
            self.submitted(pod, compiled)
        except ValueError:
            return False
        return not recognition.foreign_gate(pod)

    def _ignored(
        self, identity: observed_gangs.Identity, members: list[pods.Pod]
    ) -> Iterator[observed_gangs.ObservedGang]:
        """Yield an invalid gang if pods that Muster does not place request something that no scheduler would honour."""
        if problem := next(
            filter(
                None,
                (
                    ownership.describe_blocking_device_taint(pod, self.cache)
                    for pod in members
                    if not pod.is_finished_or_abandoned
                ),
            ),
            "",
        ):
            yield _refused(identity, members, f"{identity.where}: {problem}")
            return
        item = operators.of(identity).find_owner_object(identity, self.objects)
        notes = [pod.annotations for pod in members if not (pod.is_finished_or_abandoned or identities.is_cleanup(pod))]
        notes.append(gang_specs.annotations(item or {}))
        wish = next(
            (key for key in (*annotations.PLACEMENT_ANNOTATIONS, names.GANG_SIZE) for each in notes if key in each), ""
        )
        if (
            wish
            and any(not pod.is_finished_or_abandoned for pod in members)
            and not self.misses_pods(identity, members)
        ):
            other = next((pod.scheduler for pod in members if pod.scheduler in ownership.OTHER_SCHEDULERS), "")
            why = f"{other} places these pods itself" if other else "no pod requests a device that Muster manages"
            remedy = "remove it, and use pod affinity or Kueue's topology-aware scheduling"
            if unmanaged := [pod for pod in members if not ownership.requests_no_muster_devices(pod, self.cache)]:
                if not any(ownership.device_requests_muster_allocates(pod, self.cache) for pod in unmanaged):
                    return  # their claims are not in the cache yet
                why = f"Muster does not manage namespace {identity.namespace}, so kube-scheduler places these pods"
                remedy = f"label the namespace {names.MANAGED}=true and recreate them"
            elif any(ownership.requests_plugin_accelerators(pod, self.cache) for pod in members):
                why = "these pods were created without Muster's gate, so kube-scheduler places them"
                remedy = f"recreate them in a namespace with the label {names.MANAGED}=true"
            elif not other and operators.of(identity).any_template_requests_devices(identity, self.objects):
                return
            problem = f"{identity.where}: metadata.annotations[{wish}]: has no effect, since {why}; {remedy}"
            yield _refused(identity, members, problem)

    def without_level(self, identity: observed_gangs.Identity) -> tuple[group_objects.PodGroup, pods.Pod] | None:
        """Return a PodGroup and its first pod if its topology requirement is ignored because Muster places none of its pods."""
        members = self.cache.gangs.members(identity.key)
        living = [
            pod
            for pod in members
            if not pod.is_finished_or_abandoned and pod.scheduler not in ownership.OTHER_SCHEDULERS
        ]
        group = batch_pod_groups.of(living[0], self.objects) if living else None
        if group is None or group.item is None or device_ownership.manages_any(members, self.cache):
            return None
        try:
            has_level = group.level or group.neighbours(living)
        except ValueError:
            return None
        return (group, living[0]) if has_level and not self.misses_pods(identity, members) else None

    def misses_pods(self, identity: observed_gangs.Identity, members: list[pods.Pod]) -> bool:
        """Return whether more pods are expected.

        They may request devices even if the driver or head pod, created first, does not.
        """
        seen = recognition.recognize(identity, members, self.objects, lambda pod: requests.PodRequest(pod.cpu_milli))
        return any(each.missing for each in seen)

    def strays(self, identity: observed_gangs.Identity) -> list[pods.Pod]:
        """Return the needlessly gated pods: Muster manages none of their claims, or they share another pod's allocated claim."""
        members = self.cache.gangs.members(identity.key)
        gated = [pod for pod in members if names.GATE in pod.gates and pod.has_devices]
        served = bool(gated) and shared_claims.all_served(members, self.cache)
        return [
            pod
            for pod in gated
            if served or ownership.is_left_to_other_scheduler(pod, self.cache) or shared_claims.follows(pod, self.cache)
        ]

    def companions(self, workload: observed_gangs.ObservedGang) -> list[pods.Pod]:
        """Return the gang's live pods that request no devices."""
        return [
            pod
            for pod in self.cache.gangs.members(workload.identity.key)
            if not (pod.has_devices or pod.is_finished_or_abandoned)
        ]

    def unranked(
        self, identity: observed_gangs.Identity, seen: Sequence[observed_gangs.ObservedGang]
    ) -> list[pods.Pod]:
        """Return the workload's pods that have only Muster's gate but belong to none of its gangs in `seen`.

        The result is empty while one of those gangs can't be read.
        """
        if not seen or any(stage.gang is None for stage in seen):
            return []
        ranked = {member.pod.uid for stage in seen for member in stage.members}
        others = (pod for pod in self.cache.gangs.members(identity.key) if pod.uid not in ranked)
        return [
            pod
            for pod in others
            if set(pod.gates) == {names.GATE} and not (pod.is_finished_or_abandoned or pod.deleting)
            if not ownership.is_left_to_other_scheduler(pod, self.cache)
            and shared_claims.holder(pod, self.cache) is None
        ]

    def left_alone(self, workload: observed_gangs.ObservedGang) -> bool:
        """Return whether the workload is a standalone pod whose devices kube-scheduler allocates."""
        return workload.lone and ownership.leaves_allocation_to_kube_scheduler(workload.members[0].pod, self.cache)

    def wanted(self, pod: pods.Pod, compiled: fleet.Compiled) -> requests.PodRequest:
        """Return a pod's resource request and node constraints. Raise `ValueError` with the reason if it can't be planned."""
        filtered = functools.partial(registry.apply_node_rules_and_subscribe, context=self.context(compiled))
        return dynamic_resources.request_of(pod, filtered, self.cache)

    def may_come(self, workload: observed_gangs.ObservedGang, compiled: fleet.Compiled) -> bool:
        """Return whether a gang that can't be planned only lacks devices which the cluster may still get."""
        for member in workload.members:
            try:
                self.wanted(member.pod, compiled)
            except needs.RequestError as error:
                if error.passing:
                    return True
            except ValueError:
                return False
        return False

    def awaits_devices(self, identity: observed_gangs.Identity, compiled: fleet.Compiled) -> bool:
        """Derive the gang again, and return whether it requests a DeviceClass for which no node publishes a device."""
        stages = list(self.see(identities.base(identity), compiled))
        # the stages can't be distinguished now
        own = [stage for stage in stages if stage.identity == identity] or stages
        return any(stage.unpublished for stage in own)

    def unpublished(self, workload: observed_gangs.ObservedGang, compiled: fleet.Compiled) -> list[str]:
        """Return the DeviceClasses without published devices that make the gang invalid, or nothing if it has another problem."""
        own = workload.error
        if not (isinstance(own, needs.RequestError) and own.passing):
            return []
        for member in workload.members:
            try:
                self.wanted(member.pod, compiled)
            except needs.RequestError as error:
                if error.args == own.args:
                    return self._empty_classes(member.pod, own.where)
            except ValueError:
                break
        return []

    def _empty_classes(self, pod: pods.Pod, where: str) -> list[str]:
        """Return the DeviceClasses of the claim request that `where` names, provided that all exist but match no device."""
        classes, catalog = self.cache.device_classes(), self.cache.live.catalog()
        with contextlib.suppress(needs.RequestError, device_catalog.SelectorError):
            specs = pod_requests.asked(pod, self.cache.store["claims"], self.cache.store["templates"])
            asked = (
                each for name, spec in specs.items() for each in spec.requests if needs.place(name, each.name) == where
            )
            named = {option.device_class for each in asked for option in each.alternatives or (each,)}
            matches = (catalog.match(device_catalog.DeviceFilter(classes[name].selectors)) for name in named)
            if named <= classes.keys() and not any(any(match.devices) for match in matches):
                return [] if any(catalog.match_others(classes[name].selectors) for name in named) else sorted(named)
        return []

    def offered(self, pod: pods.Pod, compiled: fleet.Compiled) -> requests.PodRequest | None:
        """Return a pod's request for an extender call, without node constraints, or None if it needs none of Muster's devices.

        Raises
        ------
        ValueError
            The pod can't be planned. The message gives the reason.
        """
        catalog = self.cache.live.catalog()
        if pod.plugin_devices and not (pod.claims or catalog.plugged):
            return None
        if pod.claims and (
            ownership.requests_no_muster_devices(pod, self.cache) or shared_claims.all_served([pod], self.cache)
        ):
            return None
        return replace(self.wanted(pod, compiled), nodes=node_constraints.EVERYWHERE, caps=(), resources=())

    def submitted(self, pod: pods.Pod, compiled: fleet.Compiled) -> requests.PodRequest:
        """Return a pod's request for queueing, after checking that its claims exist and that the node rules admit it.

        Raises
        ------
        NotYet
            A claim of the pod has not been created or is not in the cache yet.
        RequestError
            The pod requests an extended resource, so there is no claim to allocate.
        """
        binding_limits.check(pod, self.cache)
        ownership.validate_device_requests(pod, self.cache)
        is_unpinnable = pod.uid and not (
            pod.node or pod.is_finished_or_abandoned or ownership.is_managed_device_plugin_pod(pod, self.cache)
        )
        if is_unpinnable and not pod.claims and ownership.requests_plugin_accelerators(pod, self.cache):
            raise gang_specs.NotYet(f"kube-scheduler to bind pod {pod.key}, which was created without Muster's gate")
        expected = not pod.node or node_name.is_fixed(pod, self.cache)
        if expected and any(self.cache.claim(pod.namespace, ref.claim) is None for ref in pod.claims):
            if awaited := self.cache.missing_templates(pod):
                why = self.cache.admission.unmade.get((pod.namespace, awaited[0]))
                refused = f", which Muster can't create: {why}" if why else ""
                raise gang_specs.NotYet(f"ResourceClaimTemplate {pod.namespace}/{awaited[0]}{refused}")
            self.wanted(pod, compiled)  # a claim that can't be planned is reported before it is waited for
            raise gang_specs.NotYet(f"claims of pod {pod.key}")
        registry.run_pre_enqueue_hooks(pod, self.cache)
        if shared_claims.holder(pod, self.cache) is not None:
            return requests.PodRequest(cpu_milli=pod.cpu_milli, memory_mib=pod.memory_mib)
        return registry.apply_rules_to_request(pod, self.wanted(pod, compiled), self.context(compiled))

    def tenant(self, workload: observed_gangs.ObservedGang) -> str:
        """Return a workload's tenant from its pods, owner and namespace. This works even if no gang can be derived."""
        identity = workload.identity
        named = next(filter(None, (member.pod.labels.get(names.TENANT) for member in workload.members)), "")
        above = self.cache.store["namespaces"].get(("", identity.namespace)) or {}
        owner = gang_specs.labels(self.owner(identity)).get(names.TENANT)
        owner = owner or batch_pod_groups.tenant((member.pod for member in workload.members), self.objects)
        return tenants.of(identity.namespace, above, named, owner, self.cache.may_name)

    def tenant_of(self, pod: pods.Pod) -> str:
        """Return the tenant of a pod whose gang holds no devices. Its owner, queue or PodGroup may name the tenant."""
        identity = self.cache.gangs.gang_of((pod.namespace, pod.name))
        if identity is not None:
            with contextlib.suppress(ValueError):  # its gang is refused for that
                alone = (observed_gangs.Member(0, "", 0, pod),)
                return self.tenant(observed_gangs.ObservedGang(identity, pods.Owner(), None, alone))
        return self.cache.tenant(pod.namespace, pod.labels.get(names.TENANT, ""))

    def owner(self, identity: observed_gangs.Identity) -> Mapping[str, Any]:
        """Return the API object that defines the gang, such as its Job, or an empty mapping."""
        return operators.of(identity).object_with_gang_settings(identity, self.objects)

    def unmade_claims(self, workload: observed_gangs.ObservedGang) -> Iterator[claims.Spec]:
        """Yield the template spec of each ResourceClaim that has not been created yet for the gang's pods."""
        templates = self.cache.store["templates"]
        for pod in (member.pod for member in workload.members):
            for ref in pod.claims:
                if (pod.namespace, ref.template) in templates and self.cache.claim(pod.namespace, ref.claim) is None:
                    yield templates[pod.namespace, ref.template]

    @property
    def objects(self) -> gang_specs.Objects:
        """Return the read-only view of the cache that operator integrations use."""
        return cached_objects.CachedObjects(self.cache)


def _by_name(pod: pods.Pod) -> list[str | int]:
    return ranks.by_numbers(pod.name)


def _refused(identity: observed_gangs.Identity, members: list[pods.Pod], problem: str) -> observed_gangs.ObservedGang:
    """Return an invalid gang that reports `problem` on the first live pod of `members`."""
    first = next(pod for pod in members if not pod.is_finished_or_abandoned)
    owner = first.owner if first.owner.uid else pods.Owner("v1", "Pod", first.name, first.uid)
    return observed_gangs.ObservedGang(
        identity, owner, None, (observed_gangs.Member(0, "", 0, first),), problem=problem
    )


def _devices(role: gangs.Role) -> bool:
    return roles.has_devices(role.request)


def _is_hopeless(gang: gangs.Gang, compiled: fleet.Compiled) -> bool:
    return engine.find_permanent_rejection(spelled(gang, compiled.spellings), compiled.scoring) is not None


def spelled(gang: gangs.Gang, levels: Mapping[str, str]) -> gangs.Gang:
    """Translate a gang's topology level names to the cluster's own names. Unknown names stay, so that errors quote them."""
    constraints = (gang.constraint, *(each.constraint for each in gang.roles))
    named = {level for each in constraints for level in (each.required, each.preferred)}
    others = any(each.segment or each.spread or each.followers for each in gang.roles)
    if not others and all(levels.get(level, level) == level for level in named):
        return gang

    def constraint(wanted: gangs.TopologyConstraint) -> gangs.TopologyConstraint:
        required, preferred = (
            levels.get(wanted.required, wanted.required),
            levels.get(wanted.preferred, wanted.preferred),
        )
        return replace(wanted, required=required, preferred=preferred)

    def role(part: gangs.Role) -> gangs.Role:
        segment = gangs.build_nested_segment(
            (levels.get(each.level, each.level), each.size) for each in part.nested_segments
        )
        spread = part.spread and replace(part.spread, level=levels.get(part.spread.level, part.spread.level))
        after = part.followers and replace(part.followers, level=levels.get(part.followers.level, part.followers.level))
        after = after and replace(after, roles=tuple(map(role, after.roles)))
        return replace(part, constraint=constraint(part.constraint), segment=segment, spread=spread, followers=after)

    return replace(gang, roles=tuple(map(role, gang.roles)), constraint=constraint(gang.constraint))
