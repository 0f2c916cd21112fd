"""Starting points for a ``ScoringPolicy``. They differ only in weights that need no expected pods."""

from typing import Any, Literal

Preset = Literal["default", "training", "inference", "packing"]

PURPOSES: dict[Preset, str] = {
    "default": "the built-in policy muster, a balance of bandwidth and free capacity",
    "training": "the fastest links and the fewest racks, even if that breaks up free nodes",
    "inference": "the fastest links inside a node for each replica, and if the links are equally fast, nodes in use",
    "packing": "nodes in use first, even on slower links, so that whole nodes stay free",
}

_GANGS = {"pressure": 500, "mixed": 500}
"""The gang weights in which the built-in policy `muster` differs from the rule's defaults."""

_FAST_PODS = {"bandwidth": 4000, "pressure": 5000}
"""Both weights keep their default ratio. Raising only `bandwidth` sends standalone pods to NVL72 trays that gangs need."""

SPECS: dict[Preset, dict[str, dict[str, Any]]] = {
    "default": {"gangs": {"weights": _GANGS}},
    "training": {
        "pods": {"weights": _FAST_PODS},
        "gangs": {"weights": _GANGS | {"bandwidth": 4000, "span": 400, "mixed": 2000}},
    },
    "inference": {
        "pods": {"weights": _FAST_PODS | {"left": 400, "open": 1000}},
        "gangs": {"weights": _GANGS | {"span": 400}},
    },
    "packing": {
        "pods": {"weights": {"left": 400, "open": 1000, "bandwidth": 40}},
        "gangs": {"weights": _GANGS | {"bandwidth": 40, "span": 200, "nodes": 1000, "domains": 0}},
    },
}


def filled(preset: Preset, part: str, written: dict[str, Any]) -> dict[str, Any]:
    """Fill the weights omitted from a policy's `pods` or `gangs` section from a preset, unless it selects another rule."""
    base = SPECS[preset].get(part, {})
    rule = "rule" if part == "pods" else "domains"
    inherited = base.get("weights", {}) if written.get(rule) in (None, "opportunity-cost") else {}
    return written | {"weights": inherited | written.get("weights", {})}
