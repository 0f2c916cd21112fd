"""Decodes the opaque configurations of claims and DeviceClasses: how a device is shared, and what its containers see.

The scheduler and the driver both use this module, so that the scheduler plans nothing that the driver would refuse.
Decoding is strict: an unknown field or value is never ignored, but raises an error that gives its path.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated, Any, Literal, NamedTuple

import orjson
import pydantic

from scheduler.core.model import claims, devices, nodes, quantities
from scheduler.core.model.resource_slices import nvidia_reader

API_VERSION = "gpu.muster.dev/v1alpha1"
NVIDIA_API_VERSION = "resource.nvidia.com/v1beta1"
MAX_PARAMETERS_BYTES = 10 * 1024  # bytes of one opaque configuration, OpaqueParametersMaxLength

MPS = "MPS"
"""The sharing mode of all shares under MPS. Their limits are set in each container, and so need not agree."""


class ConfigError(ValueError):
    """A configuration is malformed or does not fit its device; the message names the field."""


TIME_SLICE_INTERVALS = ("Default", "Short", "Medium", "Long")
"""Lengths of a time slice, as the driver of the GPU counts them from 0."""


def _validate_pinned_memory_limit(text: str) -> str:
    """Return a pinned memory limit, or raise `ValueError` unless it is at least 1 MiB, the unit of MPS."""
    try:
        size = quantities.parse_as_mib(text)
    except quantities.QuantityError as error:
        raise ValueError(str(error)) from error
    if size < 1:
        raise ValueError(f"{text} is less than 1Mi")
    return text


Memory = Annotated[str, pydantic.Field(max_length=32), pydantic.AfterValidator(_validate_pinned_memory_limit)]


class _Strict(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(frozen=True, extra="forbid", strict=True)


class TimeSlicingConfig(_Strict):
    """Processes of all containers take turns on the GPU."""

    interval: Literal["Default", "Short", "Medium", "Long"] = "Default"


class MpsConfig(_Strict):
    """Processes run side by side under an MPS control daemon.

    The pinned memory limit holds for each device; one by UUID or position wins over the default.
    """

    default_active_thread_percentage: int | None = pydantic.Field(
        None, ge=1, le=100, alias="defaultActiveThreadPercentage"
    )
    default_pinned_device_memory_limit: Memory | None = pydantic.Field(None, alias="defaultPinnedDeviceMemoryLimit")
    pinned_device_memory_limits: dict[str, Memory] = pydantic.Field(
        default_factory=dict, max_length=claims.MAX_RESULTS, alias="pinnedDeviceMemoryLimits"
    )


class Sharing(_Strict):
    """How several processes share one device."""

    strategy: Literal["TimeSlicing", "MPS"]
    time_slicing: TimeSlicingConfig | None = pydantic.Field(None, alias="timeSlicingConfig")
    mps: MpsConfig | None = pydantic.Field(None, alias="mpsConfig")

    @pydantic.model_validator(mode="after")
    def _reject_config_of_other_strategy(self) -> Sharing:
        if self.strategy == "MPS" and self.time_slicing is not None:
            raise ValueError("timeSlicingConfig is not allowed with strategy MPS")
        if self.strategy == "TimeSlicing" and self.mps is not None:
            raise ValueError("mpsConfig is not allowed with strategy TimeSlicing")
        return self


class MigSharing(Sharing):
    """A MIG device has no time slices of its own length."""

    @pydantic.model_validator(mode="after")
    def _reject_time_slicing_config(self) -> MigSharing:
        if self.time_slicing is not None:
            raise ValueError("timeSlicingConfig is not allowed for MIG devices, whose interval cannot be set")
        return self


class GpuConfig(_Strict):
    """Configuration of whole and shared GPUs.

    ``deviceOrder: Plan`` shows the GPUs to CUDA in the order of the allocation, by CUDA_VISIBLE_DEVICES. A container
    that uses several claims or GPU requests needs ``Pci``: variables of one name do not add up.
    """

    api_version: Literal["gpu.muster.dev/v1alpha1"] = pydantic.Field(alias="apiVersion")
    kind: Literal["GpuConfig"]
    sharing: Sharing | None = None
    device_order: Literal["Plan", "Pci"] = pydantic.Field("Plan", alias="deviceOrder")


class MigDeviceConfig(_Strict):
    """Configuration of MIG devices."""

    api_version: Literal["gpu.muster.dev/v1alpha1"] = pydantic.Field(alias="apiVersion")
    kind: Literal["MigDeviceConfig"]
    sharing: MigSharing | None = None
    device_order: Literal["Plan", "Pci"] = pydantic.Field("Plan", alias="deviceOrder")


type Config = GpuConfig | MigDeviceConfig
type Kind = type[GpuConfig] | type[MigDeviceConfig]

KINDS: dict[str, Kind] = {"GpuConfig": GpuConfig, "MigDeviceConfig": MigDeviceConfig}


class ConfigEntry(NamedTuple):
    """A decoded configuration.

    `place` is its path, for messages. If `requests` is empty, it applies to all requests.
    """

    place: str
    requests: Sequence[str]
    config: Config


def includes_request(requests: Sequence[str], request: str) -> bool:
    """Return whether a configuration's list of `requests` names a request or, for a subrequest, its parent."""
    return request in requests or request.partition("/")[0] in requests


def is_config_for_driver(device_config: Mapping[str, Any], driver: str, requests: Iterable[str]) -> bool:
    """Return whether Muster's driver reads a configuration: its own, or NVIDIA's for one of the `requests`."""
    addressee, named = (device_config.get("opaque") or {}).get("driver"), device_config.get("requests")
    if addressee == nvidia_reader.DRIVER:
        return not named or any(includes_request(named, request) for request in requests)
    return bool(addressee == driver)


def precedence_sort_key(source: str, parameters: Mapping[str, Any]) -> tuple[bool, bool]:
    """Return the key that sorts the winner last: the claim's after the class's, then Muster's after NVIDIA's."""
    return source != "FromClass", parameters.get("apiVersion") == API_VERSION


def decode_configs_for_request(
    paths_and_configs: Iterable[tuple[str, Mapping[str, Any]]], request: str
) -> list[ConfigEntry]:
    """Decode the configurations that Muster's driver applies to a request, lowest precedence first.

    `paths_and_configs` has each API object with its path for messages. Raises `ConfigError`.
    """
    found = []
    for place, row in paths_and_configs:
        if is_config_for_driver(row, claims.DRIVER, (request,)) and includes_request(
            row.get("requests") or (request,), request
        ):
            parameters = row["opaque"].get("parameters")
            entry = ConfigEntry(place, row.get("requests") or (), decode_config(parameters, place))
            found.append((precedence_sort_key(row.get("source", ""), parameters), entry))
    return [entry for _, entry in sorted(found, key=lambda pair: pair[0])]


def decode_config(parameters: object, field_path: str) -> Config:
    """Decode the parameters of one configuration; raises `ConfigError`."""
    field_path = f"{field_path}.opaque.parameters"
    if not isinstance(parameters, Mapping):
        raise ConfigError(f"{field_path} must be an object with apiVersion and kind")
    if len(orjson.dumps(parameters)) > MAX_PARAMETERS_BYTES:
        raise ConfigError(f"{field_path}: more than {MAX_PARAMETERS_BYTES} bytes")
    version, kind = parameters.get("apiVersion"), parameters.get("kind")
    if version not in (API_VERSION, NVIDIA_API_VERSION):
        raise ConfigError(f"{field_path}.apiVersion: {version!r} is not known; use {API_VERSION!r}")
    if not isinstance(kind, str) or kind not in KINDS:
        raise ConfigError(f"{field_path}.kind: {kind!r} is not known; use one of {', '.join(KINDS)}")
    try:
        return KINDS[kind].model_validate(
            dict(parameters) if version == API_VERSION else _translate_nvidia_parameters(parameters, field_path)
        )
    except pydantic.ValidationError as error:
        raise ConfigError(
            "; ".join(f"{field_path}{_format_field_path(e['loc'])}: {e['msg']}" for e in error.errors())
        ) from error


def _translate_nvidia_parameters(parameters: Mapping[str, Any], field_path: str) -> dict[str, Any]:
    """Convert parameters for NVIDIA's driver to Muster's format.

    Unknown fields are kept, so that validation rejects them.
    """
    own = {**parameters, "apiVersion": API_VERSION}
    match parameters:
        case {"sharing": {"mpsConfig": {**mps}} as sharing}:
            if mps.pop("multiUser", True) is not True:
                raise ConfigError(
                    f"{field_path}.sharing.mpsConfig.multiUser: Muster's MPS daemons serve all users; remove the field"
                )
            if "defaultPerDevicePinnedMemoryLimit" in mps:
                mps["pinnedDeviceMemoryLimits"] = mps.pop("defaultPerDevicePinnedMemoryLimit")
            own["sharing"] = {**sharing, "mpsConfig": mps}
    return own


def find_effective_config(
    request: str, device: str, config_entries: Sequence[ConfigEntry], accepted_kinds: tuple[Kind, ...]
) -> Config | None:
    """Return a device's configuration: the last one of the `accepted_kinds` that names its request, or applies to all.

    Raises
    ------
    ConfigError
        A configuration names the request but is for another kind of device.
    """
    for place, requests, config in reversed(config_entries):
        named = includes_request(requests, request)
        if type(config) in accepted_kinds and (named or not requests):
            return config
        if named and not accepted_kinds:
            raise ConfigError(f"{place}: request {request!r} is for {device}, which takes none")
        if named:
            raise ConfigError(
                f"{place}.opaque.parameters.kind: {config.kind} is for request {request!r}, whose device {device}"
                f" takes {accepted_kinds[0].__name__}"
            )
    return None


def config_kinds_for_device(device: claims.Device) -> tuple[Kind, ...]:
    """Return the kinds of configuration that a device takes."""
    if isinstance(device, devices.Gpu) and not device.is_accelerator_planned_as_gpu:
        return (GpuConfig, MigDeviceConfig) if device.stays_in_mig_mode else (GpuConfig,)
    return (MigDeviceConfig,) if isinstance(device, claims.Partition) else ()


def mps_settings_of(config: Config | None) -> MpsConfig | None:
    """Return the settings of MPS, or None if a configuration does not ask for MPS."""
    if config is None or config.sharing is None or config.sharing.strategy != MPS:
        return None
    return config.sharing.mps or MpsConfig()


def time_slice_index_of_config(config: Config | None) -> int:
    """Return the index in `TIME_SLICE_INTERVALS` of the time slice length that a configuration sets.

    0 is the default, and the only one in MIG mode.
    """
    return (
        time_slice_interval_index(config.sharing.time_slicing)
        if config and config.sharing and config.sharing.time_slicing
        else 0
    )


def sharing_mode_name(time_slice_index: int, *, mps: bool) -> str:
    """Return the name of a sharing mode, which is "" for the default. All shares of one GPU must have the same mode."""
    if mps:
        return MPS
    return f"{TIME_SLICE_INTERVALS[time_slice_index]} time slices" if time_slice_index else ""


def sharing_mode_of_config(config: Config | None) -> str:
    """Return the sharing mode of a share with a configuration."""
    return sharing_mode_name(time_slice_index_of_config(config), mps=mps_settings_of(config) is not None)


def host_programs_for_gpu_sharing(*, mps: bool) -> tuple[str, ...]:
    """Return the programs that a node needs for MPS, or else for time slices of another length than the default."""
    return (nodes.SMI, nodes.MPS_CONTROL) if mps else (nodes.SMI,)


def host_programs_for_config(config: Config | None) -> tuple[str, ...]:
    """Return the programs that a node needs to apply a configuration."""
    return (
        host_programs_for_gpu_sharing(mps=mps_settings_of(config) is not None) if sharing_mode_of_config(config) else ()
    )


def common_mps_settings(configs_and_shared_gpus: Iterable[tuple[Config | None, str]]) -> MpsConfig | None:
    """Return the MPS settings of a claim, whose processes can reach only one control daemon.

    Parameters
    ----------
    configs_and_shared_gpus : iterable of (Config, str)
        For each device of the claim its configuration, and the GPU of which it is a share, or "".

    Raises
    ------
    ConfigError
        The claim would need several daemons, or limits a device that it does not have.
    """
    served = [(mps, gpu) for config, gpu in configs_and_shared_gpus if (mps := mps_settings_of(config)) is not None]
    if not served:
        return None
    settings, shared = served[0]
    if any(mps != settings for mps, _ in served):
        raise ConfigError("two different mpsConfig in one claim; all its devices have one MPS control daemon")
    if any(gpu != shared for _, gpu in served):
        raise ConfigError("MPS on several shared GPUs in one claim is not possible; ask for whole GPUs")
    positions = [str(position) for position in range(1 if shared else len(served))]
    for key in settings.pinned_device_memory_limits:
        if key not in positions and not key.startswith(("GPU-", "MIG-")):
            raise ConfigError(
                f"mpsConfig.pinnedDeviceMemoryLimits: {key} is no device of the claim; use a UUID, or a position"
                f" below {len(positions)}"
            )
    return settings


def time_slice_interval_index(config: TimeSlicingConfig) -> int:
    """Return the number by which the GPU driver knows the configured length of a time slice."""
    return TIME_SLICE_INTERVALS.index(config.interval)


def _format_field_path(error_location: tuple[int | str, ...]) -> str:
    """Format the location of a pydantic error as a field path, such as ``.sharing.items[0]``."""
    return "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in error_location if step != "")
