"""An operator is one module: the rest of the scheduler knows it only through the registry."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

from scheduler.inputs.workloads import identities, operators, well_known
from tools import manifests

SCHEDULER = Path(__file__).parents[2] / "scheduler"
FOLDER = SCHEDULER / "inputs/workloads/operators"
PACKAGE = "scheduler.inputs.workloads.operators"

BUILDS_ON = {
    "jobsets": {"jobs"},
    "koordinator": {"coscheduling"},
    "yunikorn": {"spark", "ray"},
    "mpi_jobs": {"kubeflow", "jobs"},
    "pytorch_jobs": {"kubeflow"},
    "ray_clusters": {"ray"},
    "ray_jobs": {"ray"},
}
"""A JobSet consists of Jobs, Koordinator reads the PodGroups of coscheduling, and YuniKorn's task groups may be created late.

The kinds of Kubeflow, and those of KubeRay, share their labels. An MPIJob's launcher is a Job.
"""

SHARED_KINDS = {
    *(identities.STANDALONE, identities.ANNOTATED, identities.PREBUILT, well_known.KUEUE_POD_GROUP),
    *(well_known.POD_GROUP, well_known.COMPOSITE_POD_GROUP),
}
"""Muster's and Kueue's own kinds of gangs, and the objects of Kubernetes that the pods of any operator may name."""

PROJECTS = re.compile(
    r"jobset|leaderworkerset|volcano|kai\.scheduler|run\.ai|koordinator|yunikorn|armada|kubeflow|ray\.io|spark-"
    r"|skypilot|grove|scheduling\.(x-k8s|sigs\.k8s)\.io"
)

EXEMPT = {
    "inputs/objects/pods.py": "reads pod templates below the operators, and needs the labels that controllers will add",
    "core/model/other_owners.py": "knows the resource names of device plugins",
    "programs/installation/device_protection.py": "is part of the kubectl plugin, which starts without NumPy and the registry",
    "kubectl/assess/dump_fields.py": "lists whose annotations may leave the cluster in a dump; all others are dropped",
    "kubectl/assess/permissions.py": "requires Jobs beside nodes and pods, since every cluster serves them",
    "kubectl/finished_jobs.py": "has a field `jobs` in its JSON, which means jobs of any operator",
    "kubectl/reports.py": "has a field `jobs` in its JSON, which means jobs of any operator",
}


def sources(hint: str) -> Iterator[tuple[Path, ast.Module]]:
    """Yield the modules whose text matches a pattern. Parsing all would take seconds."""
    for path in sorted(SCHEDULER.rglob("*.py")):
        if re.search(hint, text := path.read_text(encoding="utf-8")):
            yield path, ast.parse(text)


def operator_of(path: Path) -> str:
    return path.relative_to(FOLDER).parts[0].removesuffix(".py") if path.is_relative_to(FOLDER) else ""


def imported_operators(tree: ast.Module) -> set[str]:
    paths = [alias.name for node in ast.walk(tree) if isinstance(node, ast.Import) for alias in node.names]
    paths += [
        f"{node.module}.{alias.name}"
        for node in ast.walk(tree)
        if isinstance(node, ast.ImportFrom)
        for alias in node.names
    ]
    return {path.split(".")[4] for path in paths if path.startswith(f"{PACKAGE}.")}


def words(tree: ast.Module) -> Iterator[str]:
    """Yield the strings that are no docstrings and no sentences."""
    docstrings = {id(node.value) for node in ast.walk(tree) if isinstance(node, ast.Expr)}
    for node in ast.walk(tree):
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in docstrings:
            yield from (node.value,) if " " not in node.value else ()


def test_only_the_registry_loads_operators() -> None:
    found = {
        f"{path.relative_to(SCHEDULER)} imports {name}"
        for path, tree in sources(re.escape(PACKAGE))
        for name in imported_operators(tree) - {operator_of(path), *BUILDS_ON.get(operator_of(path), ())}
    }
    assert not found


def test_no_kind_or_key_of_an_operator_is_named_outside_the_operators() -> None:
    known = operators.registry()
    kinds = (
        {*known.gangs, *known.kinds, *known.stores, *known.unwatched_jobs} - SHARED_KINDS - {"podgroups", "revisions"}
    )
    found = {
        (str(path.relative_to(SCHEDULER)), word)
        for path, tree in sources(f"{PROJECTS.pattern}|[\"']({'|'.join(map(re.escape, kinds))})[\"']")
        if not operator_of(path)
        for word in words(tree)
        if word in kinds or PROJECTS.search(word)
    }
    assert not {each for each in found if each[0] not in EXEMPT}
    assert {path for path, _ in found} == EXEMPT.keys()


def test_every_operator_is_registered() -> None:
    registered = {name.partition(":")[0].removeprefix(f"{PACKAGE}.") for name in operators.OPERATORS}
    assert registered == {operator_of(path) for path in FOLDER.rglob("*.py")} - {"__init__"}


def test_the_chart_grants_what_the_operators_watch() -> None:
    assert manifests.OPERATOR_RULES.read_text() == manifests.operator_rules(), "run `make manifests`"
