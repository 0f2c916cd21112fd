"""A DRA driver of a hundred lines for made-up devices. It keeps the contract, but for the faults that a test plants."""

import contextlib
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc

from dra_driver.protocols.dra.v1 import dra_v1_pb2, dra_v1_pb2_grpc
from dra_driver.protocols.pluginregistration import pluginregistration_pb2, pluginregistration_pb2_grpc
from scheduler.common.apiserver import client, errors, paths

NAME, NODE = "test.example.com", "node-0"

RESTARTED = "restarted"
"""A file; where it is, the driver counts as restarted."""


class SmallDriver:
    """Both services of the driver.

    Attributes
    ----------
    faults : set of str
        What it does wrong.
    """

    def __init__(self, api: client.Client, folder: Path, faults: set[str]) -> None:
        self.api, self.folder, self.faults = api, folder, faults
        self.prepared: dict[str, str] = {}
        self.registry, self.cdi = folder / "registry", folder / "cdi"
        self.calls = 0

    async def publish(self) -> None:
        """Publish two devices."""
        count = 2 if "half a pool" in self.faults else 1
        pool = {"name": NODE, "generation": 1, "resourceSliceCount": count}
        spec = {"driver": NAME, "nodeName": NODE, "pool": pool, "devices": [{"name": "a"}, {"name": "b"}]}
        await self.api.create(paths.of(paths.RESOURCE, "resourceslices"), {"metadata": {"name": NODE}, "spec": spec})

    async def GetInfo(self, _request: Any, _context: Any) -> Any:
        self.calls += 1
        if "forgets" in self.faults and (self.folder / RESTARTED).exists():
            self.prepared.clear()
        versions = ["v1.DRAPlugin", f"v{self.calls}"] if "other versions" in self.faults else ["v1.DRAPlugin"]
        endpoint = str(self.folder / "dra.sock")
        return pluginregistration_pb2.PluginInfo(
            type="DRAPlugin", name=NAME, endpoint=endpoint, supported_versions=versions
        )

    async def NotifyRegistrationStatus(self, _request: Any, _context: Any) -> Any:
        return pluginregistration_pb2.RegistrationStatusResponse()

    async def NodePrepareResources(self, request: Any, context: Any) -> Any:
        response = dra_v1_pb2.NodePrepareResourcesResponse()
        if not request.claims and "no empty calls" in self.faults:
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "no claims")
        for claim in request.claims:
            problem = await self.prepare(claim, response.claims[claim.uid])
            if problem and "all or nothing" in self.faults:
                await context.abort(grpc.StatusCode.INTERNAL, problem)
            if problem:
                response.claims[claim.uid].CopyFrom(dra_v1_pb2.NodePrepareResourceResponse(error=problem))
        return response

    async def prepare(self, claim: Any, answer: Any) -> str:
        """Fill an answer; return what is wrong with the claim."""
        try:
            there = await self.api.get(paths.of(paths.RESOURCE, "resourceclaims", claim.namespace, claim.name))
        except errors.ApiError as error:
            return error.message
        if there["metadata"]["uid"] != claim.uid and "any uid" not in self.faults:
            return "another claim"
        allocation = (there.get("status") or {}).get("allocation")
        if not allocation:
            return "" if "no allocation" in self.faults else "not allocated"
        [row] = allocation["devices"]["results"]
        holder = next((uid for uid, device in self.prepared.items() if device == row["device"]), claim.uid)
        if holder != claim.uid and "two owners" not in self.faults:
            return f"{holder} has it"
        if self.prepared.get(claim.uid) and "once only" in self.faults:
            return "prepared already"
        if claim.uid not in self.prepared or "lost files" not in self.faults:
            self.write(claim.uid)
        self.prepared[claim.uid] = row["device"]
        name = "b" if "wrong device" in self.faults else row["device"]
        cdi = [f"example.com/test={claim.uid}"]
        answer.devices.add(request_names=[row["request"]], pool_name=row["pool"], device_name=name, cdi_device_ids=cdi)
        return ""

    def write(self, uid: str) -> None:
        if "no files" not in self.faults:
            content = {"cdiVersion": "0.6.0", "kind": "example.com/test", "devices": [{"name": uid}]}
            (self.cdi / f"{uid}.json").write_text(json.dumps(content))

    async def NodeUnprepareResources(self, request: Any, _context: Any) -> Any:
        response = dra_v1_pb2.NodeUnprepareResourcesResponse()
        for claim in request.claims:
            known = self.prepared.pop(claim.uid, "")
            response.claims[claim.uid].error = "" if known or "strict" not in self.faults else "unknown claim"
            if "files stay" not in self.faults:
                (self.cdi / f"{claim.uid}.json").unlink(missing_ok=True)
        return response


@contextlib.asynccontextmanager
async def serving(api: client.Client, folder: Path, *faults: str) -> AsyncIterator[SmallDriver]:
    """Serve a driver with faults until the end of the block."""
    driver = SmallDriver(api, folder, set(faults))
    for path in (driver.registry, driver.cdi):
        path.mkdir()
    server = grpc.aio.server()
    pluginregistration_pb2_grpc.add_RegistrationServicer_to_server(driver, server)
    dra_v1_pb2_grpc.add_DRAPluginServicer_to_server(driver, server)
    for socket in (driver.registry / f"{NAME}-reg.sock", folder / "dra.sock"):
        server.add_insecure_port(f"unix:{socket}")
    await server.start()
    try:
        await driver.publish()
        yield driver
    finally:
        await server.stop(0)
