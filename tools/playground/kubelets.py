"""A mock of the kubelets of all nodes. It starts no container, but has the driver prepare devices as a kubelet does."""

import asyncio
import contextlib
import ipaddress
import itertools
import time
from collections.abc import Mapping
from dataclasses import dataclass, field

import grpc
import structlog
from aiohttp import web

from scheduler.common.apiserver import client, errors, paths, timestamps, watch
from scheduler.common.apiserver.json_objects import JsonDict
from tools.playground import node_devices, pod_statuses, run_times

log = structlog.get_logger()

RETRY_S = 2.0
RECHECK_S = 10.0
"""How soon a change of a Job's declared run time is noticed."""

POD_NETWORK = ipaddress.ip_network("198.18.0.0/15")
"""Reserved for tests (RFC 2544). Nothing listens at these addresses."""


@dataclass(slots=True)
class _Worker:
    """The latest state of one pod."""

    pod: JsonDict
    is_gone: bool = False
    changed: asyncio.Event = field(default_factory=asyncio.Event)
    reported: str = ""
    """The last error that has an Event."""


class Kubelets:
    """Takes each pod that is bound to one of `nodes` through its life."""

    def __init__(self, api: client.Client, nodes: Mapping[str, node_devices.NodeDevices]) -> None:
        self._api, self._nodes = api, nodes
        self._workers: dict[str, _Worker] = {}
        self._addresses = (str(POD_NETWORK[number % POD_NETWORK.num_addresses]) for number in itertools.count(1))

    async def run(self) -> None:
        """Follow the pods until cancelled."""
        events = watch.follow(self._api, paths.of("v1", "pods"), fieldSelector="spec.nodeName!=")
        async with asyncio.TaskGroup() as group, contextlib.aclosing(events):
            async for event in events:
                match event:
                    case watch.Listed(items):
                        for uid in self._workers.keys() - {pod["metadata"]["uid"] for pod in items}:
                            self._update(group, self._workers[uid].pod, is_gone=True)
                        for pod in items:
                            self._update(group, pod)
                    case watch.Changed(pod) | watch.Deleted(pod):
                        self._update(group, pod, isinstance(event, watch.Deleted))

    async def answer_logs(self, request: web.Request) -> web.Response:
        """Answer `kubectl logs` with the devices of the container."""
        namespace, name, container = (request.match_info[key] for key in ("namespace", "pod", "container"))
        for pod in [worker.pod for worker in self._workers.values() if not worker.is_gone]:
            if (pod["metadata"]["namespace"], pod["metadata"]["name"]) == (namespace, name):
                specs = (*pod["spec"]["containers"], *pod["spec"].get("initContainers", ()))
                spec = next((each for each in specs if each["name"] == container), {"name": container})
                return web.Response(body=await self._nodes[pod["spec"]["nodeName"]].describe(pod, spec))
        raise web.HTTPNotFound(text=f"pod {namespace}/{name} is on no node of the playground")

    def _update(self, group: asyncio.TaskGroup, pod: JsonDict, is_gone: bool = False) -> None:
        if pod["spec"]["nodeName"] not in self._nodes:
            return
        uid = pod["metadata"]["uid"]
        if uid not in self._workers:
            self._workers[uid] = _Worker(pod)
            group.create_task(self._work(self._workers[uid]))
        worker = self._workers[uid]
        worker.pod, worker.is_gone = pod, is_gone
        worker.changed.set()

    async def _work(self, worker: _Worker) -> None:
        devices = self._nodes[worker.pod["spec"]["nodeName"]]
        while True:
            worker.changed.clear()
            try:
                if worker.is_gone:
                    await devices.release(worker.pod)
                    del self._workers[worker.pod["metadata"]["uid"]]
                    return
                wait_s = await self._advance(worker.pod, devices)
            except node_devices.NotPrepared as error:
                await self._report(worker, str(error))
                wait_s = RETRY_S
            except (*errors.FAILED, grpc.RpcError) as error:
                log.warning("a pod is tried again", pod=worker.pod["metadata"]["name"], error=str(error))
                wait_s = RETRY_S
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(worker.changed.wait(), wait_s)

    async def _advance(self, pod: JsonDict, devices: node_devices.NodeDevices) -> float | None:
        """Take a pod's next step, and return after how many seconds the next one is due if the pod does not change."""
        metadata, phase = pod["metadata"], pod["status"]["phase"]
        is_deleted = "deletionTimestamp" in metadata
        if phase in ("Succeeded", "Failed"):
            await devices.release(pod)
            if is_deleted and metadata.get("deletionGracePeriodSeconds"):
                await errors.ignore_not_found(self._api.delete(_path(pod), metadata["uid"], grace_s=0))
        elif is_deleted:
            await self._end(pod, devices, has_succeeded=False)
        elif phase == "Pending":
            await devices.prepare(pod)
            await self._set_status(pod, pod_statuses.running(pod, next(self._addresses), time.time()))
        elif run_s := await run_times.declared_s(self._api, pod):
            left_s = timestamps.seconds(pod["status"]["startTime"]) + run_s - time.time()
            if left_s > 0:
                return min(left_s, RECHECK_S)
            await self._end(pod, devices, has_succeeded=True)
        elif pod["spec"]["restartPolicy"] != "Always":
            return RECHECK_S
        return None

    async def _end(self, pod: JsonDict, devices: node_devices.NodeDevices, has_succeeded: bool) -> None:
        """Free the devices before the final phase is reported, because the next pod can get them from then on."""
        await devices.release(pod)
        await self._set_status(pod, pod_statuses.ended(pod, has_succeeded, time.time()))

    async def _set_status(self, pod: JsonDict, status: JsonDict) -> None:
        """Change the status unless the pod has changed meanwhile, in which case the watch brings its new state."""
        change = {"metadata": {"resourceVersion": pod["metadata"]["resourceVersion"]}, "status": status}
        with contextlib.suppress(errors.Conflict, errors.NotFound):
            await self._api.patch(f"{_path(pod)}/status", change, client.STRATEGIC)

    async def _report(self, worker: _Worker, error: str) -> None:
        if error == worker.reported:
            return
        metadata, now = worker.pod["metadata"], timestamps.timestamp(time.time())
        subject = {"apiVersion": "v1", "kind": "Pod"} | {key: metadata[key] for key in ("namespace", "name", "uid")}
        event = {
            "metadata": {"generateName": f"{metadata['name']}."},
            "involvedObject": subject,
            "source": {"component": "kubelet"},
            "type": "Warning",
            "reason": "FailedPrepareDynamicResources",
            "message": error,
            "firstTimestamp": now,
            "lastTimestamp": now,
        }
        with contextlib.suppress(*errors.FAILED):
            await self._api.create(paths.of("v1", "events", metadata["namespace"]), event)
            worker.reported = error


def _path(pod: JsonDict) -> str:
    return paths.of("v1", "pods", pod["metadata"]["namespace"], pod["metadata"]["name"])
