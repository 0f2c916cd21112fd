"""Renders template strings as HTML or SVG, and escapes every value that is not markup already."""

import html
from collections.abc import Iterable
from string.templatelib import Template


def render(value: object) -> str:
    """Return the markup for a template, for several templates, or for a plain value.

    >>> items = [t"<li>{name}</li>" for name in ("a<b", "c")]
    >>> render(t"<ul data-share='{1 / 3:.1f}'>{items}</ul>")
    "<ul data-share='0.3'><li>a&lt;b</li><li>c</li></ul>"
    """
    if isinstance(value, Template):
        return "".join(
            part
            if isinstance(part, str)
            else render(format(part.value, part.format_spec) if part.format_spec else part.value)
            for part in value
        )
    if isinstance(value, Iterable) and not isinstance(value, str):
        return "".join(map(render, value))
    return html.escape(str(value))
