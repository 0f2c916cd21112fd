"""The filled-in checklist says what the results say."""

import ast
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.testbed import versions
from tools.evidence import __main__ as evidence
from tools.evidence import checklists

ROOT = Path(__file__).parents[3]


def entry(name: str) -> dict[str, object]:
    return {"id": name, "description": "theirs", "level": "MUST", "status": "", "evidence": [], "notes": ""}


def case(test: str, inside: str = "", ending: str = "") -> str:
    path, _, name = test.partition("::")
    place = path.removesuffix(".py").replace("/", ".")
    return f'<testcase classname="{place}" name="{name}{ending}">{inside}</testcase>'


def test_each_status_follows_from_the_results() -> None:
    names = ("gang_scheduling", "accelerator_metrics", "gpu_sharing", "cluster_autoscaling")
    gangs, metrics, sharing = (checklists.ANSWERED[name].tests for name in names[:3])
    cases = [case(test, ending="[1.37.2]@site") for test in gangs]
    cases += [case(metrics[0]), case(metrics[1], "<skipped/>"), case(sharing[0], "<failure/>"), case(sharing[1])]
    report = f"<testsuites><testsuite>{''.join(cases)}</testsuite></testsuites>".encode()
    template = {"metadata": {"kubernetesVersion": "v1.37"}, "spec": {"all": [entry(name) for name in names]}}
    rows, pages = checklists.filled(template, report)["spec"]["all"], dict(checklists.pages(template, report))
    assert [row["status"] for row in rows] == ["Implemented", "Partially Implemented", "Not Implemented", ""]
    assert f"skipped: {metrics[1]}" in rows[1]["notes"]
    assert [row["evidence"] for row in rows] == [[f"{name}.md"] for name in names[:3]] + [[]]
    assert {file for row in rows for file in row["evidence"]} <= pages.keys(), "CNCF's validator looks for the files"
    for test in gangs:
        assert f"def {test.partition('::')[2]}(" in pages["gang_scheduling.md"]
    assert pages["gang_scheduling.md"].count("- passed in") == len(gangs)
    assert rows[3]["notes"] == checklists.NOT_OURS
    assert all(row["description"] == "theirs" for row in rows) and template["spec"]["all"][0]["status"] == ""


def test_a_requirement_stays_open_whose_tests_could_not_begin() -> None:
    error = '<error message="failed on setup with &quot;TimeoutError&quot;"/>'
    first, *others = checklists.ANSWERED["gang_scheduling"].tests
    template = {"spec": {"all": [entry("gang_scheduling")]}}
    for outcome, status in ((error, ""), ("", "Partially Implemented"), ("<failure/>", "Not Implemented")):
        cases = "".join([case(first, outcome), *(case(test, error) for test in others)])
        [row] = checklists.filled(template, f"<testsuite>{cases}</testsuite>".encode())["spec"]["all"]
        assert row["status"] == status and f"not run: {others[0]}" in row["notes"]


@pytest.mark.parametrize(("asked", "taken"), [("v1.34", versions.FLOOR), ("v1.33", versions.NEWEST)])
def test_the_tests_run_on_the_kubernetes_of_the_checklist_or_the_evidence_names_another(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, asked: str, taken: str
) -> None:
    monkeypatch.chdir(tmp_path)
    template = {"metadata": {"kubernetesVersion": asked}, "spec": {"all": [entry("pod_autoscaling")]}}
    (tmp_path / "list.yaml").write_text(yaml.safe_dump(template))

    def run(argv: list[str], env: dict[str, str], **_: object) -> subprocess.CompletedProcess[bytes]:
        cases = "".join(map(case, checklists.ANSWERED["pod_autoscaling"].tests))
        (tmp_path / "build/ai-conformance/junit.xml").write_text(f"<testsuite>{cases}</testsuite>")
        return subprocess.CompletedProcess(argv, env["MUSTER_KUBERNETES"] != taken)

    monkeypatch.setattr(subprocess, "run", run)
    assert evidence.main("list.yaml") == 0
    [row] = yaml.safe_load((tmp_path / "build/ai-conformance/PRODUCT.yaml").read_text())["spec"]["all"]
    assert row["status"] == "Implemented" and f"Kubernetes was {taken}." in row["notes"]


def test_every_test_that_is_named_exists() -> None:
    for requirement in checklists.ANSWERED.values():
        for test in requirement.tests:
            path, _, name = test.partition("::")
            tree = ast.parse((ROOT / path).read_text())
            functions = {node.name for node in tree.body if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)}
            assert name in functions, test
