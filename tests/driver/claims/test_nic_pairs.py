"""A container learns the NIC of each of its GPUs, however its pod requests them."""

import itertools
import json
import random
import re
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from dra_driver.claim_lifecycle import claim_owner, claims_api
from dra_driver.claims import nic_pairs
from scheduler.core.model import distances
from scheduler.core.model.claims import NICS_PER_GPU
from tests.driver import host, objects
from tests.driver.hardware import hosts
from tests.support import live, real_servers, vendor_clusters

NAMES = (nic_pairs.NICS, nic_pairs.GPU_NICS, nic_pairs.PCI_PAIRS)


def add_claim(node, number, *, pods=("pod",), is_shared=False, **requests):
    """Add a claim with the devices of each request. A device of another driver is written ``driver/name``."""
    results = [
        objects.result(name, request, driver=driver or host.DRIVER)
        for request, devices in requests.items()
        for driver, _, name in (each.rpartition("/") for each in devices.split())
    ]
    notes = {} if is_shared else {"resource.kubernetes.io/pod-claim-name": f"c{number}"}
    claim = objects.claim(number, *results, annotations=notes)
    claim["status"]["reservedFor"] = [{"resource": "pods", "name": pod} for pod in pods]
    return node.claims.add(claim)


def add_pod(node, *containers, name="pod"):
    """Add a pod. Each container is a list of claim numbers, each with a request or with ""."""
    numbers = sorted({number for used in containers for number, _ in used})
    listed = [
        {"name": f"k{at}", "resources": {"claims": [{"name": f"c{number}", "request": each} for number, each in used]}}
        for at, used in enumerate(containers)
    ]
    node.claims.pods[name] = {
        "spec": {"containers": listed[:1], "initContainers": listed[1:]},
        "status": {"resourceClaimStatuses": [{"name": f"c{n}", "resourceClaimName": f"claim-{n}"} for n in numbers]},
    }


def variables_of(node, *used):
    """Return the variables of a container as a runtime would set them, and fail if the order of claims could matter."""
    found = {}
    for number, request in used:
        for path in node.cdi.glob(f"*{objects.uid(number)}*"):
            for device in json.loads(path.read_text())["devices"]:
                if device["name"].endswith(f"_{request}") or not request:
                    for name, _, value in (text.partition("=") for text in device["containerEdits"].get("env", ())):
                        assert name not in NAMES or found.setdefault(name, value) == value
    return found


def expected(node, gpus, nics):
    machine = node.machine
    pairs = [
        f"{machine.gpus[gpu].pci_bus_id}={machine.nics[nic].pci_bus_id}" for gpu, nic in zip(gpus, nics, strict=True)
    ]
    names = ",".join(machine.nics[nic].name for nic in nics)
    return {nic_pairs.NICS: names, nic_pairs.GPU_NICS: names, nic_pairs.PCI_PAIRS: ",".join(pairs)}


async def prepare(kubelet, *claims):
    assert {answer.error for answer in (await kubelet.prepare(*claims)).values()} == {""}


@pytest.mark.parametrize(
    ("claims", "order"),
    [
        ([{"gpus": "gpu-5 gpu-2", "nics": "nic-2 nic-5"}], (5, 2)),
        ([{"devices": "gpu-5 gpu-2"}, {"devices": "nic-2 nic-5"}], (5, 2)),
        ([{"devices": "gpu-5 nic-2"}, {"devices": "gpu-2 nic-5"}], (2, 5)),
    ],
    ids=["one-claim", "converted", "crossed-and-unordered"],
)
async def test_each_gpu_is_named_with_the_nic_on_its_switch_in_the_order_of_cuda(make_node, claims, order):
    node = make_node("hgx-h100")
    used = [(number, "") for number in range(len(claims))]
    async with node.driver(), node.kubelet() as kubelet:
        add_pod(node, used)
        await prepare(kubelet, *(add_claim(node, number, **requests) for number, requests in enumerate(claims)))
    assert variables_of(node, *used) == expected(node, order, order)
    assert not re.search("NCCL_|UCX_|VLLM_", "".join(path.read_text() for path in node.cdi.iterdir()))


async def test_each_container_gets_its_own_pairs_also_after_a_lost_checkpoint(make_node):
    node = make_node("hgx-h100")
    first, second, without_nic = [(1, "a"), (2, "")], [(1, "b"), (1, "nic")], [(1, "a")]
    add_pod(node, first, second, without_nic)
    async with node.driver(), node.kubelet() as kubelet:
        await prepare(kubelet, add_claim(node, 1, a="gpu-0", b="gpu-6", nic="nic-6"), add_claim(node, 2, nic="nic-0"))
    wanted = [expected(node, [0], [0]), expected(node, [6], [6]), {}]
    assert [variables_of(node, *used) for used in (first, second, without_nic)] == wanted
    for lost in (node.cdi.glob("*.json"), [node.plugins / "checkpoint.json"]):
        for path in lost:
            path.unlink()
        async with node.driver() as driver:
            assert await driver.recovery.mend()
        assert [variables_of(node, *used) for used in (first, second, without_nic)] == wanted


async def test_pods_that_join_a_shared_claim_do_not_get_the_devices_of_its_first_pod(make_node):
    node = make_node("hgx-h100")
    add_pod(node, [(1, ""), (2, "")])
    add_pod(node, [(1, ""), (3, "")], name="later")
    async with node.driver(), node.kubelet() as kubelet:
        await prepare(kubelet, add_claim(node, 1, is_shared=True, gpu="gpu-3"), add_claim(node, 2, nic="nic-3"))
        assert variables_of(node, (1, "")) == {}
        add_claim(node, 1, is_shared=True, pods=("pod", "later"), gpu="gpu-3")
        await prepare(kubelet, add_claim(node, 3, pods=("later",), nic="nic-2"))
    assert variables_of(node, (1, ""), (2, "")) == expected(node, [3], [3])
    assert variables_of(node, (1, ""), (3, "")) == expected(node, [3], [2])


async def test_the_claim_that_kube_scheduler_makes_for_extended_resources_is_divided_by_container(make_node):
    node = make_node("hgx-h100")
    mappings = [{"containerName": name[0], "requestName": name} for name in ("a0", "a1", "b0")]
    node.claims.pods["pod"] = {
        "spec": {"containers": [{"name": "a"}, {"name": "b"}]},
        "status": {"extendedResourceClaimStatus": {"resourceClaimName": "claim-1", "requestMappings": mappings}},
    }
    async with node.driver(), node.kubelet() as kubelet:
        await prepare(kubelet, add_claim(node, 1, a0="gpu-4", a1="nic-4", b0="gpu-5"))
    assert variables_of(node, (1, "a0"), (1, "a1")) == expected(node, [4], [4])
    assert variables_of(node, (1, "b0")) == {}


@pytest.mark.parametrize(
    ("driver", "attribute"), [("dra.net", "dra.net/pciAddress"), (real_servers.SRIOV, real_servers.BUS)]
)
async def test_the_nic_of_another_driver_is_named_also_after_it_has_moved_into_the_pod(
    make_node, monkeypatch, driver, attribute
):
    node = make_node("hgx-h100")
    gpu, sysfs = node.machine.gpus[6], hosts.Host(node.root.parent / "sysfs", monkeypatch)
    (node.root / "sys").symlink_to(sysfs.root / "sys")
    places = {"far": ("0000:f1:00.2", 1 - gpu.numa, ""), "near": ("0000:f2:00.2", gpu.numa, gpu.pcie_root)}
    folders = [sysfs.connectx(place, f"mlx5_{name}", 400) for name, place in places.items()]
    published = [{"name": name, "attributes": {attribute: {"string": place[0]}}} for name, place in places.items()]
    node.claims.slices = [
        {"spec": {"driver": driver, "pool": {"name": "node-a"}, "devices": published}},
        {"spec": {"driver": "cpu.example.com", "pool": {"name": "node-a"}, "devices": [{"name": "cpu"}]}},
    ]
    add_pod(node, [(1, ""), (2, "")])
    add_claim(node, 2, nics=f"{driver}/far {driver}/near")
    ours = add_claim(node, 1, gpu="gpu-6", cpu="cpu.example.com/cpu")
    wanted = dict(zip(NAMES, ("mlx5_near,mlx5_far", "mlx5_near", f"{gpu.pci_bus_id}=0000:f2:00.2"), strict=True))
    async with node.driver(), node.kubelet() as kubelet:
        await prepare(kubelet, ours)
        assert variables_of(node, (1, "")) == wanted
        (sysfs.root / folders[1] / "infiniband").rename(sysfs.root / "moved")
        await prepare(kubelet, ours)
        assert variables_of(node, (1, "")) == wanted


async def test_no_container_starts_without_its_variables_while_its_pod_cannot_be_read(make_node, monkeypatch):
    async def refuse(namespace, name):
        raise claim_owner.UnreachableError("too many requests")

    node = make_node("hgx-h100")
    async with node.driver(), node.kubelet() as kubelet:
        claim = add_claim(node, 1, gpu="gpu-1", nic="nic-1")
        with monkeypatch.context() as patch:
            patch.setattr(node.claims, "pod", refuse)
            assert "too many requests" in (await kubelet.prepare(claim))[claim.uid].error
        await prepare(kubelet, claim)
    assert variables_of(node, (1, "")) == expected(node, [1], [1])


async def test_the_addresses_of_other_drivers_nics_come_from_the_slices_of_the_node(tmp_path):
    server = real_servers.SERVERS["dell-xe9680"]
    published = {"dra.net": server.dranet_devices(), real_servers.SRIOV: server.sriov_devices(1)}
    async with live.cluster(tmp_path, "") as home:
        for name in "ab":
            await vendor_clusters.add_node(home, name, published)
        found = await claims_api.ApiClaims(home.api).pci_addresses("a")
    assert found.keys() == {(driver, "a", each["name"]) for driver, devices in published.items() for each in devices}
    assert all(name.endswith(re.sub("[:.]", "-", address)) and address for (_, _, name), address in found.items())


@pytest.mark.parametrize("name", real_servers.SERVERS)
def test_the_pairs_are_as_near_as_the_best_of_all_assignments_and_use_every_rail(name):
    server, rng = real_servers.SERVERS[name], random.Random(name)
    machine = server.topology()
    rails = [nic for nic in machine.nics if nic.name in server.rails]
    for _ in range(20 if rails else 0):
        gpus, nics = (rng.sample(some, rng.randint(1, min(4, len(some)))) for some in (machine.gpus, rails))
        found = nic_pairs.describe_container(replace(machine, nics=()), gpus, nics)
        named = {nic.name: nic for nic in nics}
        paired = [named[each] for each in found[nic_pairs.GPU_NICS].split(",")]
        assert sorted(found[nic_pairs.NICS].split(",")) == sorted(named)
        choices = itertools.product(nics, repeat=len(gpus))
        spread = [each for each in choices if len(set(each)) == min(len(gpus), len(nics))]
        assert tuple(paired) in spread
        if len(nics) >= len(gpus):
            best = min(sorted(map(distances.pcie_distance, gpus, each, strict=True)) for each in spread)
            assert sorted(map(distances.pcie_distance, gpus, paired, strict=True)) == best


def test_a_front_end_port_is_named_only_if_the_container_has_no_rail():
    machine = real_servers.SERVERS["dell-xe9680"].published("node")
    gpu, rail, front_end = machine.gpus[4], machine.nics[0], machine.nics[-1]
    assert nic_pairs.describe_container(machine, [gpu], [front_end, rail])[nic_pairs.NICS] == rail.name
    assert nic_pairs.describe_container(machine, [gpu], [front_end])[nic_pairs.NICS] == front_end.name
    assert nic_pairs.describe_container(machine, [gpu], [replace(rail, rdma=False)]) == {}


def test_no_container_gets_the_value_of_another_and_one_with_a_request_of_its_own_gets_all():
    rng = random.Random(0)
    for _ in range(500):
        containers = [
            (set(rng.sample(range(5), rng.randint(1, 3))), {name: rng.choice("xy") for name in rng.sample("AB", size)})
            for size in rng.choices(range(3), k=rng.randint(1, 4))
        ]
        carried = nic_pairs.attach_to_requests(containers, rng.sample(range(5), rng.randint(0, 5)))
        for at, (used, variables) in enumerate(containers):
            got = {item for request in used for item in carried[request].items()}
            assert got <= set(variables.items())
            if used.difference(*(others for others, _ in containers[:at] + containers[at + 1 :])):
                assert got == set(variables.items())


def test_the_commands_of_the_manual_give_each_program_its_format(tmp_path):
    page = (Path(__file__).parents[3] / "docs/reference/devices.md").read_text()
    commands = [yaml.safe_load(text)["command"] for text in re.findall(r"```yaml\n(command:.*?)```", page, re.DOTALL)]
    for name in ("torchrun", "vllm"):
        (tmp_path / name).write_text("#!/bin/sh\nexec env\n")
        (tmp_path / name).chmod(0o755)
    machine = host.machine("hgx-h100")
    gpus, nics = machine.gpus[2:4], [replace(nic, name=f"mlx5_{nic.index}") for nic in machine.nics[2:4]]
    variables, path = nic_pairs.describe_container(machine, gpus, nics), {"PATH": f"{tmp_path}:/usr/bin:/bin"}
    seen = {}
    for command in commands:
        assert not re.search(r"\$[$(]", command[-1]), "the kubelet would rewrite it"
        assert subprocess.run(command, env=path, capture_output=True, check=False).returncode != 0
        printed = subprocess.run(command, env=path | dict(variables), capture_output=True, text=True, check=True).stdout
        seen |= dict(line.split("=", 1) for line in printed.splitlines() if line.startswith(("NCCL", "UCX", "VLLM")))
    assert seen == {
        "NCCL_IB_HCA": "=mlx5_2,mlx5_3",
        "UCX_NET_DEVICES": "mlx5_2:1,mlx5_3:1",
        "VLLM_GPU_NIC_PCIE_MAPPING": f"{gpus[0].pci_bus_id}={nics[0].pci_bus_id},{gpus[1].pci_bus_id}={nics[1].pci_bus_id}",
        "VLLM_NIC_SELECTION_VARS": "UCX_NET_DEVICES:1",
    }


async def test_only_the_request_for_the_nics_of_a_pods_gpus_can_have_a_nic_that_is_in_use(make_node):
    node = make_node("hgx-h100")
    async with node.driver(), node.kubelet() as kubelet:
        shares = [add_claim(node, number, **{NICS_PER_GPU: "nic-0"}) for number in (1, 3)]
        await prepare(kubelet, shares[0], add_claim(node, 2, nic="nic-0"))
        await prepare(kubelet, shares[1])
        [answer] = (await kubelet.prepare(add_claim(node, 4, nic="nic-0"))).values()
    assert "nic-0" in answer.error
