"""Puts causes into words. This is the last step: nothing reads the result."""

from collections.abc import Callable, Iterable

from scheduler.model.causes import Cause

Template = str | Callable[..., str]
"""A format string or a function; either gets the facts of a cause by name."""

TEMPLATES: dict[str, tuple[str, Template]] = {"Note": ("", "{text}")}
"""By `Cause.reason`: the separator before its words, and their template."""


def define(separator: str = "; ", /, **templates: Template) -> None:
    """Add the wording of some reasons."""
    if taken := sorted(templates.keys() & TEMPLATES.keys()):
        raise ValueError(f"{', '.join(taken)}: a reason has only one wording")
    TEMPLATES.update({reason: (separator, template) for reason, template in templates.items()})


def describe(causes: Iterable[Cause], after: str = "") -> str:
    """Return the words for some causes, appended to `after`."""
    for cause in causes:
        separator, template = TEMPLATES.get(cause.reason, ("; ", cause.reason))  # a log of another release may have it
        words = (template.format if isinstance(template, str) else template)(**dict(cause.facts))
        after = f"{after}{separator}{words}" if after else words
    return after


def suffix(causes: Iterable[Cause]) -> str:
    """Return the words for some causes, each after its separator."""
    return "".join(TEMPLATES[cause.reason][0] + describe([cause]) for cause in causes)


def note(text: str) -> tuple[Cause, ...]:
    """Return a cause that quotes the words of another package, such as an operator's, with their separator; none for ""."""
    return (Cause.of("Note", text=text),) if text else ()
