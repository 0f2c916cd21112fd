"""Walks an Envoy configuration, keeping each value's path for messages. Fields may be in snake or camel case."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from scheduler.common.document import Place


@dataclass(frozen=True, slots=True)
class Part:
    """A value of the configuration and its place."""

    place: Place
    value: Any

    def get(self, *names: str) -> Any:
        """Return a value below this one, None where there is none."""
        value = self.value
        for name in names:
            if not isinstance(value, Mapping):
                return None
            value = value.get(name, value.get(camel(name)))
        return value

    def at(self, *names: str) -> Part:
        """Return the part below this one."""
        return Part((*self.place, *names), self.get(*names))

    def each(self, *names: str) -> list[Part]:
        """Return the entries of a list below this one."""
        items = self.get(*names)
        return [Part((*self.place, *names, i), item) for i, item in enumerate(items if isinstance(items, list) else ())]


type Scopes = tuple[Part, Part, Part]
"""A route, its virtual host, and its route configuration."""


@dataclass(frozen=True, slots=True)
class Fault:
    """A wrong setting in an Envoy configuration: its place, its consequence and its remedy."""

    place: Place
    problem: str
    remedy: str


def camel(name: str) -> str:
    first, *others = name.split("_")
    return first + "".join(other.capitalize() for other in others)


def type_of(value: Any) -> str:
    return str(value.get("@type", "")) if isinstance(value, Mapping) else ""


def walk(part: Part, is_dump: bool) -> Iterator[Part]:
    """Yield all mappings; a dump holds what it started with a second time."""
    if is_dump and type_of(part.value).endswith(".BootstrapConfigDump"):
        return
    if isinstance(part.value, Mapping):
        yield part
        for key, value in part.value.items():
            yield from walk(Part((*part.place, key), value), is_dump)
    elif isinstance(part.value, list):
        for i, value in enumerate(part.value):
            yield from walk(Part((*part.place, i), value), is_dump)


def of(value: Any) -> list[Part]:
    """Return all mappings of a configuration as Envoy starts with it, or of a dump of its admin interface."""
    return list(walk(Part((), value), is_dump=isinstance(value, Mapping) and "configs" in value))


def has_script(config: Part, lua: Mapping[str, Any]) -> bool:
    """Return whether a filter has the script of another, whatever their indentation."""
    script = str(config.get("default_source_code", "inline_string"))
    return bool(script.split() == lua["default_source_code"]["inline_string"].split())


def is_enabled(entry: Part, scopes: Scopes) -> bool:
    """Return whether an entry of ``http_filters`` acts on a route's requests."""
    for scope in scopes:
        config = (scope.get("typed_per_filter_config") or {}).get(entry.get("name"))
        if config is not None:
            return not config.get("disabled")
    return not entry.get("disabled") and entry.get("typed_config", "processing_mode", "request_header_mode") != "SKIP"


def routes(manager: Part, parts: list[Part]) -> list[Scopes]:
    """Return the routes of a connection manager that lead to a server; `parts` are those of the whole configuration."""
    name = manager.get("rds", "route_config_name")
    configs = [part for part in parts if not name or part.get("name") == name]
    return [
        (route, host, config)
        for config in ([manager.at("route_config")] if manager.get("route_config") else configs)
        for host in config.each("virtual_hosts")
        for route in host.each("routes")
        if route.get("route") is not None
    ]
