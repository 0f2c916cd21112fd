"""Sentences are made last: no code searches or edits one, and every cause has its wording."""

import ast
import functools
import importlib
import inspect
import re
import string
from collections.abc import Iterator
from pathlib import Path

import pytest

from scheduler.controller.messages import wording
from scheduler.core.model import reasons

ROOT = Path(__file__).resolve().parents[2]

FIELDS = {"detail", "waiting_for", "problem", "said", "passing", "growth", "avoided", "because"}
"""Attributes that hold Muster's own sentences."""

VARIABLES = {"detail", "problem", "why", "advice", "message", "sentence"}
IN_REPORTS = {"text", "words", "reason"}
"""These hold sentences in the packages that report, and the user's input elsewhere."""

REPORTING = (
    "scheduler/controller/messages/",
    "scheduler/controller/writer/",
    "scheduler/programs/service/loop/",
    "scheduler/controller/lifecycle/phases/",
)
METHODS = {
    "startswith",
    "endswith",
    "replace",
    "partition",
    "rpartition",
    "split",
    "removeprefix",
    "removesuffix",
    "find",
}
REGEX = {"search", "match", "fullmatch", "sub", "findall"}

ALLOWED = {
    ("scheduler/endpoints/explain/manifest.py", "parse"): "shortens a message of the YAML parser",
    (
        "scheduler/controller/writer/gang_reports.py",
        "_is_news",
    ): "compares a whole message with the last one, but for numbers",
}


@functools.cache
def functions() -> list[tuple[str, ast.stmt]]:
    """Return the functions, methods and module-level statements of the product, with their files."""
    found = []
    for path in (path for package in ("scheduler", "simulator") for path in (ROOT / package).rglob("*.py")):
        top = ast.parse(path.read_text(encoding="utf-8")).body
        lines = [each for line in top for each in (line.body if isinstance(line, ast.ClassDef) else [line])]
        found += [(path.relative_to(ROOT).as_posix(), line) for line in lines]
    return found


def is_sentence(node: ast.AST, file: str) -> bool:
    match node:
        case ast.Attribute(value=ast.Attribute(attr="status"), attr="message"):
            return True
        case ast.Attribute(attr=name):
            return name in FIELDS
        case ast.Name(id=name):
            return name in VARIABLES or (name in IN_REPORTS and file.startswith(REPORTING))
        case ast.Call(func=ast.Name(id="str"), args=[ast.Name(id=name)]):
            return name in {"error", "problem", "missing", "refusal", "rejection"}
        case ast.Call(func=ast.Attribute(value=ast.Name(id=module), attr=name)):
            return (
                module == "wording"
                or module.endswith(("_messages", "_advice"))
                or (name == "text" and file.startswith(REPORTING))
            )
        case ast.BinOp(left=left, right=right) | ast.BoolOp(values=[left, right]):
            return is_sentence(left, file) or is_sentence(right, file)
    return False


def readings(code: ast.AST, file: str) -> Iterator[ast.expr]:
    """Yield the expressions that look into a sentence, or compare one with fixed words."""
    for node in ast.walk(code):
        match node:
            case ast.Compare(ops=[ast.In() | ast.NotIn()], comparators=[within]) if is_sentence(within, file):
                yield node
            case ast.Compare(left=left, comparators=[ast.Constant(value=str(words))]) if " " in words:
                yield from [node] if is_sentence(left, file) else ()
            case ast.Call(func=ast.Attribute(value=owner, attr=name)) if name in METHODS and is_sentence(owner, file):
                yield node
            case ast.Call(func=ast.Attribute(attr=name), args=args) if name in REGEX:
                yield from [node] if any(is_sentence(each, file) for each in args) else ()


@pytest.mark.parametrize(
    "code",
    [
        '"its podAffinity" in refusal.detail + rules',
        "str(error) in workload.problem",
        "each.passing.startswith(DRAWN)",
        're.fullmatch("PodGroup", gang.workload.waiting_for)',
        'gang_messages.where(gang).replace("a", "b")',
        'gang.status.message == "the gang runs"',
    ],
)
def test_reading_a_sentence_is_recognized(code: str) -> None:
    assert list(readings(ast.parse(code), "scheduler/x.py"))


def test_no_code_reads_a_sentence() -> None:
    found = {
        (file, getattr(code, "name", "")): f"{file}:{node.lineno}: {ast.unparse(node)}"
        for file, code in functions()
        for node in readings(code, file)
    }
    guilty = [line for place, line in found.items() if place not in ALLOWED]
    assert not guilty, "\n".join(["branch on a Cause, a Source or an error's type:", *guilty])
    assert ALLOWED.keys() <= found.keys()


WITHOUT_PROSE = ("scheduler/controller/lifecycle/", "scheduler/programs/service/loop/")

NAMING_TASKS = {"later", "until_written", "insist"}
"""The first argument of these names a task, for the log."""

PROSE = {
    ("controller/lifecycle/actions.py", ""): "the values of enums describe them to developers",
    ("controller/lifecycle/tracked_gangs.py", "check"): "invariants, for developers",
    ("controller/lifecycle/holds/unplaced_members.py", ""): "kube-scheduler's words",
    ("controller/lifecycle/phases/bindings.py", ""): "kube-scheduler's words",
    ("controller/lifecycle/views/binding/storage_inputs.py", ""): "kube-scheduler's words",
    (
        "controller/lifecycle/views/binding/scheduler_signs.py",
        "",
    ): "by these, any leader tells its own conditions from kube-scheduler's",
    (
        "controller/lifecycle/holds/self_affinity.py",
        "",
    ): "the phrase of a constraint on nodes, as a node rule gives one",
    ("controller/lifecycle/holds/self_affinity.py", "confine_to_peer_volumes"): "the same",
    ("controller/lifecycle/views/gang_views.py", "_ignored"): "an error about the user's input",
    ("controller/lifecycle/views/gang_views.py", "submitted"): "an error about the user's input",
    (
        "controller/lifecycle/views/planning/plan_builder.py",
        "_format_score_terms",
    ): "the empty value of a field of the GangPlacement",
    ("programs/service/loop/control_loop.py", "check"): "invariants, for developers",
}
"""Where these packages may have words all the same, by file and function."""


def prose(node: ast.AST) -> Iterator[ast.Constant]:
    """Yield the strings with a word beside a space, except in docstrings, exceptions, log lines and names of tasks."""
    children = list(ast.iter_child_nodes(node))
    match node:
        case ast.Expr(value=ast.Constant()) | ast.Raise() | ast.keyword(arg="name"):
            return
        case ast.Call(func=ast.Attribute(value=ast.Name(id="log"))):
            return
        case ast.Call(func=ast.Attribute(attr=name), args=[task, *_]) if name in NAMING_TASKS:
            children.remove(task)
        case ast.Constant(value=str(words)) if re.search("[a-z] | [a-z]", words):
            yield node
    for child in children:
        yield from prose(child)


@pytest.mark.parametrize(
    ("code", "is_prose"),
    [
        ('holds.wait(workload, f"its {role}")', True),
        ('tasks.later(f"show {key}", write(pod, "no room"))', True),
        ('tasks.later(f"show {key}", write(pod, Cause("NoRoom")))', False),
    ],
)
def test_prose_is_recognized(code: str, is_prose: bool) -> None:
    assert bool(list(prose(ast.parse(code)))) is is_prose


def test_the_life_cycle_and_the_loop_compose_no_sentences() -> None:
    found = {
        (file.removeprefix("scheduler/"), getattr(code, "name", "")): f"{file}:{node.lineno}: {node.value!r}"
        for file, code in functions()
        if file.startswith(WITHOUT_PROSE)
        for node in prose(code)
    }
    guilty = [line for place, line in found.items() if place not in PROSE]
    assert not guilty, "\n".join(["give a Cause or a Report, and word it in scheduler/controller/messages:", *guilty])
    assert PROSE.keys() <= found.keys()


@functools.cache
def calls() -> list[ast.Call]:
    return [node for _, code in functions() for node in ast.walk(code) if isinstance(node, ast.Call)]


def causes() -> Iterator[tuple[str, set[str] | None]]:
    """Yield the reason and the names of the facts wherever a cause is made; None where they are computed."""
    for node in calls():
        match node:
            case ast.Call(func=maker, args=[ast.Constant(value=str(reason)), *_], keywords=facts):
                if ast.unparse(maker).removeprefix("causes.") in ("Cause", "Cause.from_facts"):
                    names = {fact.arg for fact in facts} - {"source"}
                    yield reason, None if None in names else names


def test_every_cause_has_a_wording_that_takes_its_facts_and_no_wording_is_unused() -> None:
    importlib.import_module("scheduler.programs.service.app")  # what the scheduler imports must define every wording
    made = list(causes())
    assert {reason for reason, _ in made} == wording.TEMPLATES.keys()
    for reason, facts in made:
        _, template = wording.TEMPLATES[reason]
        if isinstance(template, str):
            taken = {name for _, name, _, _ in string.Formatter().parse(template) if name}
        else:
            taken = set(inspect.signature(template).parameters)
        assert facts in (taken, None), reason


def test_every_cause_that_is_looked_up_exists() -> None:
    lookup = reasons.Rejection.message_argument_of_cause.__name__
    named = (call for call in calls() if isinstance(call.func, ast.Attribute) and call.func.attr == lookup)
    asked = [call.args for call in named if ast.unparse(call.func).endswith(f"refusal.{lookup}")]
    made = {(reason, name) for reason, facts in causes() for name in facts or ()}
    assert asked and {tuple(map(ast.literal_eval, args)) for args in asked} <= made
