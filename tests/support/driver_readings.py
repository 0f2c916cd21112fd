"""Readings, claims and pods of one node, from which the driver makes its metrics."""

from collections.abc import Iterable
from dataclasses import replace

import prometheus_client
from prometheus_client import metrics_core

from dra_driver.claims import prepared_claims
from dra_driver.device_sharing import mig_instances
from dra_driver.health import model, severity
from dra_driver.metrics import dcgm, otel, own, rows, users
from dra_driver.probe import probes
from tests.driver import host
from tests.driver.metrics import samples

MACHINE = host.machine("hgx-h100", mig_gpus=(1,))
GPU, CUT, LOST = (MACHINE.gpus[i].uuid for i in (0, 1, 2))
PROFILE = next(profile for profile in MACHINE.gpus[1].model.mig if profile.name == "2g.20gb")
MIB = 1 << 20
READING = probes.Reading(
    GPU,
    ecc_corrected=3,
    ecc_uncorrected=1,
    memory_total=80 * 1024 * MIB,
    memory_used=20 * 1024 * MIB + 5,
    utilization=42,
    memory_utilization=7,
    power_mw=350_500,
    temperature=61,
    links_down=(2, 4),
    sm_mhz=1980,
    memory_mhz=2619,
    memory_temperature=70,
    energy_mj=9_000_000_000,
    pcie_replays=6,
    pcie_tx=800,
    pcie_rx=900,
    pcie_tx_bytes=5 << 40,
    pcie_rx_bytes=6 << 40,
    encoder_utilization=11,
    decoder_utilization=12,
    remap_failed=False,
    nvlink_kib=70_000_000,
    nvlink_at_us=9_000_000,
    vgpu_licensed=False,
)


def entry(
    number: int, *devices: prepared_claims.Device, phase: prepared_claims.Phase = prepared_claims.Phase.COMPLETED
) -> prepared_claims.Claim:
    uid = f"uid-{number}"
    return prepared_claims.Claim("ml", f"claim-{number}", uid, 1, "", phase, devices)


def whole(index: int, share_id: str = "") -> prepared_claims.Device:
    gpu = MACHINE.gpus[index]
    return prepared_claims.Device(
        prepared_claims.Kind.GPU, "r", MACHINE.name, gpu.name, gpu.uuid, gpu.uuid, share_id=share_id, milli=500
    )


def part(start: int) -> prepared_claims.Device:
    gpu = MACHINE.gpus[1]
    place = prepared_claims.Partition(PROFILE.name, PROFILE.profile_id, start, PROFILE.memory_slices)
    name = gpu.partition_device_name(PROFILE, start)
    return prepared_claims.Device(prepared_claims.Kind.MIG, "r", MACHINE.name, name, gpu.uuid, "MIG-1", partition=place)


def held(*entries: prepared_claims.Claim) -> prepared_claims.Checkpoint:
    return prepared_claims.Checkpoint("boot", claims={entry.uid: entry for entry in entries})


def containers(*pods: object) -> users.Containers:
    answer = samples.podresources_v1_pb2.ListPodResourcesResponse(pod_resources=pods)
    return users.containers(answer, host.DRIVER)


def pod(name: str, claim: str, *devices: str, **more: str) -> object:
    return samples.pod(name, claim, *devices, driver=more.pop("driver", host.DRIVER), pool=MACHINE.name, **more)


def seen(**more: object) -> rows.NodeReadings:
    discovered = probes.Discovered(MACHINE, driver_release="580.65.06")
    return rows.NodeReadings(discovered, more.pop("readings", {GPU: READING}), **more)


def text(looked: rows.NodeReadings) -> str:
    """Return all families in the text format."""

    class Collector:
        def collect(self) -> Iterable[metrics_core.Metric]:
            gpu_rows = list(rows.rows(looked))
            yield from dcgm.families(gpu_rows, "node-a", host.DRIVER, looked.discovered.driver_release)
            yield from otel.families(gpu_rows, "node-a", looked.discovered.driver_release)
            yield from own.families(gpu_rows, "node-a", own.Driver(1, True, ""))

    registry = prometheus_client.CollectorRegistry()
    registry.register(Collector())
    return prometheus_client.generate_latest(registry).decode()


def ill_and_in_use() -> list[rows.Row]:
    """Return a GPU with a fault and a MIG device that a pod uses: together they have every label."""
    instance = mig_instances.Instance(CUT, PROFILE.profile_id, 2, PROFILE.memory_slices, 5, 0, "MIG-1")
    looked = seen(
        readings={CUT: replace(READING, gpu_uuid=CUT)},
        instances={CUT: (instance,)},
        used=users.users(held(entry(1, part(2))), containers(pod("slice", "claim-1", part(2).name))),
        tenants={("ml", "slice"): "blue"},
        health={CUT: model.Health(CUT, {"xid": model.Fault("xid", "79", severity.Severity.FATAL, 1.0, "XID 79")})},
    )
    return [replace(row, facts=probes.GpuFacts(CUT, serial="1")) for row in rows.rows(looked)]
