"""Rows of devices and their users, and what is written of them."""

from dataclasses import replace

import pytest

from dra_driver.claims import prepared_claims
from dra_driver.device_sharing import mig_instances
from dra_driver.health import model, severity
from dra_driver.metrics import rows, users
from dra_driver.probe import probes
from scheduler.core.model.machine_models import catalog
from tests.driver import host
from tests.driver.metrics import samples
from tests.support.driver_readings import (
    CUT,
    GPU,
    LOST,
    MACHINE,
    MIB,
    PROFILE,
    READING,
    containers,
    entry,
    held,
    part,
    pod,
    seen,
    text,
    whole,
)


def test_values_have_the_units_of_dcgm_and_of_opentelemetry() -> None:
    said = text(seen(xids={GPU: 79}, ages={GPU: 12.5}))
    expected = {
        "DCGM_FI_DEV_GPU_UTIL": 42,
        "DCGM_FI_DEV_MEM_COPY_UTIL": 7,
        "DCGM_FI_DEV_FB_USED": 20 * 1024,
        "DCGM_FI_DEV_FB_FREE": 60 * 1024 - 1,
        "DCGM_FI_DEV_GPU_TEMP": 61,
        "DCGM_FI_DEV_POWER_USAGE": 350.5,
        "DCGM_FI_DEV_SM_CLOCK": 1980,
        "DCGM_FI_DEV_MEM_CLOCK": 2619,
        "DCGM_FI_DEV_MEMORY_TEMP": 70,
        "DCGM_FI_DEV_TOTAL_ENERGY_CONSUMPTION": 9_000_000_000,
        "DCGM_FI_DEV_PCIE_REPLAY_COUNTER": 6,
        "DCGM_FI_DEV_PCIE_TX_THROUGHPUT": 800,
        "DCGM_FI_DEV_PCIE_RX_THROUGHPUT": 900,
        "DCGM_FI_DEV_ENC_UTIL": 11,
        "DCGM_FI_DEV_DEC_UTIL": 12,
        "DCGM_FI_DEV_XID_ERRORS": 79,
        "DCGM_FI_DEV_ECC_SBE_VOL_TOTAL": 3,
        "DCGM_FI_DEV_ECC_DBE_VOL_TOTAL": 1,
        "DCGM_FI_DEV_ROW_REMAP_FAILURE": 0,
        "DCGM_FI_DEV_NVLINK_BANDWIDTH_TOTAL": 0,
        "DCGM_FI_DEV_VGPU_LICENSE_STATUS": 0,
        "hw_gpu_utilization_ratio": 0.42,
        "hw_gpu_memory_limit_bytes": 80 * 1024 * MIB,
        "hw_gpu_memory_usage_bytes": 20 * 1024 * MIB + 5,
        "hw_power_watts": 350.5,
        "hw_temperature_celsius": 61,
        "muster_gpu_nvlinks_down": 2,
        "muster_gpu_reading_age_seconds": 12.5,
    }
    assert {name: samples.value(said, name) for name in expected} == expected
    assert samples.value(said, "hw_errors_total", error_type="uncorrected") == 1
    assert samples.value(said, "hw_gpu_io_bytes_total", network_io_direction="receive") == 6 << 40
    assert samples.value(said, "hw_gpu_memory_utilization_ratio") == pytest.approx(0.25)
    assert not samples.samples(said, "DCGM_FI_DEV_ROW_REMAP_PENDING"), "what a GPU does not tell is left out"


@pytest.mark.parametrize(
    ("before", "now", "rate"),
    [
        (None, READING, 0),
        (replace(READING, nvlink_kib=None), READING, 0),
        (replace(READING, nvlink_kib=69_900_000, nvlink_at_us=4_000_000), READING, 20),
        (replace(READING, nvlink_kib=69_995_001, nvlink_at_us=4_000_000), READING, 0),
        (replace(READING, nvlink_kib=71_000_000, nvlink_at_us=4_000_000), READING, 0),
        (replace(READING, nvlink_kib=1), READING, 0),
        (READING, replace(READING, nvlink_kib=None), None),
    ],
    ids=["first", "told-anew", "rate", "cut-to-whole", "went-back", "no-time", "untold"],
)
def test_nvlinks_have_a_rate(before: probes.Reading | None, now: probes.Reading, rate: int | None) -> None:
    said = text(seen(readings={GPU: now}, before={} if before is None else {GPU: before}))
    rates = [value for _, value in samples.samples(said, "DCGM_FI_DEV_NVLINK_BANDWIDTH_TOTAL")]
    assert rates == ([] if rate is None else [rate])


def test_reserved_memory_is_neither_used_nor_free() -> None:
    reading = replace(READING, memory_total=100 * MIB, memory_used=30 * MIB, memory_reserved=5 * MIB)
    said = text(seen(readings={GPU: reading}))
    assert [samples.value(said, f"DCGM_FI_DEV_FB_{part}") for part in ("USED", "RESERVED", "FREE")] == [30, 5, 65]


def test_a_device_has_the_labels_of_its_claim_pod_and_tenant() -> None:
    used = users.users(held(entry(1, whole(0))), containers(pod("train-0", "claim-1", "gpu-0")))
    said = text(seen(used=used, tenants={("ml", "train-0"): "blue"}))
    ((labels, _),) = samples.samples(said, "DCGM_FI_DEV_FB_USED")
    assert labels == {
        "gpu": "0",
        "UUID": GPU,
        "pci_bus_id": f"0000{MACHINE.gpus[0].pci_bus_id.upper()}",
        "device": "nvidia0",
        "modelName": MACHINE.gpus[0].model.name,
        "Hostname": "node-a",
        "DCGM_FI_DRIVER_VERSION": "580.65.06",
        "container": "main",
        "namespace": "ml",
        "pod": "train-0",
        "dra_claim_name": "claim-1",
        "dra_claim_namespace": "ml",
        "dra_driver_name": host.DRIVER,
        "dra_pool_name": MACHINE.name,
        "dra_device_name": "gpu-0",
        "tenant": "blue",
    }
    ((labels, _),) = samples.samples(said, "hw_gpu_memory_usage_bytes")
    assert (labels["k8s_pod_name"], labels["hw_id"], labels["tenant"]) == ("train-0", GPU, "blue")


def test_a_claim_is_named_before_its_pod_is_known_and_not_after_it_is_unprepared() -> None:
    ((labels, _),) = samples.samples(text(seen(used=users.users(held(entry(1, whole(0))), {}))), "DCGM_FI_DEV_FB_USED")
    assert labels["dra_claim_name"] == "claim-1" and "pod" not in labels
    stale = containers(pod("train-0", "claim-1", "gpu-0"))
    for state in (held(), held(entry(1, whole(0), phase=prepared_claims.Phase.STARTED))):
        ((labels, _),) = samples.samples(text(seen(used=users.users(state, stale))), "DCGM_FI_DEV_FB_USED")
        assert "dra_claim_name" not in labels and "pod" not in labels


def test_other_drivers_devices_are_not_ours() -> None:
    assert containers(pod("p", "claim-1", "gpu-0", driver="gpu.example.com")) == {}


def test_a_shared_gpu_has_a_series_for_each_of_its_users() -> None:
    state = held(entry(1, whole(0, "s1"), whole(0, "s2")), entry(2, whole(0, "s3")))
    pods = (pod("a", "claim-1", "gpu-0", share="s1"), pod("a", "claim-1", "gpu-0", share="s2"))
    used = users.users(state, containers(*pods, pod("b", "claim-2", "gpu-0", share="s3")))
    said = text(seen(used=used))
    assert [labels["pod"] for labels, _ in samples.samples(said, "DCGM_FI_DEV_GPU_UTIL")] == ["a", "b"]
    assert len(samples.samples(said, "muster_gpu_nvlinks_down")) == 1, "its own metrics are there once"
    older = users.users(state, containers(pod("a", "claim-1", "gpu-0"), pod("b", "claim-2", "gpu-0")))
    assert older == used, "a kubelet without share ids tells as much"


def test_a_gpu_with_very_many_users_has_one_series() -> None:
    state = held(*(entry(i, whole(0, f"s{i}")) for i in range(users.MAX_USERS + 1)))
    ((labels, _),) = samples.samples(text(seen(used=users.users(state, {}))), "DCGM_FI_DEV_GPU_UTIL")
    assert "dra_claim_name" not in labels


def test_a_mig_device_has_its_own_memory() -> None:
    instance = mig_instances.Instance(CUT, PROFILE.profile_id, 2, PROFILE.memory_slices, 5, 0, "MIG-1")
    broken = replace(instance, start=4, gpu_instance=6, compute_instance=-1, uuid="")
    # The processes of other containers are not to be seen from the driver's.
    reading = replace(READING, gpu_uuid=CUT, utilization=None, processes=(), parts=((5, 4 * MIB, 100 * MIB),))
    used = users.users(held(entry(1, part(2))), containers(pod("slice", "claim-1", part(2).name)))
    said = text(seen(readings={CUT: reading}, instances={CUT: (instance, broken)}, used=used))
    ((labels, used_mib),) = samples.samples(said, "DCGM_FI_DEV_FB_USED", GPU_I_ID="5")
    assert used_mib == 4
    assert samples.value(said, "DCGM_FI_DEV_FB_FREE", GPU_I_ID="5") == 100 - 4
    assert (labels["GPU_I_PROFILE"], labels["UUID"], labels["dra_mig_device_uuid"]) == ("2g.20gb", CUT, "MIG-1")
    assert labels["pod"] == "slice"
    (whole_gpu,) = (each for each, _ in samples.samples(said, "DCGM_FI_DEV_FB_USED") if "GPU_I_ID" not in each)
    assert "pod" not in whole_gpu
    assert not samples.samples(said, "DCGM_FI_DEV_GPU_UTIL")
    assert len(samples.samples(said, "DCGM_FI_DEV_GPU_TEMP")) == 1, "the temperature is that of the GPU"
    assert not samples.samples(said, "DCGM_FI_DEV_FB_USED", GPU_I_ID="6"), "one that is half made is no device yet"
    ((labels, _),) = samples.samples(said, "hw_gpu_memory_limit_bytes", hw_id="MIG-1")
    assert labels["hw_parent"] == CUT


def test_what_is_gone_has_no_series() -> None:
    readings = {uuid: replace(READING, gpu_uuid=uuid) for uuid in (GPU, "GPU-gone")}
    assert {labels["UUID"] for labels, _ in samples.samples(text(seen(readings=readings)), "DCGM_FI_DEV_GPU_UTIL")} == {
        GPU
    }


def test_health_is_a_state_and_a_list_of_faults() -> None:
    fault = model.Fault("xid", "79", severity.Severity.FATAL, 1.0, "XID 79")
    lost = model.Health(LOST, {"xid": fault})
    readings = {GPU: READING, LOST: probes.Reading(LOST, lost=True)}
    said = text(seen(readings=readings, health={LOST: lost}))
    assert samples.value(said, "hw_status", hw_id=LOST, hw_state="failed") == 1
    assert samples.value(said, "hw_status", hw_id=LOST, hw_state="ok") == 0
    assert samples.value(said, "hw_status", hw_id=GPU, hw_state="ok") == 1
    ((labels, _),) = samples.samples(said, "muster_gpu_fault")
    assert labels == {
        "Hostname": "node-a",
        "gpu": "2",
        "UUID": LOST,
        "kind": "xid",
        "value": "79",
        "severity": "fatal",
    }
    assert [each["UUID"] for each, _ in samples.samples(said, "muster_gpu_nvlinks_down")] == [GPU]


@pytest.mark.parametrize(
    ("state", "status", "exported"), [(None, None, None), (2, 0, 2), (3, 0, 3), (3, 9, 4), (0, 0, 0)]
)
def test_the_fabric_has_the_states_of_dcgm(state: int | None, status: int | None, exported: int | None) -> None:
    reading = replace(READING, fabric_state=state, fabric_status=status)
    states = samples.samples(text(seen(readings={GPU: reading})), "DCGM_FI_DEV_FABRIC_MANAGER_STATUS")
    assert [value for _, value in states] == ([] if exported is None else [exported])


@pytest.mark.parametrize("kind", catalog.KINDS)
def test_series_of_a_full_node_are_bounded_and_different(kind: str) -> None:
    machine = catalog.build_node_of_model(kind, "node-a")
    readings = {gpu.uuid: replace(READING, gpu_uuid=gpu.uuid) for gpu in machine.gpus}
    said = text(rows.NodeReadings(probes.Discovered(machine), readings))
    lines = [line.rpartition(" ")[0] for line in said.splitlines() if not line.startswith("#")]
    assert len(lines) == len(set(lines)) <= 40 * max(1, len(machine.gpus)) + 10
