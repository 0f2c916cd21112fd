"""Promises about the source tree itself."""

import ast
import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
FORBIDDEN = re.compile(
    # where MPS puts its pipes in every container; a node's own root; where GKE keeps the programs of a node
    rb"/(?!tmp/nvidia-mps|root/etc/kueue|home/kubernetes/bin)"
    rb"(root|work|tmp|(home|Users)/[A-Za-z]+)/[A-Za-z0-9._-]+|--(extra-)?index-url|--find-links|pypi\.org|pythonhosted\.org|/simple/"
)


def tracked() -> list[Path]:
    listed = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, capture_output=True, check=True).stdout
    return [ROOT / name.decode() for name in listed.split(b"\0") if name]


def nodes() -> list[tuple[str, ast.AST]]:
    """Return the imports of the tests, benchmarks and tools, with their files."""
    kinds = (ast.Import, ast.ImportFrom)
    kept = []
    for path in tracked():
        name = path.relative_to(ROOT).as_posix()
        if path.suffix == ".py" and path.is_file() and re.match("benchmarks/|tools/|tests/(?!released/.*/)", name):
            source = path.read_text(encoding="utf-8")
            # Parsing every file would take seconds.
            every = ast.walk(ast.parse(source)) if re.search(r"(?<!def )\btest_", source) else ()
            kept += [(name, node) for node in every if isinstance(node, kinds)]
    return kept


def imported_test_code(node: ast.AST) -> list[str]:
    """Return the test modules that a statement imports, and the helpers that it takes from one."""
    if isinstance(node, ast.Import):
        return [name.name for name in node.names if re.match(r"tests\..*\btest_", name.name)]
    if not isinstance(node, ast.ImportFrom) or not (node.level or (node.module or "").startswith("tests")):
        return []
    from_test_module = (node.module or "").rpartition(".")[2].startswith("test_")
    return [name.name for name in node.names if name.name.startswith("test_") != from_test_module]


def test_no_module_imports_a_test_module():
    """Shared code is in tests/support or beside the tests. Only whole tests are imported, to run with other fixtures."""
    assert [f"{place}:{node.lineno}: {name}" for place, node in nodes() for name in imported_test_code(node)] == []


def test_no_tracked_file_names_a_path_of_some_machine_or_a_package_index():
    guilty = [
        f"{path.relative_to(ROOT)}: {match.group().decode()}"
        for path in tracked()
        if path.is_file() and path != Path(__file__) and (match := FORBIDDEN.search(path.read_bytes()))
    ]
    assert not guilty


def test_every_package_file_says_why_it_exists():
    silent = [
        str(path.relative_to(ROOT))
        for path in tracked()
        if path.suffix == ".py" and path.parts[len(ROOT.parts)] in ("scheduler", "simulator") and path.is_file()
        if (text := path.read_text(encoding="utf-8")).strip() and not text.lstrip().startswith('"""')
    ]
    assert not silent
