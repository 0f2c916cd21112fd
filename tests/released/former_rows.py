"""Updates the table of former names after modules or names have moved: ``make former-names``.

It reads git's renames and the source text. It imports none of that code, which fails to load while its rows are outdated.
"""

import ast
import json
import subprocess
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from scheduler.compat import former_names

ROOT = Path(__file__).parents[2]
LAST_RELEASE = "f5088670"

Place = tuple[str, str]
"""A module, and a name in it."""


@dataclass
class Tree:
    """Today's modules with the names that each defines and imports, and the files that git saw renamed."""

    defined: Mapping[str, set[str]]
    imported: Mapping[str, set[str]] = field(default_factory=dict)
    renames: Mapping[str, str] = field(default_factory=dict)


class Update:
    """The rows for a tree. `offered` has the modules of the releases with their names."""

    def __init__(self, table: str, offered: Mapping[str, set[str]], tree: Tree) -> None:
        self.modules, names = former_names.parse(table)
        self.offered, self.tree = offered, tree
        self.names: dict[Place, str] = {}
        for module, rows in names.items():
            self.names |= {(self.module_now(module), old): new for old, new in rows.items()}
        self.released = {(self.module_now(module), name) for module, some in offered.items() for name in some}
        self.problems: list[str] = []

    def successor(self, module: str) -> str | None:
        """Return where a module went."""
        return self.modules.get(module) or self.tree.renames.get(module)

    def module_now(self, module: str) -> str:
        """Return today's name of a module; its own name if it is gone."""
        seen, now = set(), module
        while now not in self.tree.defined:
            seen.add(now)
            if (now := self.successor(now) or module) in seen:
                return module
        return now

    def locate(self, module: str, name: str, seen: tuple[Place, ...] = ()) -> Place | None:
        """Return where a top-level name is today."""
        module = self.module_now(module)
        if name in self.tree.defined.get(module, ()) or name in self.tree.imported.get(module, ()):
            return module, name
        if module.partition(".")[0] in sys.stdlib_module_names:
            return module, name
        if (module, name) in seen:
            return None
        seen += ((module, name),)
        if row := self.names.get((module, name)):
            elsewhere, _, new = row.rpartition(".")
            return self.locate(elsewhere or module, new, seen)
        if (successor := self.successor(module)) and (place := self.locate(successor, name, seen)):
            return place  # the module has moved, and another has taken its name
        homes = [
            home for home, names in self.tree.defined.items() if name in names and (home, name) not in self.released
        ]
        return (homes[0], name) if len(homes) == 1 else None

    def rows(self) -> list[str]:
        """Return the table; `problems` then lists what it does not cover."""
        rows = {old: self.module_now(old) for old in (*self.modules, *self.offered)}
        rows = {old: new for old, new in rows.items() if new != old}
        for module, name in sorted(self.released | {key for key in self.names if key[1].isidentifier()}):
            place = self.locate(module, name)
            if place is None:
                self.problems.append(f"{module}:{name}")
                if (module, name) in self.names:
                    rows[f"{module}:{name}"] = self.names[module, name]
            elif place != (module, name):
                rows[f"{module}:{name}"] = place[1] if place[0] == module else ".".join(place)
        rows |= dict(self.member(*key, new) for key, new in self.names.items() if not key[1].isidentifier())
        return sorted(f"{old}{former_names.ARROW}{new}" for old, new in rows.items())

    def member(self, module: str, old: str, new: str) -> tuple[str, str]:
        """Return the row of a member or parameter, which goes where its class or function has gone."""
        owner = old.replace("(", ".").partition(".")[0]
        place = self.locate(module, owner)
        if former_names.is_path(new):
            target = self.locate(*new.rsplit(".", 1))
            new = ".".join(target) if target else new
        elif place and "." in new:
            new = f"{place[1]}.{new.partition('.')[2]}"
        if place is None:
            self.problems.append(f"{module}:{old}")
        module, now = place or (module, owner)
        return f"{module}:{now}{old.removeprefix(owner)}", new


def module_of(path: str) -> str:
    """Return the module that a file of the repository is."""
    return path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def statements(body: list[ast.stmt]) -> Iterator[ast.stmt]:
    """Yield the statements that run when a module is imported."""
    for line in body:
        if isinstance(line, ast.Try):
            yield from statements(line.body)
        elif isinstance(line, ast.If) and ast.unparse(line.test) != "TYPE_CHECKING":
            yield from statements(line.body + line.orelse)
        else:
            yield line


def read_tree(root: Path) -> Tree:
    """Read the names of all modules."""
    defined: dict[str, set[str]] = {}
    imported: dict[str, set[str]] = {}
    for path in (path for package in former_names.PACKAGES for path in (root / package).rglob("*.py")):
        module = module_of(path.relative_to(root).as_posix())
        own, others = defined.setdefault(module, set()), imported.setdefault(module, set())
        for line in statements(ast.parse(path.read_bytes()).body):
            match line:
                case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) | ast.ClassDef(name=name):
                    own.add(name)
                case ast.Assign() | ast.AnnAssign():
                    targets = line.targets if isinstance(line, ast.Assign) else [line.target]
                    own.update(node.id for target in targets for node in ast.walk(target) if isinstance(node, ast.Name))
                case ast.ImportFrom(names=names):
                    others.update(name.asname or name.name for name in names)
    return Tree(defined, imported)


def read_renames(root: Path, since: str) -> dict[str, str]:
    """Return the renames of each commit since a release, then those that are staged or made with ``git mv``."""
    options = ("-M", "-l0", "--diff-filter=R", "--name-status")
    renames = {}
    for command in (("log", "--reverse", "--format=", *options, f"{since}..HEAD"), ("diff", *options, "HEAD")):
        done = subprocess.run(["git", *command], cwd=root, stdout=subprocess.PIPE, check=True, text=True)
        for _, old, new in (line.split("\t") for line in done.stdout.splitlines() if line):
            if old.endswith(".py") and not old.endswith("__init__.py"):  # git pairs these, nearly empty, at random
                renames[module_of(old)] = module_of(new)
    return renames


def read_offered() -> dict[str, set[str]]:
    """Return the modules of all releases, with their public names."""
    offered: dict[str, set[str]] = {}
    for path in Path(__file__).parent.glob("*/public_names.json"):
        for module, names in json.loads(path.read_text()).items():
            offered.setdefault(module, set()).update(names)
    return offered


def main() -> int:
    """Rewrite the table, and print what changed and what is left to do."""
    table, tree = former_names.FILE.read_text(), read_tree(ROOT)
    tree.renames = read_renames(ROOT, LAST_RELEASE)
    update = Update(table, read_offered(), tree)
    rows, before = update.rows(), table.splitlines()
    former_names.FILE.write_text("\n".join([*(line for line in before if line.startswith("#")), "", *rows, ""]))
    for row in sorted(set(rows) - set(before)):
        print(f"+ {row}")
    for problem in update.problems:
        print(f"{problem} is not found; add its row to {former_names.FILE.relative_to(ROOT)}", file=sys.stderr)
    return 1 if update.problems else 0


if __name__ == "__main__":
    sys.exit(main())
