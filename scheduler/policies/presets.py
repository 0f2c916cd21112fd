"""Starting points for a ``ScoringPolicy``. They differ only in rules and weights that the live scheduler reads."""

from typing import Any, Literal

Preset = Literal["default", "training", "inference", "packing"]

PURPOSES: dict[Preset, str] = {
    "default": "the built-in policy muster, a balance of bandwidth and free capacity",
    "training": "the fastest links and the fewest racks, even if that breaks up free nodes",
    "inference": "standalone pods on the emptiest nodes, so that a failed node takes few replicas with it",
    "packing": "nodes in use first, even on slower links, so that whole nodes stay free",
}

_GANGS = {"pressure": 500, "mixed": 500}
"""Where the policy muster differs from the defaults of its rules."""

SPECS: dict[Preset, dict[str, dict[str, Any]]] = {
    "default": {"gangs": {"weights": _GANGS}},
    "training": {
        "pods": {"weights": {"bandwidth": 4000}},
        "gangs": {"weights": _GANGS | {"bandwidth": 4000, "span": 400, "mixed": 2000}},
    },
    "inference": {"pods": {"rule": "least-allocated"}, "gangs": {"weights": _GANGS}},
    "packing": {
        "pods": {"weights": {"left": 400, "open": 1000, "bandwidth": 40}},
        "gangs": {"weights": _GANGS | {"bandwidth": 40, "span": 200, "nodes": 1000, "domains": 0}},
    },
}


def filled(preset: Preset, part: str, written: dict[str, Any]) -> dict[str, Any]:
    """Return `pods` or `gangs` of a preset with what was written; another rule does not inherit the preset's weights."""
    base = SPECS[preset].get(part, {})
    rule = "rule" if part == "pods" else "domains"
    own_rule = base.get(rule, "opportunity-cost")
    inherited = base.get("weights", {}) if written.get(rule, own_rule) == own_rule else {}
    return base | written | {"weights": inherited | written.get("weights", {})}
