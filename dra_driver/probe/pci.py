"""Other PCI accelerators (FPGA, TPU and so on) from sysfs, named by a small mapping in YAML."""

import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, NoReturn

import pydantic
import yaml

from dra_driver.device_sharing import mig_instances
from dra_driver.probe import discovery, offers, probes, roots, sysfs
from scheduler.common import saved_files
from scheduler.core.model import devices

MAPPING = Path(__file__).with_name("pci.yaml")

ACCELERATOR_CLASS, UNASSIGNED_CLASS = 0x12, 0xFF
"""PCI base classes. TPUs have the second, but so do card readers and the like."""

Key = Annotated[str, pydantic.Field(pattern=r"^[0-9a-f]{4}:[0-9a-f]{4}$")]


class Product(pydantic.BaseModel):
    """The kind and model of a PCI function, which become attributes of its device."""

    model_config = pydantic.ConfigDict(frozen=True, extra="forbid")

    kind: str = pydantic.Field(pattern=r"^[a-z][a-z0-9-]{0,31}$")
    model: str = pydantic.Field(pattern=r"^[A-Za-z0-9][A-Za-z0-9._+-]{0,63}$")


type Mapped = Mapping[str, Product]

_MAPPING = pydantic.TypeAdapter(dict[Key, Product])


def mapping(path: Path = MAPPING) -> Mapped:
    """Return kind and product by ``vendor:device``, four hexadecimal digits each.

    Raises
    ------
    ValueError
        Names file, entry and field.
    """
    try:
        document = yaml.safe_load(saved_files.decode(path.read_bytes()[: roots.MAX_BYTES], str(path))) or {}
        return _MAPPING.validate_python(document)
    except OSError as error:
        raise ValueError(f"{path}: {error.strerror}") from error
    except yaml.YAMLError as error:
        raise ValueError(f"{path}: {error}") from error
    except pydantic.ValidationError as error:
        problems = [f"{'.'.join(map(str, row['loc'])) or 'document'}: {row['msg']}" for row in error.errors()[:5]]
        raise ValueError(
            f'{path}: {"; ".join(problems)}; write "10ee:500d": {{kind: fpga, model: Alveo-U280}}'
        ) from error


def accelerators(root: roots.Root, known: Mapped) -> tuple[devices.Accelerator, ...]:
    """Return the physical functions that the mapping knows, by address."""
    cards: list[devices.Accelerator] = []
    for bus_id in roots.names(root.at("sys/bus/pci/devices")):
        own = sysfs.function(root, bus_id)
        key = _key(own)
        if key in known and sysfs.physical(root, own):
            at, product = sysfs.place(root, bus_id), known[key]
            cards.append(
                devices.Accelerator(len(cards), product.kind, product.model, bus_id, at.switch, at.root, at.numa)
            )
    return tuple(cards)


def unknown(root: roots.Root, known: Mapped) -> tuple[probes.LeftOut, ...]:
    """Return the physical functions that look like accelerators and belong to no card that the mapping knows."""
    keys = {bus_id: _key(sysfs.function(root, bus_id)) for bus_id in roots.names(root.at("sys/bus/pci/devices"))}
    cards = {bus_id.rpartition(".")[0] for bus_id, key in keys.items() if key in known}
    vendors = {key[:4] for key in known}
    cause = "its PCI ID is unknown; to publish it, list it in the file of --accelerators"
    found = []
    for bus_id, key in keys.items():
        own = sysfs.function(root, bus_id)
        base = roots.number(own / "class") >> 16
        is_accelerator = base == ACCELERATOR_CLASS or (base == UNASSIGNED_CLASS and key[:4] in vendors)
        if is_accelerator and bus_id.rpartition(".")[0] not in cards and sysfs.physical(root, own):
            found.append(probes.LeftOut("accelerator", key, bus_id, probes.Reason.UNKNOWN_MODEL, cause))
    return tuple(found)


def _key(function: Path) -> str:
    return ":".join(f"{max(0, roots.number(function / name)):04x}" for name in ("vendor", "device"))


class PciProbe:
    """A probe that finds accelerators in sysfs, without a vendor's library. It cannot read their health."""

    def __init__(self, root: roots.Root, node_name: str, known: Mapped) -> None:
        self._root, self._name, self._known = root, node_name, known

    def close(self) -> None:
        """Nothing is open."""

    def discover(self) -> probes.Discovered:
        """Return the accelerators and NICs."""
        node = discovery.assemble(self._root, self._name, accelerators=accelerators(self._root, self._known))
        return offers.reported(node, unknown(self._root, self._known))

    def wait(self, timeout_s: float) -> Sequence[probes.Event]:
        """Return nothing, after that time."""
        time.sleep(timeout_s)
        return ()

    def reading(self, gpu_uuid: str) -> probes.Reading:
        """A GPU that was there before is lost."""
        return probes.Reading(gpu_uuid, lost=True)

    def is_usable(self, gpu_uuid: str) -> bool:
        """Return whether a GPU is there and answers."""
        return self.reading(gpu_uuid).usable

    def instances(self, gpu_uuid: str) -> Sequence[mig_instances.Instance]:
        """There is no such GPU."""
        self._refuse(gpu_uuid)

    def create_gpu_instance(self, gpu_uuid: str, profile_id: int, start: int) -> mig_instances.Instance:
        """There is no such GPU."""
        self._refuse(gpu_uuid)

    def create_compute_instance(self, instance: mig_instances.Instance) -> mig_instances.Instance:
        """There is no such GPU."""
        self._refuse(instance.gpu_uuid)

    def destroy_compute_instance(self, instance: mig_instances.Instance) -> None:
        """There is no such GPU."""
        self._refuse(instance.gpu_uuid)

    def destroy_gpu_instance(self, instance: mig_instances.Instance) -> None:
        """There is no such GPU."""
        self._refuse(instance.gpu_uuid)

    def _refuse(self, gpu_uuid: str) -> NoReturn:
        raise mig_instances.HardwareError(
            f"GPU {gpu_uuid}: this node has no GPU that NVML knows; its driver is not loaded"
        )
