"""Muster uses the words of Kubernetes, Kueue and Slurm in what users read: messages, help texts and the manual."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = ("scheduler", "simulator", "dra_driver", "muster_gateway")

PHRASES = {
    r"lone pods?": "standalone pod",
    r"wish(es)?": "preference, or soft constraint",
    r"anew": "recreated, or again",
    r"(more|less|most|least) important": "higher-priority, or lower-priority",
    r"(make|makes|made|making) room": "preempt",
    r"(has|have|had) to leave": "is preempted",
    r"stand-ins?": "mock",
    r"closed nodes?|takes? nothing new": "unschedulable",
    r"(kept|drained) for (it|gangs?)|kept nodes?": "reserved",
    r"still ends|(has|have) still to": "is terminating, or has not yet",
    r"released pods?|pods? (was|were) released": "ungated",
    r"of its like": "matching pods",
    r"nothing tells": "unknown",
    r"overtaken no more|due gangs?|gangs? (is|are) due": "past its starvation deadline",
}
"""What to write instead of each phrase. Words with an ordinary meaning too, such as room and successor, can't be checked."""

DIALECT = re.compile(rf"\b({'|'.join(PHRASES)})\b")


def findings(text: str) -> Iterator[str]:
    """Yield each private phrase of a text with what to write instead; code spans and link targets are names."""
    words = " ".join(re.sub(r"``[^`\n]+``|`[^`\n]+`|\]\([^)]*\)", "", text).lower().split())
    for match in DIALECT.finditer(words):
        better = next(better for phrase, better in PHRASES.items() if re.fullmatch(phrase, match[0]))
        yield f'"{match[0]}": write {better}'


def strings(node: ast.AST) -> Iterator[tuple[int, str]]:
    """Yield the strings of several words, with their lines. Docstrings that users read are checked in the manual."""
    match node:
        case ast.Expr(value=ast.Constant()):
            return
        case ast.Constant(value=str(words)) if " " in words:
            yield node.lineno, words
        case _:
            for child in ast.iter_child_nodes(node):
                yield from strings(child)


def in_source(source: str) -> list[str]:
    unwrapped = " ".join(re.sub(r'"\s+f?"', "", source).split())
    if not DIALECT.search(unwrapped.lower()):
        return []  # parsing every module would take seconds
    texts = sorted(strings(ast.parse(source)))
    return [f"{line}: {finding}" for line, words in texts for finding in findings(words)]


@pytest.mark.parametrize(
    ("source", "count"),
    [
        ('why = f"pod {name} has to be made anew"', 1),
        ('why = ("a more "\n f"important gang {name}")', 1),
        ('"""Place a lone pod."""  # makes room', 0),
        ('row["wish"] = "see `lone pod`"', 0),
    ],
)
def test_the_dialect_is_recognized(source: str, count: int) -> None:
    assert len(in_source(source)) == count


@pytest.mark.parametrize("package", PACKAGES)
def test_messages_use_the_words_of_the_field(package: str) -> None:
    paths = sorted((ROOT / package).rglob("*.py"))
    assert len(paths) > 1
    assert [f"{path.relative_to(ROOT)}:{each}" for path in paths for each in in_source(path.read_text("utf-8"))] == []


def test_the_chart_notes_use_the_words_of_the_field() -> None:
    assert list(findings((ROOT / "deploy/chart/templates/NOTES.txt").read_text("utf-8"))) == []


def test_the_manual_uses_the_words_of_the_field() -> None:
    """Decision records are left as they were written."""
    pages = sorted(path for path in (*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")) if path.parent.name != "adr")
    assert len(pages) > 1
    assert [f"{path.relative_to(ROOT)}: {each}" for path in pages for each in findings(path.read_text("utf-8"))] == []
