"""Code outside ``scheduler/inputs/cluster/`` changes the cache and its parts only by calling their methods."""

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

SCHEDULER = Path(__file__).parents[2] / "scheduler"
MUTATORS = {
    *("add", "append", "clear", "difference_update", "discard", "extend", "insert", "intersection_update"),
    *("pop", "popitem", "remove", "setdefault", "sort", "subtract", "update"),
}


def is_field(node: ast.AST, aliases: set[str]) -> bool:
    """Return whether an expression is a field of a variable called `cache`, or lies within one."""
    match node:
        case ast.Attribute(attr="wake", ctx=ast.Load()):  # an Event, whose `clear` empties no container
            return False
        case ast.Attribute(ast.Name("cache") | ast.Attribute(attr="cache" | "_cache")):
            return True
        case ast.Attribute(inner) | ast.Subscript(inner) | ast.Call(ast.Attribute(inner, "get")):
            return is_field(inner, aliases)
    return isinstance(node, ast.Name) and node.id in aliases


def aliases_in(function: ast.AST) -> set[str]:
    pairs: list[tuple[ast.expr, ast.expr]] = []
    for node in ast.walk(function):
        match node:
            case ast.Assign([ast.Tuple(targets)], ast.Tuple(values)):
                pairs += zip(targets, values, strict=False)
            case ast.Assign([target], value):
                pairs.append((target, value))
    return {target.id for target, value in pairs if isinstance(target, ast.Name) and is_field(value, set())}


def writes(source: str) -> Iterator[int]:
    """Yield the lines that assign, delete or mutate a field of the cache."""
    functions = (
        each for each in ast.walk(ast.parse(source)) if isinstance(each, ast.FunctionDef | ast.AsyncFunctionDef)
    )
    for function in functions:
        aliases = aliases_in(function)
        for node in ast.walk(function):
            match node:
                case ast.Attribute(ctx=use) | ast.Subscript(ctx=use) if not isinstance(use, ast.Load) and is_field(
                    node, aliases
                ):
                    yield node.lineno
                case ast.Attribute(owner, method) if method in MUTATORS and is_field(owner, aliases):
                    yield node.lineno
                case ast.AugAssign(ast.Name(name)) if name in aliases:
                    yield node.lineno


def test_only_the_cluster_folder_writes_fields_of_the_cache() -> None:
    paths = (path.relative_to(SCHEDULER) for path in SCHEDULER.rglob("*.py"))
    others = (path for path in paths if not path.as_posix().startswith("inputs/cluster/"))
    sources = {path: (SCHEDULER / path).read_text() for path in others}
    assert [f"{path}:{line}" for path, text in sources.items() if "cache." in text for line in writes(text)] == []


@pytest.mark.parametrize(
    "statement",
    [
        "self.cache.plans.planned = {}",
        "cache.pending.fleet_changed |= True",
        "del cache.by_uid[uid]",
        "cache.mounting.get(key).add(pod)",
        "queued, other = ctx.cache.pending.gangs, 1; queued.pop(key)",
    ],
)
def test_a_write_is_found(statement: str) -> None:
    assert list(writes(f"def step(): {statement}")) == [1]
