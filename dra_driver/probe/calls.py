"""Calls NVML functions, and translates their errors.

A call is needed or optional. A needed one that fails becomes a `HardwareError` with the names of the device and the call. An
optional one that fails costs its own fact and nothing else, whichever code it returns.
"""

import contextlib
import ctypes
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

import pynvml  # type: ignore[import-untyped]

from dra_driver.device_sharing import mig_hardware
from dra_driver.probe import probes

BASIC = frozenset({
    "nvmlDeviceGetMemoryInfo", "nvmlDeviceGetPowerUsage", "nvmlDeviceGetTemperature", "nvmlDeviceGetUtilizationRates",
})  # fmt: skip
"""What every product answers while programs can use it."""

UNAVAILABLE = (
    pynvml.NVML_ERROR_NOT_SUPPORTED,
    pynvml.NVML_ERROR_FUNCTION_NOT_FOUND,
    pynvml.NVML_ERROR_NO_PERMISSION,
    pynvml.NVML_ERROR_NO_DATA,
    pynvml.NVML_ERROR_ARGUMENT_VERSION_MISMATCH,
    pynvml.NVML_ERROR_DEPRECATED,
)
"""The product, the branch of the GPU driver or the user has no such fact: that is no failure."""

LOST = (pynvml.NVML_ERROR_GPU_IS_LOST, pynvml.NVML_ERROR_NOT_FOUND)
"""Lookup errors that mean a lost GPU. The second occurs after the GPU driver was reloaded without the GPU."""

IN_USE = (
    "; `lsof /dev/nvidia*` on the node names the programs that hold it, which may be a monitor such as dcgm-exporter"
)

ENDED = (
    pynvml.NVML_ERROR_UNINITIALIZED,
    pynvml.NVML_ERROR_DRIVER_NOT_LOADED,
    pynvml.NVML_ERROR_LIB_RM_VERSION_MISMATCH,
)
"""The GPU driver was unloaded or replaced under us: no call of this process will work again."""


def hardware_error(device_name: str, call: str, error: pynvml.NVMLError) -> mig_hardware.HardwareError:
    """Return our error for one of the library."""
    kind = probes.SessionEnded if error.value in ENDED and _ended() else mig_hardware.HardwareError
    hint = IN_USE if error.value == pynvml.NVML_ERROR_IN_USE else ""
    return kind(f"{device_name}: {call}: {error}{hint}")


def _ended() -> bool:
    """Ask once more, with the simplest call: one function that returns such a code has not ended the session."""
    try:
        pynvml.nvmlDeviceGetCount()
    except pynvml.NVMLError as error:
        return error.value in ENDED
    return False


@contextlib.contextmanager
def named(device_name: str, call: str) -> Iterator[None]:
    """Turn errors of the library into ours."""
    try:
        yield
    except pynvml.NVMLError as error:
        raise hardware_error(device_name, call, error) from error


def optional[T](call: Callable[[], T], default: T) -> T:
    """Return an optional fact, or a default where the call fails."""
    try:
        return call()
    except pynvml.NVMLError:
        return default


@dataclass(slots=True)
class Answers:
    """Makes optional NVML calls for one GPU, and collects those that are unsupported or fail.

    Attributes
    ----------
    failing : dict of call to reason
        Calls that failed although the GPU should have such a fact.
    unavailable : dict of call to code
        Calls for a fact that product, driver or user do not have.
    """

    handle: Any
    failing: dict[str, str] = field(default_factory=dict)
    unavailable: dict[str, int] = field(default_factory=dict)
    _answered: int = 0
    _errors: list[pynvml.NVMLError] = field(default_factory=list)
    _good: set[str] = field(default_factory=set)
    _resets: set[str] = field(default_factory=set)

    def ask(self, name: str, *arguments: Any) -> Any:
        """Return what a function of the binding returns for the GPU; None where it fails."""
        return self.call(name, lambda: getattr(pynvml, name)(self.handle, *arguments))

    def call[T](self, name: str, call: Callable[[], T]) -> T | None:
        """Return the value of a call; None where it fails."""
        try:
            value = call()
        except pynvml.NVMLError as error:
            self._errors.append(error)
            if error.value == pynvml.NVML_ERROR_RESET_REQUIRED:
                self._resets.add(name)
            if error.value in UNAVAILABLE:
                self.unavailable[name] = error.value
            else:
                self.failing[name] = str(error)
            return None
        self._answered += 1
        self._good.add(name)
        return value

    @property
    def reset_required(self) -> bool:
        """Return whether the GPU says that it cannot be used before a reset; one call that says so may mean its own fact."""
        return len(self._resets) > 1

    @property
    def unusable(self) -> str:
        """Return why programs cannot use the GPU although its handle is there; "" if they can."""
        if self.reset_required:
            return "it requires a reset"
        silent = len(BASIC & set(self.failing)) > 1 and not BASIC & self._good
        return "it does not report its state" if silent else ""

    def check(self) -> None:
        """Raise the error of a lost GPU or of an ended session.

        One call that returns such a code while others answer is a failing call: the GPU itself is there.
        """
        for codes in ((pynvml.NVML_ERROR_GPU_IS_LOST,), ENDED):
            fatal = [error for error in self._errors if error.value in codes]
            if len(fatal) > self._answered:
                raise fatal[0]


def text(value: str | bytes) -> str:
    """Return a text of the library."""
    return value.decode(errors="replace") if isinstance(value, bytes) else value


def key(handle: Any) -> int:
    """Return a value by which handles differ."""
    return ctypes.cast(handle, ctypes.c_void_p).value or 0
