"""Typed access to the devices in ResourceSlices.

The input is untrusted. Missing values get defaults, and invalid ones raise an error that names slice, device and field.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from scheduler.core.model import quantities

STANDARD_DOMAIN = "resource.kubernetes.io"
"""Domain of the attributes that Kubernetes defines."""


class SliceError(ValueError):
    """A ResourceSlice cannot be understood or published; the message names slice, device and field."""


@dataclass(frozen=True, slots=True)
class PublishedDevice:
    """One device entry of a ResourceSlice, with typed accessors.

    Keys of `attributes` and `capacity` may have the driver's domain or omit it. `multiple` is
    ``allowMultipleAllocations``, and `counters` names the shared counters that the device consumes, from any set.
    """

    slice_name: str
    driver: str
    name: str
    attributes: Mapping[str, Any]
    capacity: Mapping[str, Any]
    multiple: bool = False
    counters: tuple[str, ...] = ()

    def string_attribute(self, name: str, default: str = "") -> str:
        """Return a string or version attribute, or the first element if it is a list."""
        value = self._typed_attribute_value(name, ("string", "version", "strings", "versions"))
        return default if value is None else str(value)

    def int_attribute(self, name: str, default: int = -1) -> int:
        """Return an integer attribute, or the first element if it is a list."""
        value = self._typed_attribute_value(name, ("int", "ints"))
        return default if value is None else int(value)

    def bool_attribute(self, name: str, default: bool = False) -> bool:
        """Return a boolean attribute."""
        value = self._typed_attribute_value(name, ("bool",))
        return default if value is None else bool(value)

    def capacity_mib(self, name: str) -> int:
        """Return a capacity in MiB, 0 if it is not given."""
        entry = self.capacity.get(name, self.capacity.get(f"{self.driver}/{name}"))
        if entry is None:
            return 0
        try:
            size = quantities.parse_as_mib(entry["value"])
        except (TypeError, KeyError, quantities.QuantityError) as error:
            raise self.build_field_error(f"capacity.{name}", f"no quantity of bytes: {entry!r}") from error
        if size < 0:
            raise self.build_field_error(f"capacity.{name}", f"negative: {entry!r}")
        return size

    def int_capacity(self, name: str) -> int:
        """Return a capacity as an integer, or 0 if it is absent."""
        entry = self.capacity.get(name, self.capacity.get(f"{self.driver}/{name}"))
        if entry is None:
            return 0
        try:
            return int(quantities.parse(entry["value"]))
        except (TypeError, KeyError, quantities.QuantityError) as error:
            raise self.build_field_error(f"capacity.{name}", f"no number: {entry!r}") from error

    def build_field_error(self, field: str, problem: str) -> SliceError:
        """Return the error that names this device and one of its fields."""
        return SliceError(f"slice {self.slice_name}: device {self.name}: {field}: {problem}")

    def _typed_attribute_value(self, name: str, allowed_types: tuple[str, ...]) -> Any:
        """Return an attribute's value, or None if it is absent. Raise `SliceError` if its type is not one of `allowed_types`.

        Of a list it returns the first element, which by convention is the device's own place. That only guides the
        choice among devices: selectors and constraints see the whole list.
        """
        value = self.attributes.get(name, self.attributes.get(f"{self.driver}/{name}"))
        if value is None:
            return None
        field = f"attributes.{name}"
        if not isinstance(value, dict) or len(value) != 1:
            raise self.build_field_error(field, f"exactly one typed value expected, got {value!r}")
        ((kind, content),) = value.items()
        if kind not in allowed_types or not _matches_declared_type(kind, content):
            raise self.build_field_error(field, f"expected {' or '.join(allowed_types)}, got {value!r}")
        return content[0] if isinstance(content, list) else content


def _matches_declared_type(declared_type: str, content: object) -> bool:
    """Return whether an attribute's content matches its declared type, such as ``int`` or ``string``."""
    if declared_type.endswith("s"):
        elements = content if isinstance(content, list) else ()
        return bool(elements) and all(_matches_declared_type(declared_type[:-1], each) for each in elements)
    return type(content) is {"int": int, "bool": bool}.get(declared_type, str)


def parse_devices(slices: Iterable[Mapping[str, Any]]) -> list[PublishedDevice]:
    """Parse the devices of one pool's slices, in order. Raise `SliceError` for a duplicate or malformed entry."""
    devices = [_parse_device_entry(item, entry) for item in slices for entry in _raw_device_entries(item)]
    names = [d.name for d in devices]
    if len(set(names)) != len(names):
        twice = next(d for d in devices if names.count(d.name) > 1)
        raise twice.build_field_error("name", "the pool has two devices of this name")
    return devices


def latest_generation_slices(slices: Iterable[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    """Return the slices of a pool's latest generation, sorted by name.

    Raises
    ------
    SliceError
        No slices, several pools or drivers, slices missing, or a slice of the wrong form.
    """
    items = list(slices)
    if not items:
        raise SliceError("no slices")
    pools = {(pool_name(item), str(item["spec"].get("driver"))) for item in items}
    if len(pools) > 1:
        listed = ", ".join(f"{pool} of {driver}" for pool, driver in sorted(pools))
        raise SliceError(f"slices of several pools: {listed}")
    for item in items:
        for field in ("generation", "resourceSliceCount"):
            if type(item["spec"]["pool"].get(field)) is not int:
                raise SliceError(f"slice {slice_name(item)}: spec.pool.{field}: not an integer")
    generation = max(item["spec"]["pool"]["generation"] for item in items)
    current = [item for item in items if item["spec"]["pool"]["generation"] == generation]
    expected = current[0]["spec"]["pool"]["resourceSliceCount"]
    if len(current) != expected:
        name = pool_name(current[0])
        raise SliceError(f"pool {name}: generation {generation} has {len(current)} of {expected} slices")
    return sorted(current, key=slice_name)


def slice_name(resource_slice: Mapping[str, Any]) -> str:
    """Return the object name of a slice, "(unnamed)" without one."""
    metadata = resource_slice.get("metadata") if isinstance(resource_slice, Mapping) else None
    return str(metadata.get("name") or "(unnamed)") if isinstance(metadata, dict) else "(unnamed)"


def pool_name(resource_slice: Mapping[str, Any]) -> str:
    """Return the pool of a slice.

    Raises
    ------
    SliceError
        The slice has none.
    """
    spec = resource_slice.get("spec") if isinstance(resource_slice, Mapping) else None
    pool = spec.get("pool") if isinstance(spec, dict) else None
    if not isinstance(pool, dict) or not isinstance(pool.get("name"), str) or not pool["name"]:
        raise SliceError(f"slice {slice_name(resource_slice)}: spec.pool.name: missing")
    return str(pool["name"])


def _raw_device_entries(resource_slice: Mapping[str, Any]) -> list[Any]:
    """Return the device list of a slice."""
    entries = resource_slice["spec"].get("devices") or []
    if not isinstance(entries, list):
        raise SliceError(f"slice {slice_name(resource_slice)}: spec.devices: not a list")
    return entries


def _parse_device_entry(resource_slice: Mapping[str, Any], entry: Any) -> PublishedDevice:
    """Parse one entry of a slice's device list, or raise `SliceError`."""
    if not isinstance(entry, dict) or not isinstance(entry.get("name"), str):
        raise SliceError(f"slice {slice_name(resource_slice)}: spec.devices: an entry without a name")
    body = entry.get("basic", entry)  # v1beta1 nests the fields under `basic`.
    parts = [body.get(field) or {} if isinstance(body, dict) else None for field in ("attributes", "capacity")]
    attributes, capacity = parts
    if not isinstance(attributes, dict) or not isinstance(capacity, dict):
        raise SliceError(
            f"slice {slice_name(resource_slice)}: device {entry['name']}: attributes or capacity: not a mapping"
        )
    driver, multiple = str(resource_slice["spec"].get("driver", "")), bool(body.get("allowMultipleAllocations"))
    try:
        counters = tuple(str(name) for use in body.get("consumesCounters") or () for name in use.get("counters") or ())
    except (AttributeError, TypeError) as error:
        raise SliceError(
            f"slice {slice_name(resource_slice)}: device {entry['name']}: consumesCounters: malformed"
        ) from error
    return PublishedDevice(slice_name(resource_slice), driver, entry["name"], attributes, capacity, multiple, counters)
