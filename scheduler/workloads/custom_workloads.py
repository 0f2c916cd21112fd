"""What the operators have in common whose custom resource has pod templates with counts, and creates the pods itself."""

from abc import abstractmethod
from collections.abc import Container, Iterable, Iterator, Sequence
from dataclasses import replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.objects import pods
from scheduler.workloads import identities, interfaces, observed_gangs, outlines, watched_kinds


def watch(
    group: str, kind: str, *versions: str, purpose: str = "Each is a gang."
) -> watched_kinds.WatchedKind[JsonObject]:
    """Return the watch of such a resource. Without the permission for it, Muster places the pods one by one."""
    return watched_kinds.WatchedKind(group, f"{kind.lower()}s", versions, purpose, kind, spare=True)


class CustomWorkload(interfaces.WorkloadOperator):
    """Its gang is the pods that name no gang or group of their own."""

    provisional = True

    @abstractmethod
    def templates(self, item: JsonObject) -> Iterator[JsonObject]:
        """Yield all pod templates of an owner."""

    @abstractmethod
    def parts(self, item: JsonObject, where: str, members: Sequence[pods.Pod]) -> Iterable[outlines.RoleOutline]:
        """Return the roles of an owner in rank order; `item` has its templates as admitted."""

    def is_readable(self, objects: outlines.Objects) -> bool:
        return objects.is_watched(self.watches[0])

    def outline(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects
    ) -> tuple[outlines.GangOutline, ...]:
        item = outlines.required(objects, self.kind, identity.namespace, identity.owner)
        owner = outlines.owner_of(item, self.watches[0].api_version, self.kind)
        whole = outlines.GangOutline(identity, owner, identity.where, (), item)
        if self.ending(identity, item, objects):
            return (whole,)
        # The pods of an earlier owner of this name may still terminate.
        own = [pod for pod in members if pod.owner.kind != self.kind or pod.owner.uid in (owner.uid, "")]
        every = self.parts(objects.after_admission(identity.namespace, item), identity.where, own)
        parts = tuple(part for part in every if part.seated or self._joins(identity, part.template, objects))
        optional = sum(part.optional for part in parts)
        return (replace(whole, parts=parts, spare_parts=optional, suspended=self.is_suspended(identity, objects)),)

    def _joins(self, identity: observed_gangs.Identity, template: JsonObject, objects: outlines.Objects) -> bool:
        """Return whether the pods of a template will be of this gang: Kueue or the user may have named another in it."""
        metadata = {**(template.get("metadata") or {}), "name": identity.owner, "namespace": identity.namespace}
        spec = {"schedulingGroup": (template.get("spec") or {}).get("schedulingGroup") or {}}
        pod = pods.read({"metadata": metadata, "spec": spec})
        gang = self.gang_as_child(pod, identity.owner, objects)
        return gang is None or gang.kind in (self.kind, identities.STANDALONE)  # what-if asks also without the CRD

    def gang_as_child(self, pod: pods.Pod, owner: str, objects: outlines.Objects) -> observed_gangs.Identity | None:
        """Return the gang that a pod would be of if an owner of this kind had created it."""
        controller = pods.Owner(self.watches[0].api_version, self.kind, owner)
        return identities.gang_of(replace(pod, owner=controller), objects)

    def awaits_devices(
        self, identity: observed_gangs.Identity, pod: pods.Pod, claimed: Container[str], objects: outlines.Objects
    ) -> bool:
        try:
            parts = self.outline(identity, (), objects)[0].parts
        except outlines.NotYet:
            return True  # the operator has seen its object before Muster has
        return any(part.slots and not part.optional and outlines.has_devices(part.template) for part in parts)

    def wants(self, stage: observed_gangs.Identity, objects: outlines.Objects) -> bool:
        """Not after it has scaled all roles with devices to zero."""
        if not super().wants(stage, objects):
            return False
        try:
            parts = self.parts(
                objects.after_admission(stage.namespace, self.described(stage, objects)), stage.where, ()
            )
            needed = any(part.slots and outlines.has_devices(part.template) for part in parts)
        except ValueError:
            return True
        return needed or not self.has_device_templates(stage, objects)

    def has_device_templates(self, identity: observed_gangs.Identity, objects: outlines.Objects) -> bool:
        try:
            item = objects.after_admission(identity.namespace, self.described(identity, objects))
        except ValueError:
            return True  # the webhook refuses their pods for their devices
        return any(map(outlines.has_devices, self.templates(item)))
