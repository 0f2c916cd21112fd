"""Every key under ``muster.dev/``, from the constants whose docstring has the field ``Kind``."""

import re
from collections.abc import Iterator, Mapping

from tools.manual import markdown, sources

SOURCE = "the docstrings in scheduler/core/model/names.py and of the other constants"
PLACES = (
    *(f"{program}/**/*.py" for program in ("scheduler", "dra_driver", "muster_gateway", "simulator")),
    "deploy/chart/templates/**/*.*",
)
KEY = re.compile(r"""(?:(?<![\w./-])muster\.dev/|names\.PREFIX(?:\}| \+ "))(?!v1alpha1)([A-Za-z][\w-]*+)(?!/)""")
INTERNAL = {"avoided", "conformance", "other-driver", "passthrough", "renamed", "trial", "unpublished"}
"""Keys that exist only in the scheduler's memory, in dry runs, or on the objects of a conformance test."""

SECTIONS = {"user": "Set on workloads", "administrator": "Set by administrators", "Muster": "Written by Muster"}
INTRODUCTION = """
This page lists every label, annotation, taint and other key that starts with `muster.dev/`. A *workload* is the object
that owns the pods, such as a Job or a JobSet. A *gang* is a group of pods that Muster places together, and a *domain*
is one unit of a topology level, such as one rack. In general, an annotation on the workload applies to the whole gang,
and one on a pod template applies to the pods of that template. Annotation values are strings, so quote numbers and
`"true"`.
"""


def entries(texts: Mapping[str, str]) -> list[sources.Entry]:
    """Return the documented keys of some files, and raise `Undocumented` if the files use another."""
    defining = (path for path, text in texts.items() if path.endswith(".py") and "\nKind: " in text)
    found = [entry for path in defining for entry in sources.definitions(path) if "Kind" in entry.fields]
    known = INTERNAL | {_key(entry).removeprefix("muster.dev/") for entry in found}
    for path, text in texts.items():
        if "muster.dev/" in text or "PREFIX" in text:
            for name in sorted(set(KEY.findall(text)) - known):
                remedy = "define it in scheduler/core/model/names.py, with a docstring like those of its neighbours"
                raise sources.Undocumented(f"{path} uses muster.dev/{name}; {remedy}")
    return sorted(found, key=lambda entry: _key(entry).partition("/")[2].lower())


def _key(entry: sources.Entry) -> str:
    return next(value for value in entry.values if "muster.dev/" in value)


def _meaning(entry: sources.Entry) -> str:
    return markdown.inline(sources.required(entry.meaning, entry.where, "a meaning"))


def _row(entry: sources.Entry) -> tuple[str, str, str]:
    kind, subject, values = (markdown.inline(entry.field(name)) for name in ("Kind", "Object", "Values"))
    value = "" if values in ("none", "internal") else f" Value: {values}."
    return markdown.code(_key(entry)), f"{kind} on {subject}", _meaning(entry) + value


def blocks() -> Iterator[str]:
    yield markdown.paragraph(INTRODUCTION)
    sections: dict[str, list[sources.Entry]] = {author: [] for author in SECTIONS}
    for entry in entries({path: (sources.ROOT / path).read_text(encoding="utf-8") for path in sources.files(*PLACES)}):
        if entry.field("Set by") not in sections:
            raise sources.Undocumented(f"{entry.where} needs one of {', '.join(SECTIONS)} after `Set by:`")
        sections[entry.field("Set by")].append(entry)
    for author, title in SECTIONS.items():
        yield f"## {title}"
        if author == "Muster":
            yield markdown.table(("Key", "Where", "Meaning"), map(_row, sections[author]))
            continue
        for entry in sections[author]:
            yield f"### `{_key(entry)}`"
            yield markdown.paragraph(_meaning(entry))
            yield markdown.facts((name, markdown.inline(entry.field(name))) for name in ("Kind", "Object", "Values"))
