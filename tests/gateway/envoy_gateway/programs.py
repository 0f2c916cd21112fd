"""Builds Envoy Gateway and llm-d's router, with the libraries that the testbed has compiled already.

    python -m tests.gateway.envoy_gateway.programs

Go would raise the versions of those libraries, and compile all of them again. So the source gets a folder ``vendor``,
whose versions Go takes as they are: that of the lock `controllers` if it has the library, and else the module's own.
Each download is verified with the checksums of one of the two.
"""

import json
import re
import shutil
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from tests.testbed import build, versions

HERE = Path(__file__).parent
SHARED = versions.LOCKS / "controllers.mod"
OLDER = HERE / "older.sum"
"""Libraries that the testbed lacks, in the versions that fit those which it has."""

LANGUAGE = tuple(map(int, versions.PINS["go"].split(".")))


@dataclass(frozen=True)
class Program:
    """A program of a Go module.

    Attributes
    ----------
    manifests : str
        The folder of its CRDs, which is copied beside the program.
    newer : tuple of str
        Libraries of which the shared version is too old.
    edits : tuple
        Files, each with a pattern and its replacement.
    added : mapping of str to Path
        Our own files, by their place in the source.
    """

    name: str
    module: str
    version: str
    checksum: str
    manifests: str
    newer: tuple[str, ...] = ()
    edits: tuple[tuple[str, str, str], ...] = ()
    added: Mapping[str, Path] = field(default_factory=dict)

    def path(self, report: build.Report = print) -> Path:
        """Return the program, which is compiled once."""
        made = build.Source(
            self.name, tags=(repr(self.edits), self.checksum), files=(SHARED, OLDER, *self.added.values())
        )
        folder = made.folder()
        with build.alone(folder, report):
            if not (folder / self.name).exists():
                report(f"building {self.name}")
                shutil.rmtree(folder, ignore_errors=True)
                source = self._copy(folder / "source")
                own = [self.module, *self._vendor(source)]
                self._edit(source, vendored=True)
                unoptimised = [f"-gcflags={module}/...=-N -l -dwarf=false" for module in own]
                _go(source, "build", "-trimpath", "-ldflags=-s -w", *unoptimised, "-o", "built", f"./cmd/{self.name}")
                shutil.copytree(source / self.manifests, folder / "crds")
                (source / "built").rename(folder / self.name)
                shutil.rmtree(source)
        return folder / self.name

    def download(self, folder: Path) -> Path:
        """Copy the module's unchanged source to a place below a folder, and return that place."""
        _place({self.module: self.version}, f"{self.module} {self.version} {self.checksum}\n", folder)
        return folder / self.module

    def _copy(self, source: Path) -> Path:
        source.mkdir(parents=True)
        sums = SHARED.with_suffix(".sum").read_text() + OLDER.read_text()
        sums += f"{self.module} {self.version} {self.checksum}\n"
        shutil.copytree(self.download(source.parent / "download"), source, dirs_exist_ok=True)
        shutil.rmtree(source.parent / "download")
        (source / "go.sum").write_text(sums + (source / "go.sum").read_text())
        self._edit(source, vendored=False)
        for name, path in self.added.items():
            (source / name).parent.mkdir(exist_ok=True)
            shutil.copyfile(path, source / name)
        return source

    def _edit(self, source: Path, vendored: bool) -> None:
        for name, pattern, replacement in (edit for edit in self.edits if edit[0].startswith("vendor/") == vendored):
            text, count = re.subn(f"(?m){pattern}", replacement, (source / name).read_text())
            assert count, f"{name} does not match {pattern}"
            (source / name).write_text(text)

    def _vendor(self, source: Path) -> list[str]:
        """Add libraries until no package is missing. Return those that the testbed does not have."""
        shared = {name: version for name, version in _required(SHARED).items() if name not in self.newer}
        own, vendor, sums = _required(source / "go.mod"), source / "vendor", (source / "go.sum").read_text()
        known = own | dict(line.split()[:2] for line in OLDER.read_text().splitlines()) | shared
        vendor.mkdir()
        entries: dict[str, str] = {}
        while True:
            lines = "".join(f"\t{name} {known[name]}\n" for name in entries)
            header = f"module {self.module}\n\ngo {versions.PINS['go']}.0\n"
            (source / "go.mod").write_text(f"{header}\nrequire (\n{lines})\n")
            (vendor / "modules.txt").write_text("".join(entries.values()))
            missing = _go(source, "list", "-e", "-deps", "-f={{if .Error}}{{.ImportPath}}{{end}}", f"./cmd/{self.name}")
            owners = {package: _owner(package, known) for package in missing.split()}
            if more := {name: known[name] for name in sorted({*owners.values()} - entries.keys() - {""})}:
                entries |= _place(more, sums, vendor)
            elif later := {
                package: name for package, name in owners.items() if name and not (vendor / package).exists()
            }:
                _place({name: own[name] for name in later.values()}, sums, source / "later")
                for package, name in sorted(later.items()):  # the shared version of their library predates them
                    shutil.copytree(source / "later" / package, vendor / package, dirs_exist_ok=True)
                    entries[name] += "".join(_packages(package, vendor / package))
                shutil.rmtree(source / "later")
            else:
                return [name for name in entries if name not in shared]


def _required(path: Path) -> dict[str, str]:
    return dict(re.findall(r"(?m)^\t(\S+) (v\S+)", path.read_text()))


def _owner(package: str, modules: Mapping[str, str]) -> str:
    return max((name for name in modules if f"{package}/".startswith(f"{name}/")), key=len, default="")


def _place(modules: Mapping[str, str], sums: str, vendor: Path) -> dict[str, str]:
    """Copy modules into a folder, and return their entries of ``modules.txt``."""
    vendor.mkdir(exist_ok=True)
    # Go refuses to finish with a module that names a newer Go, but has unpacked it by then.
    said = _go(Path("/"), "mod", "download", "-json", *(f"{name}@{at}" for name, at in modules.items()), check=False)
    entries = {}
    for item in json.loads("[" + said.replace("}\n{", "},{") + "]"):
        name, version = item["Path"], item["Version"]
        cache, escaped = Path(_go(Path("/"), "env", "GOMODCACHE").strip()), re.sub("[A-Z]", r"!\g<0>", name).lower()
        folder, digest = cache / f"{escaped}@{version}", cache / f"cache/download/{escaped}/@v/{version}.ziphash"
        if not folder.exists() or f"{name} {version} {digest.read_text().strip()}" not in sums:
            raise build.CannotBuild(f"{name} {version}: {item.get('Error', 'its checksum is not the locked one')}")
        ignored = shutil.ignore_patterns("testdata", "site", "*_test.go")
        shutil.copytree(folder, vendor / name, ignore=ignored, copy_function=shutil.copyfile, dirs_exist_ok=True)
        for path in (vendor / name, *(vendor / name).rglob("*/")):
            path.chmod(0o755)  # Go keeps its modules read-only
        text = (folder / "go.mod").read_text() if (folder / "go.mod").exists() else ""
        named = re.search(r"(?m)^go ((\d+)\.(\d+)\S*)", text)
        language = named and (named[1] if (int(named[2]), int(named[3])) <= LANGUAGE else versions.PINS["go"])
        explicit = f"## explicit; go {language}" if language else "## explicit"
        entries[name] = "".join([f"# {name} {version}\n{explicit}\n", *_packages(name, folder)])
    return entries


def _packages(name: str, folder: Path) -> list[str]:
    return sorted({f"{Path(name) / path.parent.relative_to(folder)}\n" for path in folder.rglob("*.go")})


def _go(inside: Path, *arguments: str, check: bool = True) -> str:
    argv = [str(build.go_command()), *arguments]
    done = subprocess.run(argv, cwd=inside, env=build.go_environment(), capture_output=True, text=True, check=False)
    if check and done.returncode:
        raise build.CannotBuild(f"go {arguments[0]} failed:\n{(done.stdout + done.stderr)[-3000:]}")
    return done.stdout


ENVOY_GATEWAY = Program(
    "gateway",
    "github.com/envoyproxy/gateway",
    "v1.9.1",
    "h1:vAVp6/AlBXJ1aOhp1mxL7fNEzVEfjADUguUhm2wzxQY=",
    "charts/gateway-helm/charts/crds/crds",
    newer=("github.com/envoyproxy/go-control-plane/envoy", "sigs.k8s.io/gateway-api"),
    edits=(
        ("internal/xds/runner/runner.go", '"/certs/', '"certs/'),
        ("internal/xds/runner/runner.go", r'"0\.0\.0\.0"', '"127.0.0.1"'),
        ("internal/gatewayapi/runner/runner.go", '"/certs/', '"certs/'),
        ("internal/provider/kubernetes/kubernetes.go", '":8081"', '"127.0.0.1:8081"'),
        # Envoy Gateway does not call this function, which needs a newer version of a shared library.
        ("vendor/github.com/go-openapi/loads/restricted.go", r"^\tout = .*WithRoot.*", '\tpanic("not compiled")'),
        # A patch may name any of Envoy's extensions. Only those of Muster's manifests are compiled.
        ("internal/xds/extensions/extensions.gen.go", r'^\t_ "(?!.*/(lua|previous_hosts)/v3").*\n', ""),
    ),
    added={"cmd/gateway/main.go": HERE / "main.go"},
)

ROUTER = Program(
    "epp",
    "github.com/llm-d/llm-d-router",
    "v1.0.0",
    "h1:Ucll7Nb9VRLRGplSy006AxMs2AxORZjULI5le/parEQ=",
    "config/crd/bases",
    edits=(
        ("cmd/epp/runner/runner.go", r"^.*(parsers/vertexai|Register\(vertexai\.).*\n", ""),  # links a cloud's client
        ("cmd/epp/runner/runner.go", r"^\t\tHandlerOpts: .*\n.*\n.*\n", ""),  # needs a newer controller-runtime
    ),
)

if __name__ == "__main__":
    print(ENVOY_GATEWAY.path(), ROUTER.path(), sep="\n")
