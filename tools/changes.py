"""Finds the files that a change touches, and the scenarios that concern them."""

import subprocess
from collections.abc import Sequence

SCENARIOS = "tests/scenarios"
SCENARIOS_OF = {
    "controller/documents/": "documents",
    "controller/kueue/": "agreement",
    "controller/lifecycle/detectors/": "node_failures preemption",
    "controller/lifecycle/holds/": "starting operators preemption",
    "controller/lifecycle/node_shortages": "scaling",
    "controller/lifecycle/phases/replica_": "services",
    "controller/lifecycle/scale_ups": "scaling",
    "controller/lifecycle/service": "services",
    "controller/lifecycle/views/binding/": "node_failures starting",
    "controller/lifecycle/views/capacity/": "scaling waiting",
    "controller/lifecycle/views/eviction/": "preemption differential",
    "controller/lifecycle/views/planning/": "starting device_plugin",
    "controller/lifecycle/": "lost_pods starting node_failures preemption episodes",
    "controller/messages/": "waiting",
    "controller/writer/": "starting preemption episodes",
    "core/forecast/": "waiting",
    "core/gang/capacity/": "node_failures device_plugin",
    "core/gang/constraints/": "starting services",
    "core/gang/diagnosis/": "waiting",
    "core/gang/handlers/replica_": "services",
    "core/gang/handlers/": "lost_pods preemption starting",
    "core/gang/preemption/": "preemption",
    "core/gang/reservations/": "waiting documents",
    "core/gang/tenants/": "documents preemption",
    "core/gang/": "preemption waiting episodes",
    "core/model/": "starting device_plugin",
    "core/placement/evictions/": "preemption",
    "core/placement/": "starting",
    "core/snapshot/": "device_plugin",
    "endpoints/console/": "waiting",
    "endpoints/explain/": "waiting",
    "endpoints/": "starting agreement",
    "inputs/claims/": "starting node_failures",
    "inputs/cluster/health/": "device_plugin node_failures",
    "inputs/cluster/indexes/service_": "services",
    "inputs/cluster/machines/": "device_sources device_plugin starting",
    "inputs/cluster/": "device_plugin starting episodes",
    "inputs/node_rules/": "starting waiting",
    "inputs/objects/": "starting operators",
    "inputs/policies/": "documents",
    "inputs/workloads/services": "services",
    "inputs/workloads/": "operators lost_pods",
    "kubectl/assess/": "agreement",
    "programs/service/": "episodes starting waiting defects",
}
"""The scenarios for the paths below scheduler/, the closest first. The first prefix that matches counts."""
MAIN_PATH = (f"{SCENARIOS}/starting", f"{SCENARIOS}/operators")
ON_MAIN_PATH = ("scheduler/core/", "scheduler/controller/lifecycle/", "scheduler/controller/writer/", "tests/support/")
"""Every start of a gang, or every test of one, goes through these folders."""
UNKNOWN_CHANGE = "scheduler/core/gang/decision_machine.py"
"""Stands for a change that Git cannot show, such as that of a fresh clone."""
RANDOM_SCENARIOS = f"{SCENARIOS}/differential"
"""CI runs only the seeds that are marked as proofs, because all of them take too long."""


def changed(base: str) -> list[str]:
    """Return the files that differ from the common ancestor with `base`, committed or not."""
    commands = (("diff", "--name-only", "--merge-base", base), ("ls-files", "--others", "--exclude-standard"))
    return [name for words in commands for name in subprocess.check_output(["git", *words], text=True).splitlines()]


def scenarios_for(name: str) -> list[str]:
    """Return the folders of the scenarios that concern a changed file."""
    matches = (folders for prefix, folders in SCENARIOS_OF.items() if name.startswith(f"scheduler/{prefix}"))
    return [] if name.endswith(".md") else [f"{SCENARIOS}/{folder}" for folder in next(matches, "").split()]


def scenarios_in_ci(names: Sequence[str]) -> list[str]:
    """Return the folders and files of scenarios whose slow tests CI runs for some changed files."""
    paths = {name for name in names if name.startswith(f"{SCENARIOS}/") and "/test_" in name}
    for name in names or [UNKNOWN_CHANGE]:
        paths.update(scenarios_for(name))
        if name.startswith(ON_MAIN_PATH):
            paths.update(MAIN_PATH)
        elif name.startswith(f"{SCENARIOS}/") and name not in paths and name.count("/") > 2:
            paths.add("/".join(name.split("/")[:3]))  # A helper of that folder's tests.
    return sorted(path for path in paths if not path.startswith(RANDOM_SCENARIOS))
