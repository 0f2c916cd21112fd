"""The same GPUs as each exporter reports them. dcgm-exporter's series follow its source of May 2026."""

from collections.abc import Iterator
from typing import NamedTuple

import prometheus_client

from dra_driver.device_sharing import mig_instances
from dra_driver.metrics import own, rows, scrape, users
from dra_driver.probe import probes
from scheduler.core.model.machine_models import catalog
from tests.support import driver_readings
from tests.support.driver_readings import MIB


class Device(NamedTuple):
    """A GPU, or with `part` a MIG partition. Memory is in MiB, and the power is that of the GPU."""

    gpu: int
    part: int
    pods: tuple[str, ...]
    percent: int
    used: int
    total: int
    watts: int


NODES = {
    "whole": (
        Device(0, 0, ("train-0",), 100, 72, 80, 600),
        Device(1, 0, ("train-1",), 80, 76, 80, 500),
        Device(2, 0, ("chat-worker",), 60, 72, 80, 400),
        Device(3, 0, (), 0, 0, 80, 70),
    ),
    "shared": (Device(0, 0, ("note-0", "note-1", "unknown"), 30, 48, 80, 300), Device(1, 0, (), 0, 0, 80, 70)),
    "split": (Device(0, 1, ("small",), 90, 16, 20, 200), Device(0, 2, ("large",), 10, 8, 60, 200)),
}
"""All pods are in the namespace ml."""


def dcgm(node: str, host: str, pods: bool = True, per_process: bool = False) -> str:
    """Return dcgm-exporter's page, with the label `host`. `per_process` is its newer form for time slices."""

    def lines(device: Device) -> Iterator[str]:
        names = f'gpu="{device.gpu}",UUID="GPU-{node}-{device.gpu}",{host}' + f',GPU_I_ID="{device.part}"' * bool(
            device.part
        )
        values = {
            "DEV_FB_USED": device.used,
            "DEV_FB_FREE": device.total - device.used,
            "DEV_POWER_USAGE": device.watts,
        }
        values |= {"PROF_GR_ENGINE_ACTIVE": device.percent / 100} | (
            {} if device.part else {"DEV_GPU_UTIL": device.percent}
        )
        for name, value in values.items():
            is_divided = per_process and name in ("DEV_FB_USED", "DEV_GPU_UTIL")
            if is_divided or not (pods and device.pods):
                yield f"DCGM_FI_{name}{{{names}}} {value}\n"
            for pod in device.pods * pods:
                part = value / len(device.pods) if is_divided else value
                yield f'DCGM_FI_{name}{{{names},container="main",namespace="ml",pod="{pod}"}} {part}\n'

    return "".join(sorted(line for device in NODES[node] for line in lines(device)))


def driver(node: str) -> str:
    """Return the page that the driver's own code writes."""
    machine, readings, instances, used = catalog.build_node_of_model("hgx-h100", node), {}, {}, {}
    for device in NODES[node]:
        uuid = machine.gpus[device.gpu].uuid
        same = [each for each in NODES[node] if each.gpu == device.gpu]
        readings[uuid] = probes.Reading(
            uuid,
            utilization=None if device.part else device.percent,
            memory_used=sum(each.used for each in same) * MIB,
            memory_total=sum(each.total for each in same) * MIB,
            power_mw=device.watts * 1000,
            parts=tuple((each.part, each.used * MIB, each.total * MIB) for each in same if each.part),
            activity={each.part or probes.WHOLE_GPU: probes.Activity(each.percent / 100) for each in same},
        )
        if device.part:
            made = mig_instances.Instance(uuid, 19, device.part, 1, device.part, uuid=f"MIG-{device.part}")
            instances.setdefault(uuid, []).append(made)
        used[(uuid, 19, device.part) if device.part else users.whole(uuid)] = [_user(pod) for pod in device.pods]
    tenants = {("ml", pod): "ml" for device in NODES[node] for pod in device.pods}
    seen = rows.NodeReadings(probes.Discovered(machine), readings, instances=instances, used=used, tenants=tenants)
    registry, devices = prometheus_client.CollectorRegistry(), scrape.Devices(node, "gpu.muster.dev")
    registry.register(devices)
    devices.take(seen, own.Driver(1, True, ""))
    return prometheus_client.generate_latest(registry).decode()


def _user(pod: str) -> users.User:
    held = driver_readings.held(driver_readings.entry(1, driver_readings.whole(0)))
    [[user]] = users.users(held, driver_readings.containers(driver_readings.pod(pod, "claim-1", "gpu-0"))).values()
    return user
