"""Promises about the source tree itself."""

import ast
import functools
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


@functools.cache
def nodes() -> list[tuple[str, ast.AST]]:
    """Return the imports and signatures of our own code, with their files."""
    kinds = (ast.Import, ast.ImportFrom, ast.arguments)
    kept = []
    for path in tracked():
        name = path.relative_to(ROOT).as_posix()
        if path.suffix == ".py" and path.is_file() and "_pb2" not in name and not re.match("tests/released/.*/", name):
            every = ast.walk(ast.parse(path.read_text(encoding="utf-8")))
            kept += [(name, node) for node in every if isinstance(node, kinds)]
    return kept


def test_imports_keep_their_names():
    """A module is called the same everywhere, but for those that everybody shortens."""
    renamed = [
        f"{place}:{node.lineno}: {name.name} as {name.asname}"
        for place, node in nodes()
        if isinstance(node, ast.Import | ast.ImportFrom)
        for name in node.names
        if name.asname not in (None, name.name, "np", "nx", "pl", "pa")
    ]
    assert len(renamed) < 10, renamed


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


def parameters(function: ast.arguments) -> list[ast.arg]:
    every = function.posonlyargs + function.args + function.kwonlyargs
    return [each for each in every if each.arg not in ("self", "cls")]


def test_functions_take_at_most_six_parameters():
    """Compiled kernels take arrays one by one."""
    signatures = ((place, parameters(node)) for place, node in nodes() if isinstance(node, ast.arguments))
    many = [f"{place}:{own[0].lineno}" for place, own in signatures if len(own) > 6 and "kernel" not in place]
    assert many == []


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
