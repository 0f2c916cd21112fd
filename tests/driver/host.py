"""A node in a folder: files of the GPU driver, its programs, and GPU instances that survive the process.

The instances are in a file, so that a driver which is killed finds them again as it would on real hardware.
"""

import functools
import json
import os
import stat
import threading
from collections.abc import Callable, Sequence
from dataclasses import asdict, replace
from pathlib import Path

from dra_driver.claim_lifecycle import claim_owner, claims_api
from dra_driver.claims import allocated_claims, checkpoints, locks, pod_containers
from dra_driver.containers import cdi_files, contents, device_metadata, host_files
from dra_driver.device_sharing import driver_programs, mig_instances, mps_daemons
from dra_driver.probe import roots, sysfs
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import nodes
from scheduler.core.model.machine_models import catalog

DRIVER = "gpu.muster.dev"
PLUGINS = "plugins/gpu.muster.dev"

SMI = """#!/bin/sh
echo "$@" >> "{folder}/smi.log"
case " $* " in *" $(cat "{folder}/smi.lost" 2>/dev/null || echo none) "*) echo "No devices were found" >&2; exit 6;; esac
[ "$1" != compute-policy ] || [ ! -e "{folder}/smi.old" ] || {{ echo "Failed to set timeslice policy: Not Supported"; exit 3; }}
[ ! -e "{folder}/smi.broken" ] || {{ echo "Unable to set the time slice" >&2; exit 9; }}
"""

# The control daemon of MPS, as far as the driver sees it: with -f it stays, unless another has the same pipes; without it
# sends a command. With -M it serves all users; an old one doesn't know that.
MPS = """#!/bin/sh
control="$CUDA_MPS_PIPE_DIRECTORY/control"
lock="$control.lock"
if [ "$1" = -f ]; then
  if [ "$2" = -M ] && [ -e "{folder}/mps.old" ]; then echo "unknown option -M" >&2; exit 1; fi
  if [ -e "$lock" ] && ! kill -0 "$(cat "$lock")" 2>/dev/null; then rm -f "$lock" "$control"; fi
  echo $$ > "$control.$$"
  if ! ln "$control.$$" "$lock" 2>/dev/null; then
    rm "$control.$$"
    echo "An instance of this daemon is already running" | tee -a "{folder}/mps.refused"
    exit 1
  fi
  echo "$CUDA_VISIBLE_DEVICES" >> "{folder}/mps.started"
  echo "$@" >> "{folder}/mps.options"
  echo "Starting control daemon"
  [ ! -e "{folder}/mps.broken" ] || {{ rm "$lock" "$control.$$"; exit 1; }}
  ln "$control.$$" "$control"
  rm "$control.$$"
  while [ -e "$control" ]; do sleep 0.05; done
  exit 0
fi
read command
if ! [ -e "$control" ] || ! kill -0 "$(cat "$control")" 2>/dev/null; then
  echo "Cannot find MPS control daemon process"
  exit 1
fi
echo "$command" >> "{folder}/mps.log"
[ "$command" != quit ] || rm "$control" "$lock"
"""


SWITCHES = (
    {"sys/bus/pci/devices/0000:07:00.0/vendor": "0x10de\n", "sys/bus/pci/devices/0000:07:00.0/class": "0x068000\n"},
    {"sys/class/infiniband/mlx5_4/device/vpd": "\x82\x14\x00NVLink5 bridge\x90V0\x06SW_MNG"},
)
"""What a host has of its NVSwitches: before Blackwell PCI functions, since then NICs that lead to them."""


def with_files(root: Path, files: dict[str, str]) -> None:
    """Write files below the root of a host."""
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def machine(kind: str = "dgx-a100", *, mig_gpus: Sequence[int] = (), name: str = "node-a") -> nodes.NodeTopology:
    """Return a machine of a kind with some GPUs in MIG mode."""
    built = catalog.build_node_of_model(kind, name)
    gpus = tuple(replace(gpu, mig_enabled=gpu.index in mig_gpus) for gpu in built.gpus)
    return replace(built, gpus=gpus)


def _one_at_a_time(call: Callable) -> Callable:
    @functools.wraps(call)
    def locked(self: Hardware, *args: object) -> object:
        with self._lock:
            return call(self, *args)

    return locked


class Hardware:
    """GPU instances of a node, in a file."""

    def __init__(self, root: Path, topology: nodes.NodeTopology) -> None:
        self.root, self.topology, self.path = root, topology, root / "hardware.json"
        self.failing: set[str] = set()
        self.lost: set[str] = set()
        self._lock = threading.RLock()  # calls come from several threads, for different GPUs

    def _all(self) -> list[mig_instances.Instance]:
        return (
            [mig_instances.Instance(**row) for row in json.loads(self.path.read_text())] if self.path.exists() else []
        )

    def _write(self, rows: Sequence[mig_instances.Instance]) -> None:
        self.path.write_text(json.dumps([asdict(row) for row in rows]))

    def is_usable(self, gpu_uuid: str) -> bool:
        """GPUs in `lost` fell off the bus; only whole ones can."""
        return gpu_uuid not in self.lost

    def _fail(self, call: str) -> None:
        if call in self.failing:
            raise mig_instances.HardwareError(f"{call}: Insufficient Resources")

    @_one_at_a_time
    def instances(self, gpu_uuid: str) -> list[mig_instances.Instance]:
        self._fail("instances")
        if gpu_uuid in self.lost:
            raise mig_instances.HardwareError(f"{gpu_uuid}: GPU is lost")
        return [row for row in self._all() if row.gpu_uuid == gpu_uuid]

    @_one_at_a_time
    def create_gpu_instance(self, gpu_uuid: str, profile_id: int, start: int) -> mig_instances.Instance:
        self._fail("create_gpu_instance")
        gpu = next(gpu for gpu in self.topology.gpus if gpu.uuid == gpu_uuid)
        assert gpu.mig_enabled, f"{gpu_uuid} is not in MIG mode"
        profile = next(p for p in gpu.model.mig if p.profile_id == profile_id)
        rows, there = self._all(), self.instances(gpu_uuid)
        for other in there:
            if other.start < start + profile.memory_slices and start < other.start + other.size:
                raise mig_instances.HardwareError(f"{gpu_uuid}: create GPU instance: Insufficient Resources")
        number = min(set(range(1, 16)) - {row.gpu_instance for row in there})
        made = mig_instances.Instance(gpu_uuid, profile_id, start, profile.memory_slices, number)
        self._write([*rows, made])
        return made

    @_one_at_a_time
    def create_compute_instance(self, instance: mig_instances.Instance) -> mig_instances.Instance:
        self._fail("create_compute_instance")
        uuid = f"MIG-{instance.gpu_uuid[4:12]}-{instance.gpu_instance}-{instance.profile_id}-{instance.start}"
        made = replace(instance, compute_instance=0, uuid=uuid)
        self._replace(instance, made)
        gpu = next(gpu for gpu in self.topology.gpus if gpu.uuid == instance.gpu_uuid)
        folder = self.root / f"proc/driver/nvidia/capabilities/gpu{gpu.index}/mig/gi{made.gpu_instance}"
        (folder / "ci0").mkdir(parents=True, exist_ok=True)
        minor = 100 * gpu.index + 10 * made.gpu_instance
        (folder / "access").write_text(f"DeviceFileMinor: {minor}\nDeviceFileMode: 292\nDeviceFileModify: 1\n")
        (folder / "ci0/access").write_text(f"DeviceFileMinor: {minor + 1}\nDeviceFileMode: 292\n")
        return made

    @_one_at_a_time
    def destroy_compute_instance(self, instance: mig_instances.Instance) -> None:
        self._fail("destroy_compute_instance")
        self._replace(instance, replace(instance, compute_instance=-1, uuid=""))

    @_one_at_a_time
    def destroy_gpu_instance(self, instance: mig_instances.Instance) -> None:
        self._fail("destroy_gpu_instance")
        there = {(row.gpu_uuid, row.gpu_instance): row for row in self._all()}
        assert there[instance.gpu_uuid, instance.gpu_instance].compute_instance < 0, "In Use"
        del there[instance.gpu_uuid, instance.gpu_instance]
        self._write(list(there.values()))

    def _replace(self, old: mig_instances.Instance, new: mig_instances.Instance) -> None:
        key = (old.gpu_uuid, old.gpu_instance)
        self._write([new if (row.gpu_uuid, row.gpu_instance) == key else row for row in self._all()])

    def reboot(self) -> None:
        """GPU instances do not outlive a boot."""
        self._write([])


class Claims:
    """Claims of an API server, as objects by namespace and name."""

    def __init__(self) -> None:
        self.objects: dict[tuple[str, str], JsonObject] = {}
        self.pods: dict[str, JsonObject] = {}
        self.slices: list[JsonObject] = []
        self.reachable = True
        self.used: set[tuple[str, str]] | None = set()

    def add(self, obj: JsonObject) -> allocated_claims.Reference:
        meta = obj["metadata"]
        self.objects[meta["namespace"], meta["name"]] = obj
        return allocated_claims.Reference(meta["namespace"], meta["name"], allocated_claims.ClaimUid(meta["uid"]))

    async def get(self, reference: allocated_claims.Reference) -> JsonObject:
        if not self.reachable:
            raise claim_owner.UnreachableError("the API server does not answer")
        obj = self.objects.get((reference.namespace, reference.name))
        if obj is None:
            raise allocated_claims.ClaimError(f"{reference}: not found")
        return obj

    async def in_use(self) -> set[tuple[str, str]] | None:
        """Return the claims that containers use, as the kubelet has it."""
        return self.used

    async def find(self, namespace: str, name: str) -> JsonObject | None:
        return self.objects.get((namespace, name))

    async def pod(self, namespace: str, name: str) -> pod_containers.Pod:
        """Return a pod of `pods`. Any other has one container, which uses all claims that are reserved for it."""
        if not self.reachable:
            raise claim_owner.UnreachableError("the API server does not answer")
        if name in self.pods:
            return pod_containers.read(self.pods[name])
        names = frozenset(
            claim
            for (space, claim), obj in self.objects.items()
            if space == namespace and name in [consumer["name"] for consumer in obj["status"].get("reservedFor", ())]
        )
        return pod_containers.Pod(names, (frozenset((claim, "") for claim in names),))

    async def pci_addresses(self, node: str) -> dict[tuple[str, str, str], str]:
        return claims_api.pci_addresses(self.slices)

    async def list_allocated_claims(self) -> list[JsonObject]:
        if not self.reachable:
            raise claim_owner.UnreachableError("the API server does not answer")
        return [
            obj for obj in self.objects.values() if obj["status"].get("allocation") and obj["status"].get("reservedFor")
        ]


class Here:
    """The machine, which a test may change."""

    def __init__(self, topology: nodes.NodeTopology) -> None:
        self.topology = topology

    def current(self) -> nodes.NodeTopology:
        return self.topology


def lay_out(root: Path, topology: nodes.NodeTopology) -> None:
    """Write the host's files for a machine."""
    (root / "dev").mkdir(parents=True)
    for name in ("nvidiactl", "nvidia-uvm", "nvidia-uvm-tools"):
        (root / "dev" / name).touch()
    for gpu in topology.gpus:
        (root / f"dev/nvidia{gpu.index}").touch()
        folder = root / "proc/driver/nvidia/gpus" / gpu.pci_bus_id
        folder.mkdir(parents=True)
        (folder / "information").write_text(f"Model: \t\t {gpu.model.name}\nDevice Minor: \t {gpu.index}\n")
    (root / "proc/devices").write_text("Character devices:\n195 nvidia\n238 nvidia-caps\n")
    (root / "proc/sys/kernel/random").mkdir(parents=True)
    (root / "proc/sys/kernel/random/boot_id").write_text("11111111-0000-0000-0000-000000000000\n")
    (root / "usr/bin").mkdir(parents=True)
    for name, text in (("nvidia-smi", SMI), ("nvidia-cuda-mps-control", MPS)):
        path = root / "usr/bin" / name
        path.write_text(text.format(folder=root))
        path.chmod(path.stat().st_mode | stat.S_IXUSR)
    for library in ("libcuda.so.580.126.20", "libnvidia-ml.so.580.126.20"):
        path = root / "usr/lib/x86_64-linux-gnu" / library
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()


def bind(root: Path, bus_id: str, driver: str) -> None:
    """Give a PCI function to another driver of the kernel."""
    place = root / "sys/bus/pci/drivers" / driver
    place.mkdir(parents=True, exist_ok=True)
    link = (root / "sys/bus/pci/devices" / bus_id).resolve() / "driver"
    link.unlink(missing_ok=True)
    link.symlink_to(os.path.relpath(place, link.parent))


def parts(
    root: Path,
    topology: nodes.NodeTopology,
    claims: Claims,
    *,
    dynamic_mig: bool = True,
    hardware: object = None,
    release: str = "580.126.20",
) -> claim_owner.Collaborators:
    """Return what a state needs on a node in `root`; call it again for another instance or after a crash."""
    folder = root / PLUGINS
    for name in ("locks", "mps"):
        (folder / name).mkdir(parents=True, exist_ok=True)
    programs = driver_programs.of_host(root, str(root), "/")
    daemons = mps_daemons.Daemons(folder / "mps", str(folder / "mps"), programs, memory_mib=0)
    device = hardware or Hardware(root, topology)
    files = host_files.HostFiles(root, str(root))
    return claim_owner.Collaborators(
        DRIVER,
        checkpoints.Store(folder),
        locks.Locks(folder / "locks"),
        cdi_files.CdiFolder(root / "var/run/cdi", DRIVER),
        device_metadata.MetadataFolder(folder / "metadata", str(folder / "metadata"), DRIVER),
        contents.Source(files, device, daemons, lambda: release, gives_imex_channel=lambda: True),
        device,
        daemons,
        programs,
        Here(topology),
        claims,
        dynamic_mig,
        claims.in_use,
        find_rdma_nic=lambda pci_bus_id: sysfs.find_rdma_nic(roots.Root(root), pci_bus_id),
    )
