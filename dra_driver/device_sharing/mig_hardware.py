"""The interface through which the driver changes GPUs, with its data types and its error."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol, runtime_checkable


class HardwareError(RuntimeError):
    """The hardware refused; the message names the GPU, the call and the reason."""


@dataclass(frozen=True, slots=True)
class Instance:
    """An existing MIG GPU instance, with its compute instance.

    Attributes
    ----------
    compute_instance : int
        -1 if there is none yet, or no longer.
    uuid : str
        Of the MIG device; "" without a compute instance.
    fixed : bool
        The hypervisor made it for this virtual machine, which can neither remove it nor make another.
    """

    gpu_uuid: str
    profile_id: int
    start: int
    size: int
    gpu_instance: int
    compute_instance: int = -1
    uuid: str = ""
    fixed: bool = False

    def __str__(self) -> str:
        return f"MIG instance {self.gpu_instance} (profile {self.profile_id}) at slices {self.start}+{self.size}"


class Hardware(Protocol):
    """The calls that change GPUs. Each raises `HardwareError` if the hardware refuses."""

    def is_usable(self, gpu_uuid: str) -> bool:
        """Return whether a GPU is there and answers; nothing can be undone on one that is not."""

    def instances(self, gpu_uuid: str) -> Sequence[Instance]:
        """Return all GPU instances of a GPU, those without a compute instance too."""

    def create_gpu_instance(self, gpu_uuid: str, profile_id: int, start: int) -> Instance:
        """Make a GPU instance at a placement."""

    def create_compute_instance(self, instance: Instance) -> Instance:
        """Make the compute instance that fills a GPU instance."""

    def destroy_compute_instance(self, instance: Instance) -> None:
        """Remove the compute instance."""

    def destroy_gpu_instance(self, instance: Instance) -> None:
        """Remove a GPU instance without a compute instance."""


@runtime_checkable
class Switchable(Protocol):
    """Hardware whose MIG mode can be changed; errors as in `Hardware`."""

    def mig_mode(self, gpu_uuid: str) -> tuple[bool, bool]:
        """Return whether a GPU is in MIG mode now, and whether it will be after a reset."""

    def set_mig_mode(self, gpu_uuid: str, on: bool) -> None:
        """Switch the mode now, or fail and leave nothing pending. A GPU with processes is not switched."""

    def awaits_links(self, gpu_uuid: str) -> bool:
        """Return whether a GPU's NVLinks have yet to return from MIG mode; false again after a bounded time."""
