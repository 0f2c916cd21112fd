"""Reads the texts that stand beside their definitions: the docstrings of constants and of the members of enumerations.

Such a docstring has a paragraph with the meaning, and then fields, each on a line like ``Remedy: Wait.``
"""

import ast
import itertools
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).parents[2]
_FIELD = re.compile(r"^([A-Z][a-z]+(?: by)?): ", re.M)
_CODE = re.compile(r"(?:[A-Z]+[a-z]+)+[A-Z]*")


class Undocumented(Exception):
    """The code has something that the manual has no text for."""


@dataclass(frozen=True, slots=True)
class Entry:
    """A definition whose value starts with the string literals `values`."""

    where: str
    values: tuple[str, ...]
    meaning: str
    fields: Mapping[str, str]

    @property
    def name(self) -> str:
        return self.values[0]

    def field(self, name: str) -> str:
        return required(self.fields.get(name), self.where, f"a line `{name}: ...` in its docstring")


def required(text: str | None, where: str, what: str) -> str:
    """Return a text, or raise `Undocumented`."""
    if not (text and text.strip()):
        raise Undocumented(f"{where} needs {what}")
    return text


def parsed(path: str) -> ast.Module:
    return ast.parse((ROOT / path).read_bytes())


def files(*patterns: str) -> list[str]:
    """Return the files that match, except generated protocols."""
    found = (path.relative_to(ROOT) for pattern in patterns for path in ROOT.glob(pattern))
    return sorted(path.as_posix() for path in found if "protocols" not in path.parts)


def definitions(path: str, owner: str = "") -> Iterator[Entry]:
    """Yield the constants of a module, or of its class `owner`, that contain a string."""
    body = parsed(path).body
    if owner:
        [body] = [node.body for node in body if isinstance(node, ast.ClassDef) and node.name == owner]
    for node, after in itertools.zip_longest(body, body[1:]):
        if isinstance(node, ast.Assign) and (values := _strings(ast.walk(node.value))):
            text = "".join(_strings([after.value])) if isinstance(after, ast.Expr) else ""
            meaning, *rest = _FIELD.split(text.replace("\n" + " " * node.col_offset, "\n"))
            where = f"{path}: {ast.unparse(node.targets[0])}"
            yield Entry(where, values, meaning.strip(), dict(zip(rest[::2], map(str.strip, rest[1::2]), strict=True)))


def codes(path: str, owner: str = "") -> list[Entry]:
    """Return the definitions of CamelCase codes in a module or class, each of which must have a docstring."""
    entries = [entry for entry in definitions(path, owner) if _CODE.fullmatch(entry.name)]
    for entry in entries:
        required(entry.meaning, entry.where, "a docstring that says what it means")
    return entries


def check_calls(paths: Iterable[str], functions: Collection[str], known: Iterable[Entry], registry: str) -> None:
    """Raise `Undocumented` if one of some functions is called with a literal code that is not among the known ones."""
    names = {entry.name for entry in known}
    for path in paths:
        for call in ast.walk(parsed(path)):
            if isinstance(call, ast.Call) and ast.unparse(call.func).rpartition(".")[2] in functions:
                for code in _strings([*call.args, *(keyword.value for keyword in call.keywords)]):
                    if _CODE.fullmatch(code) and code not in names:
                        raise Undocumented(f"{path}:{call.lineno} uses the reason {code}; define it in {registry}")


def _strings(nodes: Iterable[ast.AST]) -> tuple[str, ...]:
    return tuple(node.value for node in nodes if isinstance(node, ast.Constant) and isinstance(node.value, str))
