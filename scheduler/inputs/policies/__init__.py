"""Loads scoring policies, either the built-in YAML files in this package or a user's file.

`load` accepts both, so command lines and configuration files refer to policies in the same way.
"""

from importlib import resources
from pathlib import Path

from scheduler.common import bad_input, document
from scheduler.core.placement import scoring_policies
from scheduler.inputs.policies import scoring_documents

DEFAULT = "muster"
PRESET = "preset:"


class PolicyError(bad_input.BadInput):
    """A policy is missing or invalid. The message gives the file, line, field and remedy."""


def names() -> list[str]:
    """Return the names of the built-in policies, the default first."""
    names = sorted(
        entry.name.removesuffix(".yaml") for entry in resources.files(__name__).iterdir() if _is_policy(entry.name)
    )
    return [DEFAULT, *(name for name in names if name != DEFAULT)]


def load(name: str) -> scoring_policies.ScoringPolicy:
    """Return a built-in policy by name, or one from a file.

    Parameters
    ----------
    name : str
        A built-in name, ``preset:`` with the name of a preset, or a path; see `is_path`.

    Raises
    ------
    PolicyError
        No such policy, or a malformed document.
    """
    if is_path(name):
        sources = document.read_objects(Path(name), PolicyError)
        if len(sources) != 1:
            raise PolicyError(f"has {len(sources)} objects", file=name, remedy="give a file with one ScoringPolicy")
        return scoring_documents.checked(sources[0]).policy
    if name.startswith(PRESET):
        return scoring_documents.of_preset(name.removeprefix(PRESET), PolicyError)
    if name not in names():
        raise PolicyError(
            "there is no built-in policy with this name",
            value=name,
            remedy=f"the built-in policies are {', '.join(names())}",
        )
    return document.parse(f"{name}.yaml", text(name), PolicyError).check(scoring_policies.ScoringPolicy)


def is_path(name: str) -> bool:
    """Return whether a policy name is a file path: it contains a slash, or ends in ``.yaml`` or ``.yml``."""
    return "/" in name or name.endswith((".yaml", ".yml"))


def text(name: str) -> str:
    """Return the YAML text of a built-in policy."""
    return resources.files(__name__).joinpath(f"{name}.yaml").read_text(encoding="utf-8")


def _is_policy(name: str) -> bool:
    return name.endswith(".yaml")
