"""Markdown that reads the same on GitHub and on the site."""

import re
import textwrap
from collections.abc import Iterable, Sequence

WIDTH = 120
_SPAN = re.compile(r"(`+[^`]+`+)")
_FLAG = re.compile(r"(?<![\w-])--[a-z][a-z0-9-]*[a-z0-9]")
_PAGE = re.compile(r"\bdocs/([\w/-]+\.md)(?:#[\w-]+)?")


def anchor(heading: str) -> str:
    """Return the anchor of a heading.

    >>> anchor("`muster.dev/gang-size`"), anchor("kubectl muster top")
    ('musterdevgang-size', 'kubectl-muster-top')
    """
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


def inline(text: str) -> str:
    r"""Return plain text from the code as one line of Markdown, with flags as code and paths of pages as links.

    >>> print(inline("Give --out <dir> or `a*`, not *. See docs/guides/teams.md."))
    Give `--out` &lt;dir> or `a*`, not \*. See [teams.md](../guides/teams.md).
    """
    parts = _SPAN.split(" ".join(text.replace("``", "`").split()))
    return "".join(part if index % 2 else _escaped(part) for index, part in enumerate(parts))


def _escaped(text: str) -> str:
    text = _FLAG.sub(r"`\g<0>`", re.sub(r"[\\*\[\]]", r"\\\g<0>", text).replace("<", "&lt;"))
    text = _PAGE.sub(lambda page: f"[{page[1].rpartition('/')[2]}](../{page[0].removeprefix('docs/')})", text)
    return text.replace("(../reference/", "(")


def paragraph(markdown: str, bullet: str = "") -> str:
    """Wrap one paragraph or list item, without breaking a code span or a link."""
    joined = " ".join(markdown.split())
    whole = re.sub(r"`[^`]+`|\[[^\]]+\]\(", lambda found: found[0].replace(" ", "\0"), joined)
    lines = textwrap.wrap(
        whole,
        WIDTH,
        initial_indent=bullet,
        subsequent_indent=" " * len(bullet),
        break_long_words=False,
        break_on_hyphens=False,
    )
    return "\n".join(lines).replace("\0", " ")


def facts(pairs: Iterable[tuple[str, str]]) -> str:
    """Return a list with an item for each fact that has a value."""
    return "\n".join(paragraph(f"**{name}:** {value}", "- ") for name, value in pairs if value)


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = ["| " + " | ".join(cell.replace("|", r"\|") for cell in row) + " |" for row in (head, *rows)]
    return "\n".join([lines[0], "|---" * len(head) + "|", *lines[1:]])


def code(*values: object) -> str:
    """Return code spans, separated by commas."""
    return ", ".join(f"`{value}`" for value in values)


def block(text: str, language: str = "text") -> str:
    return f"```{language}\n{text}\n```"
