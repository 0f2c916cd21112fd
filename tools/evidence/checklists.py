"""Which tests answer which requirement, and what their results say of it.

The checklist itself belongs to CNCF and changes with each version of Kubernetes: it is given, and only its empty fields are
filled in.
"""

import ast
import copy
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

from tests.testbed import versions


@dataclass(frozen=True)
class Requirement:
    """A requirement that Muster answers for a platform: its tests, and what they show."""

    tests: tuple[str, ...]
    shows: str


ROOT = Path(__file__).parents[2]

ANSWERED: Mapping[str, Requirement] = {
    "dra_support": Requirement(
        (
            "tests/driver/on_nodes/test_live.py::test_a_container_sees_its_two_gpus_and_they_are_given_back",
            "tests/driver/conformance/test_conformance.py::test_muster_s_own_driver_keeps_all_rules",
        ),
        "Pods get their GPUs by ResourceClaims, from a driver that keeps the kubelet's contract.",
    ),
    "driver_runtime_management": Requirement(
        (
            "tests/driver/containers/test_requirements.py::test_what_is_missing_is_named_with_its_remedy",
            "tests/driver/commands/diagnosis/test_runtimes.py::test_cdi",
            "tests/driver/containers/test_requirements.py::test_a_driver_that_does_not_answer_has_its_files_looked_at",
        ),
        "`muster-dra-driver doctor` finds a GPU driver or a container runtime that is not as it must be, with the remedy.",
    ),
    "gang_scheduling": Requirement(
        (
            "tests/live/workloads/test_workloads.py::test_a_jobset_lands_in_one_rack",
            "tests/live/decisions/test_waiting.py::test_two_gangs_that_fit_alone_run_one_after_the_other",
            "tests/live/workloads/test_kueue.py::test_a_jobset_that_kueue_admits_lands_in_one_rack",
        ),
        "A JobSet starts whole; two that fit alone run one after the other, and never half of each.",
    ),
    "secure_accelerator_access": Requirement(
        (
            "tests/driver/on_nodes/test_live.py::test_a_container_sees_its_two_gpus_and_they_are_given_back",
            "tests/driver/on_nodes/test_live.py::test_pods_of_two_users_compute_side_by_side_on_one_gpu",
            "tests/driver/conformance/test_conformance.py::test_muster_s_own_driver_keeps_all_rules",
        ),
        "A container sees the devices of its claim and no others; no device has two claims.",
    ),
    "accelerator_metrics": Requirement(
        (
            "tests/driver/metrics/test_metrics.py::test_values_have_the_units_of_dcgm_and_of_opentelemetry",
            "tests/driver/metrics/test_live.py::test_series_have_the_names_of_pod_claim_and_tenant_while_the_pod_lives",
        ),
        "Use, memory, temperature, power and NVLink of each GPU, by the names of dcgm-exporter and of OpenTelemetry.",
    ),
    "gpu_sharing": Requirement(
        (
            "tests/driver/on_nodes/test_live.py::test_a_mig_device_is_made_on_demand_and_removed",
            "tests/driver/on_nodes/test_live.py::test_pods_of_two_users_compute_side_by_side_on_one_gpu",
        ),
        "MIG partitions are made on demand; several pods share a GPU by time slices or MPS.",
    ),
    "pod_autoscaling": Requirement(
        ("tests/live/decisions/test_scaled_replicas.py::test_replicas_are_asked_for_as_far_as_they_can_start_whole",),
        "KEDA and a HorizontalPodAutoscaler scale a Deployment of GPU pods by the requests that wait, from and to zero.",
    ),
    "robust_controller": Requirement(
        (
            "tests/testbed/test_controllers.py::test_a_jobset_of_gated_pods_runs_to_completed",
            "tests/testbed/test_controllers.py::test_the_validating_webhook_of_jobset_is_asked",
        ),
        "JobSet runs beside Muster: its webhook is asked, and its objects are reconciled.",
    ),
}

NOT_OURS = "Muster does not answer this; the evidence is the platform's."
STAND_INS = "GPUs and their driver library were stand-ins."


def kubernetes(checklist: Mapping[str, Any]) -> str:
    """Return on which Kubernetes the tests run: the checklist's where the testbed has it, else the newest."""
    wanted = str(checklist.get("metadata", {}).get("kubernetesVersion", "")).removeprefix("v")
    try:
        return versions.kubernetes(wanted).version
    except LookupError:
        return versions.NEWEST


def filled(checklist: Mapping[str, Any], junit: bytes) -> dict[str, Any]:
    """Return a checklist with status, evidence and notes of each requirement that the tests answer."""
    results, product = outcomes(junit), copy.deepcopy(dict(checklist))
    stand_ins = f"{STAND_INS} Kubernetes was {kubernetes(checklist)}."
    for section in product["spec"].values():
        for entry in section:
            requirement = ANSWERED.get(entry["id"])
            if requirement is None:
                entry["notes"] = NOT_OURS
                continue
            known = [results.get(test, "not run") for test in requirement.tests]
            passed = [test for test, outcome in zip(requirement.tests, known, strict=True) if outcome == "passed"]
            entry["status"] = _status(known)
            entry["evidence"] = [page(entry["id"])] if passed else []
            missing = [test for test in requirement.tests if test not in passed]
            entry["notes"] = " ".join(
                [requirement.shows, stand_ins, *(f"{results.get(test, 'not run')}: {test}." for test in missing)]
            )
    return product


def page(name: str) -> str:
    """Return the file of a requirement's evidence; the product file, which lies beside it, names it so."""
    return f"{name}.md"


def pages(checklist: Mapping[str, Any], junit: bytes) -> Iterator[tuple[str, str]]:
    """Yield for each requirement that the tests answer its file and text: what each test did, and how it ended."""
    cases = list(ElementTree.fromstring(junit).iter("testcase"))
    for entry in (entry for section in checklist["spec"].values() for entry in section if entry["id"] in ANSWERED):
        requirement = ANSWERED[entry["id"]]
        parts = [
            f"# {entry['id']}",
            f"> {entry['description']}",
            f"{requirement.shows} {STAND_INS}",
            f"Kubernetes was {kubernetes(checklist)}.",
        ]
        for test in requirement.tests:
            path, _, name = test.partition("::")
            runs = [
                f"- {_ended(case)} in {float(case.get('time', 0)):.1f} s: `{case.get('name')}`"
                for case in cases
                if _test(case) == test
            ]
            parts += [
                f"## {name}",
                "\n".join(runs) or "not run",
                f"`{path}`:",
                f"```python\n{_source(path, name)}\n```",
            ]
        yield page(entry["id"]), "\n\n".join(parts) + "\n"


def _source(path: str, name: str) -> str:
    """Return the text of a test."""
    text = (ROOT / path).read_text()
    [function] = [node for node in ast.parse(text).body if getattr(node, "name", "") == name]
    return ast.get_source_segment(text, function) or ""


def _status(known: list[str]) -> str:
    """Return the status of a requirement; "" where no test says anything about it."""
    if "failed" in known:
        return "Not Implemented"
    if "passed" not in known:
        return ""
    return "Implemented" if set(known) == {"passed"} else "Partially Implemented"


def outcomes(junit: bytes) -> dict[str, str]:
    """Return of each test whether it passed, failed, was skipped or not run; one that ran several times passed if all did."""
    worst = ("passed", "skipped", "not run", "failed")
    results: dict[str, str] = {}
    for case in ElementTree.fromstring(junit).iter("testcase"):
        name = _test(case)
        results[name] = max(results.get(name, "passed"), _ended(case), key=worst.index)
    return results


def _test(case: ElementTree.Element) -> str:
    """Return which test a case is a run of."""
    path = case.attrib["classname"].replace(".", "/") + ".py"
    return f"{path}::{case.attrib['name'].partition('[')[0].partition('@')[0]}"


def _ended(case: ElementTree.Element) -> str:
    """Return how a run ended. One whose cluster could not start did not run: that says nothing about the requirement."""
    kinds = {"not run" if _is_of_setup(child) else child.tag for child in case}
    if kinds & {"failure", "error"}:
        return "failed"
    return next((kind for kind in ("not run", "skipped") if kind in kinds), "passed")


def _is_of_setup(child: ElementTree.Element) -> bool:
    return child.tag == "error" and child.get("message", "").startswith("failed on setup")
