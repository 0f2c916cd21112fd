"""Completes or rolls back the plans that the previous leader left half written. A new leader does this first.

Before any decision about a plan, its unallocated claims and gated pods are stamped, that is, annotated with the new
leader's term. If the previous leader was only paused, its pending writes then fail on their old resourceVersions, and
it stops when it reads the stamp. So each plan has a single writer. See `scheduler.controller.writer.fenced_client`.

- If all pods and claims of the plan still exist, or a pod was ungated already, it writes what is missing.
- If one of them was deleted and no pod was ungated, or another claim has the devices by now, it deallocates the claims.
  The gang waits again.
- A standalone pod keeps the devices that its claim has already. Without any, it is planned again.
"""

import asyncio
import contextlib
import dataclasses
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass

import structlog

from scheduler.common import faultpoint
from scheduler.common.apiserver import errors, paths
from scheduler.common.apiserver.json_objects import JsonDict, JsonObject
from scheduler.controller.messages import audiences, wording
from scheduler.controller.writer import fenced_client, gang_placement, plan_writer, pod_writer
from scheduler.core.model import names
from scheduler.core.model.claims import Allocation
from scheduler.inputs.cluster import double_allocation, fleet, informer_store
from scheduler.inputs.objects import claims, pods, resource_slices
from scheduler.inputs.workloads import identities, plans

PODS_PATH = paths.of("v1", "pods")
CLAIMS_PATH = paths.of(paths.RESOURCE, "resourceclaims")
DEVICE_CLASSES_PATH = paths.of(paths.RESOURCE, "deviceclasses")


type PublishedDevices = Mapping[tuple[str, str, str], JsonObject]
"""The binding conditions of devices by driver, pool and name."""

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class RecordedPlan:
    """A plan that a previous leader stored in a GangPlacement, together with the current state of its pods and claims.

    Attributes
    ----------
    pods : dict of UID to Pod
        The planned pods that exist and are neither terminating nor finished.
    claims : dict of UID to Claim
    terminating : frozenset of UID
        The planned pods that are terminating on their nodes, and so still use their devices.
    """

    plan: plans.Plan
    pods: dict[str, pods.Pod]
    claims: dict[str, claims.Claim]
    terminating: frozenset[str] = frozenset()

    @property
    def needs_no_recovery(self) -> bool:
        """Return whether the plan needs no recovery, because nothing remains to be written or deallocated."""
        return not self.pods_left_to_start and not self.pods_with_leftover_claims

    @property
    def pods_left_to_start(self) -> list[plans.PlannedPod]:
        """Return the existing unbound pods that are still gated or have an unallocated claim."""
        lacking = {claim.uid for claim in self.unallocated_claims}
        there = [(planned, self.pods[planned.uid]) for planned in self.plan.pods if planned.uid in self.pods]
        return [
            planned
            for planned, pod in there
            if not pod.node and (names.GATE in pod.gates or any(claim.uid in lacking for claim in planned.claims))
        ]

    @property
    def pods_with_leftover_claims(self) -> list[plans.PlannedPod]:
        """Return the planned pods that no longer exist but have allocated, unused claims.

        Each lists only those claims.
        """
        there = self.terminating.union(self.pods)
        used = {claim.uid for pod in self.plan.pods if pod.uid in there for claim in pod.claims}
        missing = (pod for pod in self.plan.pods if pod.uid not in there)
        candidates = (
            (
                pod,
                tuple(
                    claim
                    for claim in pod.claims
                    if claim.uid not in used and self._is_claim_allocated_but_unused(pod, claim)
                ),
            )
            for pod in missing
        )
        return [dataclasses.replace(pod, claims=idle) for pod, idle in candidates if idle]

    def _is_claim_allocated_but_unused(self, pod: plans.PlannedPod, planned: plans.PlannedClaim) -> bool:
        """Return whether a claim has its planned devices, and is reserved for no other pod than `pod`."""
        claim = self.claims.get(planned.uid)
        return claim is not None and claim.rows == planned.rows and set(claim.reserved) <= {pod.uid}

    def is_pod_bound(self, planned: plans.PlannedPod) -> bool:
        return planned.uid in self.pods and bool(self.pods[planned.uid].node)

    def nodes_missing_planned_devices(self, published: PublishedDevices) -> list[str]:
        """Return the nodes that no longer publish the planned devices of a pod in `pods_left_to_start`."""
        rows = (row for pod in self.pods_left_to_start for claim in pod.claims for row in claim.rows)
        return sorted({row.pool for row in rows if _device_key(row) not in published})

    @property
    def has_all_pods_and_claims(self) -> bool:
        """Return whether all pods and claims of the plan still exist."""
        claimed = [claim for pod in self.plan.pods for claim in pod.claims]
        return all(pod.uid in self.pods for pod in self.plan.pods) and all(
            claim.uid in self.claims for claim in claimed
        )

    @property
    def has_ungated_pod(self) -> bool:
        """Return whether any pod of the plan is already ungated."""
        return any(names.GATE not in pod.gates for pod in self.pods.values())

    @property
    def unallocated_claims(self) -> list[plans.PlannedClaim]:
        """Return the planned claims that are missing or do not have the planned devices."""
        claimed = [claim for pod in self.plan.pods for claim in pod.claims]
        return [claim for claim in claimed if claim.uid not in self.claims or self.claims[claim.uid].rows != claim.rows]


type Pods = dict[str, pods.Pod]
type Claims = dict[str, claims.Claim]
"""Claims by UID. `Pods` is keyed by UID too."""


@dataclass(frozen=True, slots=True)
class ClusterObjects:
    """The pods, claims and DeviceClasses from which a new leader finishes or undoes half-written plans.

    `from_api_server` fills only the parsed forms of pods and claims.
    """

    pods: list[JsonDict]
    claims: list[JsonDict]
    classes: list[JsonDict]
    read_pods: Pods = dataclasses.field(default_factory=dict)
    read_claims: Claims = dataclasses.field(default_factory=dict)

    def __post_init__(self) -> None:
        self.read_pods.update((pod.uid, pod) for pod in map(pods.read, self.pods))
        self.read_claims.update((claim.uid, claim) for claim in map(claims.read, self.claims))

    @classmethod
    async def from_api_server(cls, api: fenced_client.FencedClient, recorded: Sequence[plans.Plan]) -> ClusterObjects:
        """List from the API server the pods of the `recorded` plans, and all claims and DeviceClasses."""
        uids = {pod.uid for plan in recorded for pod in plan.pods}

        def planned(item: JsonDict) -> pods.Pod | None:
            return pods.read(item) if item["metadata"]["uid"] in uids else None

        read_pods = {pod.uid: pod for pod in await api.list_and_convert(PODS_PATH, planned)} if uids else {}
        read_claims = {claim.uid: claim for claim in await api.list_and_convert(CLAIMS_PATH, _try_parse_claim)}
        return cls([], [], await api.list_objects(DEVICE_CLASSES_PATH), read_pods, read_claims)

    @classmethod
    async def from_informer_store(
        cls, api: fenced_client.FencedClient, recorded: Sequence[plans.Plan], store: informer_store.InformerStore
    ) -> ClusterObjects:
        """Take the `recorded` plans' pods and all claims from an up-to-date watch cache, and list only the DeviceClasses."""
        named = (store["pods"].get((plan.identity.namespace, pod.name)) for plan in recorded for pod in plan.pods)
        read_pods = {pod.uid: pod for pod in named if pod is not None}
        read_claims = {claim.uid: claim for claim in store["claims"].values()}
        return cls([], [], await api.list_objects(DEVICE_CLASSES_PATH), read_pods, read_claims)

    def look_up_plan_objects(self, plan: plans.Plan) -> RecordedPlan:
        """Return the plan together with the current state of its pods and claims."""
        read = [self.read_pods[pod.uid] for pod in plan.pods if pod.uid in self.read_pods]
        have = filter(None, (self.read_claims.get(claim.uid) for pod in plan.pods for claim in pod.claims))
        return RecordedPlan(
            plan,
            {pod.uid: pod for pod in read if not pod.deleting and not pod.finished},
            {claim.uid: claim for claim in have},
            frozenset(pod.uid for pod in read if pod.deleting and pod.node and not pod.finished),
        )

    def find_conflicting_claims(self, plan: plans.Plan) -> list[str]:
        """Return the keys of other claims that leave no room for the plan on its devices.

        The nodes are not known yet, so partitions that merely overlap are not found.
        """
        own = {claim.uid: claim.as_allocated() for pod in plan.pods for claim in pod.claims}
        wanted = {_device_key(row) for claim in own.values() for row in claim.rows or ()}
        others = (claim for uid, claim in self.read_claims.items() if uid not in own)
        near = (claim for claim in others if any(_device_key(row) in wanted for row in claim.rows or ()))
        return double_allocation.rivals_of(list(own.values()), near, fleet.Fleet())

    def find_device_class(self, name: str) -> JsonDict | None:
        return next((item for item in self.classes if item["metadata"]["name"] == name), None)


def _try_parse_claim(item: JsonDict) -> claims.Claim | None:
    """Parse a claim, or return None if it is malformed. The informer store reports malformed claims."""
    try:
        return claims.read(item)
    except ValueError, KeyError, TypeError, AttributeError:
        return None


async def recover_unfinished_plans(writer: plan_writer.PlanWriter) -> int:
    """Finish or undo every gang start that a previous leader left half-written, and return how many there were."""
    was_unfenced = await writer.fence.inherit()
    recorded = [(item, gang_placement.read_plan(item)) for item in await _list_gang_placements(writer.fenced)]
    writer.records.inherit([item for item, _ in recorded])
    writer.records.note_statuses(item for item, plan in recorded if plan is None)
    every = [plan for _, plan in recorded if plan is not None]
    store = await writer.caught_up() if writer.caught_up else None
    there = await (
        ClusterObjects.from_informer_store(writer.fenced, every, store)
        if store
        else ClusterObjects.from_api_server(writer.fenced, every)
    )
    begun = await _fence_standalone_pod_claims(writer.fenced, there.read_claims)
    planned = [
        (item, there.look_up_plan_objects(plan))
        for item, plan in recorded
        if plan and not (store and _should_skip_recovery(plan, store))
    ]
    unfinished = [known for _, known in planned if not known.needs_no_recovery]
    published = await _list_published_devices(writer.fenced, unfinished)
    writer = dataclasses.replace(
        writer,
        device_class=there.find_device_class,
        conditions=lambda row: published.get(_device_key(row), {}),
        seen=pod_writer.nothing,
        is_cache_running=False,
    )
    for known in unfinished:
        await _fence_plan_objects(writer.fenced, known)
    for known in unfinished:
        await _finish_or_roll_back_plan(writer, known, there, published, was_unfenced)
    for item, known in planned:
        if known.needs_no_recovery and known.pods and not _is_running_without_message(item):
            await writer.set_phase_running(item)
    if store and (begun or unfinished):
        store.invalidate()  # The store lacks these writes, and any delayed writes that preceded a stamp.
    return len(unfinished)


def _should_skip_recovery(plan: plans.Plan, store: informer_store.InformerStore) -> bool:
    """Return whether a plan's recovery has failed before, or the watch cache omits one of its pods or claims.

    Recovery would mistake such an object for a deleted one.
    """
    space = plan.identity.namespace
    for pod in plan.pods if store.left_out else ():
        own = ("pods", (space, pod.name)), *(("claims", (space, claim.name)) for claim in pod.claims)
        if any(each in store.left_out for each in own):
            return True
    return store.quarantine.is_gang_ignored(space, identities.base(plan.identity).name)


async def _list_published_devices(
    api: fenced_client.FencedClient, unfinished: Sequence[RecordedPlan]
) -> PublishedDevices:
    """List the published devices and their binding conditions on the nodes of the pods that are left to start.

    This asks the API server, because there may be no informer store yet.
    """
    nodes = {planned.node for known in unfinished for planned in known.pods_left_to_start}
    path = paths.of(paths.RESOURCE, "resourceslices")
    listed = await asyncio.gather(
        *(api.list_objects(path, fieldSelector=f"spec.nodeName={node}") for node in sorted(nodes))
    )
    slices = sorted(
        (resource_slices.read(item) for items in listed for item in items), key=lambda part: part.generation
    )
    return {
        (part.driver, part.pool, entry["name"]): resource_slices.binding_conditions(part.content).get(entry["name"], {})
        for part in slices
        for entry in part.content.entries()
    }


def _is_running_without_message(item: JsonDict) -> bool:
    """Return whether a GangPlacement is Running and has no message. A previous leader's message may be outdated."""
    remark = (item.get("status") or {}).get("message")
    return gang_placement.phase(item) == gang_placement.Phase.RUNNING.value and not remark


async def delete_orphaned_gang_placements(
    api: fenced_client.FencedClient, tracked_gang_keys: Container[str], listed_placements: list[JsonDict] | None = None
) -> None:
    """Delete the GangPlacements of untracked gangs, which ended while there was no leader or while writes failed.

    Parameters
    ----------
    tracked_gang_keys : container of str
        A live view of the keys of the tracked gangs.
    listed_placements : list, optional
        All GangPlacements, if the caller has just listed them.
    """
    try:
        for item in await _list_gang_placements(api) if listed_placements is None else listed_placements:
            metadata = item["metadata"]
            if f"{metadata['namespace']}/{metadata['name']}" not in tracked_gang_keys:
                await _delete_gang_placement(api, metadata)
    except (*errors.FAILED, fenced_client.Fenced) as error:
        log.warning("records of gangs that ended not deleted", problem=f"{type(error).__name__}: {error}")


async def _delete_gang_placement(api: fenced_client.FencedClient, metadata: JsonDict) -> None:
    """Delete a GangPlacement unless it has changed since it was listed, in which case a new gang uses it."""
    path = paths.of(names.API_VERSION, names.PLURAL, metadata["namespace"], metadata["name"])
    with contextlib.suppress(errors.NotFound, errors.Conflict):
        await api.delete(path, metadata["uid"], metadata["resourceVersion"])
        faultpoint.reach("record-deleted")


async def _list_gang_placements(api: fenced_client.FencedClient) -> list[JsonDict]:
    return await errors.ignore_not_found(api.list_objects(paths.of(names.API_VERSION, names.PLURAL))) or []


async def _fence_standalone_pod_claims(api: fenced_client.FencedClient, claims_by_uid: Claims) -> int:
    """Write this leadership term's number on standalone pods' claims that a leader began to allocate, and count them.

    This makes the previous leader's allocation fail if it is still in flight.
    """
    stamped = (claim for claim in claims_by_uid.values() if fenced_client.TERM in (claim.annotations or {}))
    begun = [claim for claim in stamped if claim.rows is None and not claim.deleting]
    await api.run_concurrently(
        _annotate_with_term(api, paths.of(paths.RESOURCE, "resourceclaims", claim.namespace, claim.name), claim)
        for claim in begun
    )
    return len(begun)


async def _finish_or_roll_back_plan(
    writer: plan_writer.PlanWriter,
    recorded_plan: RecordedPlan,
    cluster_objects: ClusterObjects,
    published: PublishedDevices,
    was_unfenced: bool,
) -> None:
    """Complete an unfinished plan if it is intact or a pod is already ungated, and otherwise roll it back.

    A plan whose devices have vanished is not intact, because its pods would be ungated for nodes where they can't
    start. If the writes fail, the plan stays in its GangPlacement. Its allocated claims keep their devices, but the
    other devices may be reassigned, which the next leader detects (`ClusterObjects.find_conflicting_claims`).
    `was_unfenced` means that the device fence has expired, so that others may have partitions which overlap the plan's.
    """
    key = recorded_plan.plan.identity.key
    taken, lost = (
        cluster_objects.find_conflicting_claims(recorded_plan.plan),
        recorded_plan.nodes_missing_planned_devices(published),
    )
    unreserved = any(pod.plugin_devices for pod in recorded_plan.pods.values())
    unreserved = unreserved or (was_unfenced and bool(recorded_plan.unallocated_claims))
    try:
        if (
            recorded_plan.has_ungated_pod or (recorded_plan.has_all_pods_and_claims and not (lost or unreserved))
        ) and not taken:
            await writer.finish_partial_plan(recorded_plan.plan, recorded_plan.pods_left_to_start)
            await writer.claims.take_back(
                recorded_plan.plan.identity.namespace, recorded_plan.pods_with_leftover_claims
            )
            log.info("plan of the previous leader finished", gang=key)
            return
        why = (
            "one of its pods was deleted before any was ungated"
            if recorded_plan.pods
            else "its pods have ended, or are being deleted"
        )
        if taken:
            claim = audiences.Audience(recorded_plan.plan.identity.namespace).object("ResourceClaim", taken[0])
            why = f"its devices are now allocated to {wording.called('claim', claim)}"
        elif lost:
            why = f"node {lost[0]} does not publish its devices any more"
        elif unreserved and recorded_plan.has_all_pods_and_claims:
            why = "its devices were not reserved while there was no leader"
        await writer.roll_back_plan(
            recorded_plan.plan, [pod for pod in recorded_plan.plan.pods if not recorded_plan.is_pod_bound(pod)], why
        )
        log.info("plan of the previous leader rolled back", gang=key, because=why)
    except plan_writer.WRITE_ERRORS as error:
        log.error("plan of the previous leader not resolved", gang=key, problem=str(error))


async def _fence_plan_objects(api: fenced_client.FencedClient, recorded_plan: RecordedPlan) -> None:
    """Write this leadership term's number on a plan's unallocated claims and gated pods.

    The previous leader's writes then conflict.
    """
    space = recorded_plan.plan.identity.namespace
    planned = [
        recorded_plan.claims[claim.uid]
        for claim in recorded_plan.unallocated_claims
        if claim.uid in recorded_plan.claims
    ]
    gated = [pod for pod in recorded_plan.pods.values() if names.GATE in pod.gates]
    claimed = [
        _annotate_with_term(api, paths.of(paths.RESOURCE, "resourceclaims", space, claim.name), claim)
        for claim in planned
    ]
    await api.run_concurrently(
        [*claimed, *(_annotate_with_term(api, paths.of("v1", "pods", space, pod.name), pod) for pod in gated)]
    )


async def _annotate_with_term(
    api: fenced_client.FencedClient, path: str, claim_or_pod: claims.Claim | pods.Pod
) -> None:
    """Annotate a claim or pod with this leadership term, which changes its resourceVersion.

    A deleted object is ignored.
    """
    stamp = str(api.term)
    if (claim_or_pod.annotations or {}).get(fenced_client.TERM) == stamp:
        # A restored object may already have this value, and an identical patch would not change its version.
        stamp = f"0{stamp}"
    patch = api.patch_claim if isinstance(claim_or_pod, claims.Claim) else api.patch
    try:
        await patch(path, {"metadata": {"uid": claim_or_pod.uid, "annotations": {fenced_client.TERM: stamp}}})
        faultpoint.reach("recovery-stamped")
    except errors.ApiError as error:
        another = error.status == 422  # the API server's response to a UID mismatch
        if not (error.missing or error.conflict or another):
            raise


def _device_key(row: Allocation) -> tuple[str, str, str]:
    return row.driver, row.pool, row.device
