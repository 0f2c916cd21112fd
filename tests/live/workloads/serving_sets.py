"""LeaderWorkerSets and DisaggregatedSets for the real controllers."""

from typing import Any, NamedTuple

from scheduler.common.apiserver.json_objects import JsonDict
from tests.live import serving, teams, work

SET, GROUP = "disaggregatedset.x-k8s.io/", "leaderworkerset.sigs.k8s.io/"
OWN_RACK = {"placementPolicy": {"type": "ExclusiveTopology", "topology": work.RACK}}
SLICE_IN_RACK = {"placementPolicy": {"type": "ExclusiveSlice", "topology": work.RACK}}

UPDATE_S = 150
"""In a full cluster, a DisaggregatedSet may wait for a minute before it removes a replica beyond `maxUnavailable`."""


class Role(NamedTuple):
    replicas: int
    gpus: int
    size: int = 1
    spec: JsonDict = {}


class Scene(NamedTuple):
    prefill: Role
    decode: Role
    spec: JsonDict = {}

    @property
    def pods(self) -> int:
        return sum(role.replicas * role.size for role in (self.prefill, self.decode)) * int(self.spec.get("slices", 1))


def group_spec(team: teams.Team, role: Role, identity: str, revision: int = 0, **template: Any) -> JsonDict:
    template |= {"size": role.size, "workerTemplate": serving.template(team, "chat", role.gpus, revision)}
    return {"replicas": role.replicas, "groupIdentity": identity, "leaderWorkerTemplate": template, **role.spec}


def leader_worker_set(spec: JsonDict) -> JsonDict:
    return {"apiVersion": work.LWS, "kind": "LeaderWorkerSet", "metadata": {"name": "chat"}, "spec": spec}


def disaggregated_set(team: teams.Team, scene: Scene, identity: str, revision: int = 0, **more: Any) -> JsonDict:
    roles = [
        {"name": name, "spec": group_spec(team, role, identity, revision) | more}
        for name, role in (("prefill", scene.prefill), ("decode", scene.decode))
    ]
    head = {"apiVersion": f"{SET}v1", "kind": "DisaggregatedSet", "metadata": {"name": "chat"}}
    return head | {"spec": {"roles": roles, **scene.spec}}


async def ready(team: teams.Team, count: int, revision: int = 0, waiting: int = 0) -> list[JsonDict]:
    """Wait until the sets have exactly so many running and so many unbound pods, all of one revision. Return the former."""

    async def ask() -> tuple[list[JsonDict]] | None:
        pods = [pod for pod in await team.pods() if teams.alive(pod) and f"{GROUP}name" in pod["metadata"]["labels"]]
        running = [pod for pod in pods if pod["status"]["phase"] == "Running"]
        unbound = [pod for pod in pods if not pod["spec"].get("nodeName")]
        is_updated = all(pod["metadata"]["labels"]["revision"] == str(revision) for pod in pods)
        is_settled = (len(running), len(unbound), len(pods)) == (count, waiting, count + waiting)
        return (running,) if is_updated and is_settled else None

    return list((await team.until(ask, UPDATE_S if revision else teams.WAIT_S))[0])
