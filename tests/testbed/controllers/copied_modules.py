"""Builds the programs of a Go module from a copy of its source, with the libraries of a shared lock.

As a dependency, the module would raise the versions of those libraries, and Go would compile all of them again. The
part's own lock has the module, and the libraries that the shared one lacks or has in too old a version.
"""

import json
import re
import shutil
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.testbed import build, versions


@dataclass(frozen=True)
class Module:
    """`programs` are folders of its ``cmd``, and `manifests` is the folder of its YAML files.

    `shared` names the lock of its libraries. `main` is our own source of its only program, and `edit` changes the copy.
    """

    part: str
    path: str
    programs: Sequence[str]
    manifests: str
    edit: Callable[[Path], None] | None = None
    main: Path | None = None
    shared: str = "controllers"

    def folder(self, report: build.Report = print, only: Sequence[str] = ()) -> Path:
        """Return the folder with the manifests and the programs, or `only` some. Build those that the cache lacks."""
        files = (versions.LOCKS / f"{self.shared}.mod", self.edit and Path(self.edit.__code__.co_filename), self.main)
        made = build.Source(self.part, self.part, files=tuple(filter(None, files))).folder()
        with build.alone(made, report):
            if missing := [name for name in only or self.programs if not (made / name).exists()]:
                report(f"building {self.part}")
                shutil.rmtree(made / "source", ignore_errors=True)
                source = self.copy(made / "source")
                packages = [f"./cmd/{name}" for name in missing]
                unoptimised = f"-gcflags={self.path}/...=-N -l -dwarf=false"
                self._go(source, "build", "-trimpath", "-ldflags=-s -w", unoptimised, "-o", "built/", *packages)
                shutil.copytree(source / self.manifests, made / self.manifests, dirs_exist_ok=True)
                for name in missing:
                    (source / "built" / name).rename(made / name)
                shutil.rmtree(source)
        return made

    def copy(self, source: Path) -> Path:
        """Write the source as it is compiled."""
        pinned = f"{self.path}@{versions.locked(self.part, self.path)}"
        downloaded = self._go(versions.HARNESS, "mod", "download", f"-modfile=locks/{self.part}.mod", "-json", pinned)
        shutil.copytree(json.loads(downloaded)["Dir"], source, copy_function=shutil.copyfile)
        for path in (source, *source.rglob("*/")):
            path.chmod(0o755)  # Go keeps its modules read-only
        shared, own, *sums = (
            (versions.LOCKS / f"{lock}.{suffix}").read_text()
            for suffix in ("mod", "sum")
            for lock in (self.shared, self.part)
        )
        libraries = "".join(re.findall(r"(?ms)^require \(.*?^\)\n", own))
        for name in re.findall(r"(?m)^\t(\S+) ", libraries):
            shared = re.sub(rf"(?m)^\t{re.escape(name)} .*\n", "", shared)
        libraries += "".join(re.findall(r"(?m)^exclude .*\n", own))
        (source / "go.mod").write_text(re.sub(r"^module .*", f"module {self.path}", shared) + libraries)
        (source / "go.sum").write_text("".join(sums))
        if self.main:
            (source / "cmd" / self.programs[0]).mkdir(parents=True)
            shutil.copy(self.main, source / "cmd" / self.programs[0])
        if self.edit:
            self.edit(source)
        return source

    def _go(self, inside: Path, *arguments: str) -> str:
        argv = [str(build.go_command()), *arguments]
        done = subprocess.run(argv, cwd=inside, env=build.go_environment(), capture_output=True, text=True, check=False)
        if done.returncode:
            raise build.CannotBuild(f"{self.part} could not be built:\n{(done.stdout + done.stderr)[-3000:]}")
        return done.stdout
