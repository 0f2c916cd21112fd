"""Models of the controllers that create an object for each revision of a role: DisaggregatedSet and Dynamo."""

from typing import NamedTuple

from tests.scenarios.differential import service_controllers, sites
from tests.scenarios.differential.group_controllers import PREFIX, REVISION, SETS
from tests.scenarios.differential.node_pools import name_of
from tests.scenarios.differential.service_controllers import is_ready
from tests.support import custom_resources, operator_manifests
from tests.support.mock_clusters import Item

SET, DYNAMO = "disaggregatedset.x-k8s.io/", "nvidia.com/dynamo-"
API, STATEFUL_SETS = "leaderworkerset.x-k8s.io/v1", "statefulsets.apps"


class Role(NamedTuple):
    replicas: int
    gpus: int
    size: int = 1
    startup: str = "LeaderCreated"


class Groups:
    """The LeaderWorkerSet of one revision of a role. Workers are deleted only when their leader is gone."""

    def __init__(self, site: sites.Site, name: str, role: Role, revision: str, limits: Item) -> None:
        self._site, self._cluster, self.name, self._role, self.wanted = (
            site,
            site.cluster,
            f"{revision}-{name}",
            role,
            0,
        )
        labels = {SET + "name": "chat", SET + "slice": "0", SET + "role": name, SET + "revision": revision}
        self._labels = labels | {"gang": self.name, PREFIX + "name": self.name, REVISION: revision}
        self._template = operator_manifests.template(role.gpus, terminationGracePeriodSeconds=30)
        group = {"size": role.size, "workerTemplate": self._template | {"metadata": {"labels": labels}}}
        spec = {"replicas": 0, "leaderWorkerTemplate": group, "rolloutStrategy": {"rollingUpdateConfiguration": limits}}
        spec["startupPolicy"] = role.startup
        uid = self._cluster.create(SETS, {"metadata": {"name": self.name}, "spec": spec})["metadata"]["uid"]
        self._reference = {"apiVersion": API, "kind": "LeaderWorkerSet", "name": self.name, "uid": uid}
        self._uids = {self.name: self._create_stateful_set(self.name, {"replicas": 0})}
        self.announce(role.replicas)

    def announce(self, replicas: int) -> None:
        self._cluster.patch(SETS, self.name, {"metadata": {"annotations": {SET + "initial-replicas": str(replicas)}}})

    def scale(self, replicas: int) -> None:
        self.wanted = replicas
        for storage in (SETS, STATEFUL_SETS):
            self._cluster.patch(storage, self.name, {"spec": {"replicas": replicas}})

    def delete(self) -> None:
        self.wanted = 0
        for storage in (STATEFUL_SETS, SETS):
            self._cluster.delete(storage, self.name)

    def count_ready(self) -> int:
        live = (pod for pod in self._cluster.pods(self.name) if "deletionTimestamp" not in pod["metadata"])
        groups = [int(pod["metadata"]["labels"][PREFIX + "group-index"]) for pod in live if is_ready(pod)]
        return sum(groups.count(group) == self._role.size for group in range(self.wanted))

    def step(self) -> None:
        present = {name_of(pod): pod for pod in self._cluster.pods(self.name)}
        for name, pod in present.items():
            group = int(pod["metadata"]["labels"][PREFIX + "group-index"])
            leader = f"{self.name}-{group}"
            if group >= self.wanted and (name == leader or leader not in present):
                if name != leader and self._uids.pop(leader, None):
                    self._cluster.delete(STATEFUL_SETS, leader)
                self._cluster.delete("pods", name)
        for group in range(self.wanted):
            leader = f"{self.name}-{group}"
            leads = leader in present and (self._role.startup == "LeaderCreated" or is_ready(present[leader]))
            for index in range(self._role.size if leads else 1):
                if (name := leader + f"-{index}" * (index > 0)) not in present:
                    self._create_pod(name, leader if index else self.name, group, index)

    def _create_stateful_set(self, name: str, spec: Item) -> str:
        template = self._template | {"metadata": {"labels": self._labels}}
        metadata = {"name": name, "ownerReferences": [self._reference | {"controller": True}]}
        item = {"metadata": metadata, "spec": spec | {"template": template, "podManagementPolicy": "Parallel"}}
        return self._cluster.create(STATEFUL_SETS, item)["metadata"]["uid"]

    def _create_pod(self, name: str, owner: str, group: int, index: int) -> None:
        if owner not in self._uids:
            spec = {"replicas": self._role.size - 1, "ordinals": {"start": 1}}
            self._uids[owner] = self._create_stateful_set(owner, spec)
        reference = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": owner, "uid": self._uids[owner]}
        metadata = {
            "name": name,
            "labels": self._labels | {PREFIX + "group-index": str(group), PREFIX + "worker-index": str(index)},
            "annotations": {PREFIX + "size": str(self._role.size)},
            "ownerReferences": [reference | {"controller": True}],
        }
        self._cluster.create("pods", {"metadata": metadata, "spec": self._template["spec"] | self._site.gates()})


class Workers:
    """The Deployment of one revision of a Dynamo component. It does not show how many replicas it is to get."""

    def __init__(self, site: sites.Site, name: str, role: Role, revision: str, limits: Item) -> None:
        labels = {"graph-deployment-name": "chat", "component": name, "component-type": name, "worker-hash": revision}
        labels = {DYNAMO + key: value for key, value in labels.items()}
        service = service_controllers.Service(f"{revision}-{name}", 0, role.gpus, labels=labels)
        self._cluster, self._own = site.cluster, service_controllers.Controller(site.cluster, service, site.gates)
        self.scale, self.step = self._own.scale, self._own.step

    @property
    def wanted(self) -> int:
        return self._own.service.replicas

    def announce(self, replicas: int) -> None:
        pass

    def delete(self) -> None:
        self.scale(0)
        self._cluster.delete(self._own.storage, self._own.service.name)

    def count_ready(self) -> int:
        return min(self.wanted, len(self._own.ready()))


KINDS = {"DisaggregatedSet": Groups, "Dynamo": Workers}


class Controller:
    """Rolls the roles of the unit ``chat``. What one step removes from the old object, only the next adds to the new one.

    Only the objects in `reconciled` create and delete pods.
    """

    def __init__(self, site: sites.Site, kind: str, surge: int, unavailable: int) -> None:
        self._site, self._kind, self._surge, self._unavailable = site, KINDS[kind], surge, unavailable
        self._revision, self._wanted = 0, dict[str, int]()
        self._new, self._old = dict[str, Groups | Workers](), dict[str, Groups | Workers]()
        self.reconciled: list[Groups | Workers] = []

    def update(self, **roles: Role) -> None:
        self._revision, self._old = self._revision + 1, self._new
        limits = {"maxSurge": self._surge, "maxUnavailable": self._unavailable}
        self._new = {
            name: self._kind(self._site, name, role, f"r{self._revision}", limits) for name, role in roles.items()
        }
        self._wanted = {name: role.replicas for name, role in roles.items()}
        self.reconciled += self._new.values()

    def scale(self, **replicas: int) -> None:
        self._wanted |= replicas
        for name, count in replicas.items():
            self._new[name].announce(count)

    def delete(self) -> None:
        for each in (*self._old.values(), *self._new.values()):
            each.delete()
        self._old, self._new = {}, {}

    def updated(self) -> dict[str, int]:
        return {name: each.count_ready() for name, each in self._new.items()}

    def step(self) -> None:
        for name, new in self._new.items():
            wanted, old = self._wanted[name], self._old.get(name)
            left = old.wanted if old else 0
            if old and (needed := max(0, wanted - self._unavailable - new.count_ready())) < left:
                old.scale(needed)
            if (count := min(wanted, max(new.wanted, wanted + self._surge - left))) != new.wanted:
                new.scale(count)
        for each in self.reconciled:
            each.step()
        if not any(each.wanted for each in self._old.values()) and self.updated() == self._wanted:
            while self._old:
                self._old.popitem()[1].delete()


async def create(site: sites.Site, kind: str, surge: int = 0, unavailable: int = 1, **roles: Role) -> Controller:
    """Create the unit, and wait until it runs."""
    if KINDS[kind] is Groups:
        await custom_resources.install(site.cluster.home, API, "LeaderWorkerSet")
        await site.cluster.restart()
    made = site.services["chat"] = Controller(site, kind, surge, unavailable)
    made.update(**roles)
    await site.wait(16)
    assert made.updated() == {name: role.replicas for name, role in roles.items()}
    return made
