"""How long a scheduler takes to start its first gang, on a `still` cluster that has the records of an earlier leader."""

import asyncio
import contextlib
import inspect
import tempfile
import time
from collections.abc import AsyncIterator, Iterator, Mapping
from typing import Any
from unittest import mock

import orjson

from benchmarks import figure
from benchmarks.cluster import still
from scheduler.common.apiserver import errors, paths, timestamps
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from scheduler.inputs.workloads import derivations
from scheduler.programs.service import app, config
from scheduler.programs.service.loop import control_loop
from tests.testbed.fleet import presets

RECORDS = paths.of(names.API_VERSION, names.PLURAL)
RUNNING, WAITING, GANG_PODS = 125, 2000, 4
PATIENCE_S = 900.0
AGE_S = 60.0


class RecordTable(still.Table):
    """Stores GangPlacements and accepts Events. A plan is not stored or answered: it ends the measurement.

    Attributes
    ----------
    planned : QueueSimulation of float
        The processor time of this process when the first plan came.
    writes : int
    """

    def __init__(self, items: dict[str, list[JsonDict]]) -> None:
        super().__init__(items)
        self.records = {item["metadata"]["name"]: item for item in items.setdefault(RECORDS, [])}
        gated = (pod for pod in items.get(still.PODS, ()) if pod["spec"].get("schedulingGates"))
        self.gated = {pod["metadata"]["name"]: pod for pod in gated}
        self.planned: asyncio.Future[float] = asyncio.get_running_loop().create_future()
        self.writes = 0

    async def request(self, method: str, path: str, body: bytes | None = None, *_: Any, **__: Any) -> Any:
        await asyncio.sleep(0)
        self.writes += method != "GET"
        if path.endswith("/events"):
            return b"{}"
        if method == "GET" and path in self.items:
            first, others = self.items[path][:1], len(self.items[path]) - 1
            more = {"continue": "more", "remainingItemCount": others} if others > 0 else {}
            return orjson.dumps({"metadata": {"resourceVersion": "1", **more}, "items": first})
        if method == "PATCH" and (pod := self.gated.get(path.partition("/pods/")[2].partition("?")[0])):
            return orjson.dumps(pod)  # The dry run of removing a gate, which comes before each plan.
        if names.PLURAL not in path:
            raise errors.ApiError(403, "Forbidden", f"{method} {path}: only GangPlacements are written here")
        sent = orjson.loads(body or b"{}")
        name = path.partition(f"{names.PLURAL}/")[2].removesuffix("/status") or sent["metadata"]["name"]
        if method == "POST" and name in self.records:
            raise errors.from_status({"code": 409, "reason": "AlreadyExists", "message": name})
        if method != "POST" and name not in self.records:
            raise errors.from_status({"code": 404, "reason": "NotFound", "message": name})
        if "plan" in sent.get("spec", ()):
            if not self.planned.done():
                self.planned.set_result(time.process_time())
            await asyncio.Event().wait()
        return orjson.dumps(self._stored(method, name, sent))

    def _stored(self, method: str, name: str, sent: JsonDict) -> JsonDict:
        if method == "POST":
            sent["metadata"] |= {"uid": f"uid-{name}", "resourceVersion": "1"}
            self.records[name] = sent
            self.items[RECORDS].append(sent)
        elif method == "PUT":
            self.records[name] |= sent
        elif method == "PATCH":
            status = self.records[name].get("status", {}) | sent["status"]
            self.records[name]["status"] = {key: value for key, value in status.items() if value is not None}
        return self.records[name]


def add_gang(cluster: still.Cluster, name: str, nodes: list[str]) -> list[JsonDict]:
    """Add a gang whose pods have eight GPUs each, and return them. It runs on its nodes, or waits if these are ""."""
    members = [cluster.pod(f"{name}-{rank}", 8, node, bound=bool(node)) for rank, node in enumerate(nodes)]
    claims = cluster.items[still.CLAIMS][-len(nodes) :]
    for rank, (pod, claim) in enumerate(zip(members, claims, strict=True)):
        pod["metadata"]["annotations"] = {names.GANG_NAME: name, names.GANG_SIZE: str(len(nodes))}
        pod["metadata"]["creationTimestamp"] = timestamps.timestamp(timestamps.now() - AGE_S)
        if nodes[rank]:
            pod["metadata"]["annotations"][names.PLANNED_RANK] = str(rank)
        else:
            pod["spec"]["schedulingGates"] = [{"name": names.GATE}]
            del claim["spec"]["devices"]["requests"][0]["exactly"]["tolerations"]
    if all(nodes):
        planned = [_planned(rank, *both) for rank, both in enumerate(zip(members, claims, strict=True))]
        metadata = {"namespace": still.SPACE, "name": f"gang-{name}", "uid": name, "resourceVersion": "1"}
        record = {"metadata": metadata, "spec": {"plan": {"pods": planned}}, "status": {"phase": "Running"}}
        cluster.items.setdefault(RECORDS, []).append(record)
    return members


def _planned(rank: int, pod: JsonDict, claim: JsonDict) -> JsonDict:
    devices = claim["status"]["allocation"]["devices"]["results"]
    claims = [_named(claim["metadata"]) | {"devices": devices}]
    return _named(pod["metadata"]) | {"rank": rank, "role": "main", "node": pod["spec"]["nodeName"], "claims": claims}


def _named(metadata: Mapping[str, Any]) -> JsonDict:
    return {"name": metadata["name"], "uid": metadata["uid"]}


def managed(fleet: presets.Fleet) -> still.Cluster:
    """Return an empty cluster whose namespace is Muster's."""
    cluster = still.Cluster(fleet)
    cluster.items[paths.of("v1", "namespaces")][0]["metadata"]["labels"] = {names.MANAGED: "true"}
    return cluster


@contextlib.contextmanager
def unchecked() -> Iterator[None]:
    """Run without the checks that `tests.support.live` adds to each turn and each derivation."""
    turn, reuse = inspect.unwrap(control_loop.ControlLoop.turn), inspect.unwrap(derivations.reuse)
    with mock.patch.object(control_loop.ControlLoop, "turn", turn), mock.patch.object(derivations, "reuse", reuse):
        yield


@contextlib.asynccontextmanager
async def term(scheduler: app.Scheduler, number: int) -> AsyncIterator[None]:
    """Run a term from when it answers."""
    running = asyncio.create_task(scheduler._term(number))
    try:
        while not scheduler.live:
            if running.done():
                running.result()
            await asyncio.sleep(0.02)
        yield
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


async def at_rest() -> None:
    """Wait until this process has had next to nothing to do for a second."""
    while True:
        began = time.process_time()
        await asyncio.sleep(1.0)
        if time.process_time() - began < 0.05:
            return


async def cold_start(waiting: int = WAITING) -> tuple[float, str]:
    """Return the processor time from the start of a term to its first plan, when a gang has ended in a full cluster."""
    cluster = managed(presets.Fleet("even", presets.blocks(5, 25, "hgx-h100", GANG_PODS)))
    nodes = list(cluster.free)
    for number in range(RUNNING):
        add_gang(cluster, f"runs-{number}", nodes[number * GANG_PODS : (number + 1) * GANG_PODS])
    for number in range(waiting):
        add_gang(cluster, f"waits-{number}", [""] * GANG_PODS)
    with tempfile.TemporaryDirectory() as folder, unchecked():
        settings = config.Config(audit_folder=folder)
        api = RecordTable(cluster.items)
        async with term(app.Scheduler(settings, api, "first"), 1), asyncio.timeout(PATIENCE_S):
            while (
                not all("status" in record for record in api.records.values()) or len(api.records) < RUNNING + waiting
            ):
                await asyncio.sleep(1.0)
            await at_rest()
        for path, ended in ((still.PODS, GANG_PODS), (still.CLAIMS, GANG_PODS), (RECORDS, 1)):
            del cluster.items[path][:ended]
        api, began = RecordTable(cluster.items), time.process_time()
        async with term(app.Scheduler(settings, api, "second"), 2), asyncio.timeout(PATIENCE_S):
            planned_at = await api.planned
            await at_rest()
    return planned_at - began, f"{api.writes} writes in all"


def measurements(fleet: presets.Fleet) -> Iterator[tuple[str, figure.Measurement]]:
    """Yield the cold start; a smaller fleet stands for a shorter queue."""
    yield "cold start", lambda: asyncio.run(cold_start(WAITING * len(fleet) // 5000))
