"""Render causes as text. No code parses the result."""

from collections.abc import Callable, Iterable

from scheduler.model.causes import Cause

Template = str | Callable[..., str]
"""A format string or a function; either gets the facts of a cause by name."""

TEMPLATES: dict[str, tuple[str, Template]] = {"Note": ("", "{text}")}
"""The leading separator and the message template for each `Cause.reason`."""


def define(separator: str = "; ", /, **templates: Template) -> None:
    """Register message templates by cause reason. Raises `ValueError` if a reason already has one."""
    if taken := sorted(templates.keys() & TEMPLATES.keys()):
        raise ValueError(f"{', '.join(taken)}: a reason has only one wording")
    TEMPLATES.update({reason: (separator, template) for reason, template in templates.items()})


def describe(causes: Iterable[Cause], after: str = "") -> str:
    """Render the causes with their templates, and append them to `after` with their separators."""
    for cause in causes:
        separator, template = TEMPLATES.get(cause.reason, ("; ", cause.reason))  # logs may have old reasons
        words = (template.format if isinstance(template, str) else template)(**dict(cause.facts))
        after = f"{after}{separator}{words}" if after else words
    return after


def suffix(causes: Iterable[Cause]) -> str:
    """Render the causes as a message suffix, in which the first cause also has its leading separator."""
    return "".join(TEMPLATES[cause.reason][0] + describe([cause]) for cause in causes)


def note(text: str) -> tuple[Cause, ...]:
    """Wrap preformatted text, including its separator, in a tuple of one `Note` cause. Empty text gives no cause."""
    return (Cause.of("Note", text=text),) if text else ()
