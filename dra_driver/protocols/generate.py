"""Generate the Python code of the files in ``proto/``, or check that it is what the compiler generates: ``make protos``.

The code of ``proto/NAME/`` goes to the program that has a package ``protocols/NAME/``.

The generated code refuses a protobuf or grpcio that is older than the compiler, so ``pyproject.toml`` requires those versions.
"""

import argparse
import hashlib
import sys
import tempfile
from importlib import util
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
FOLDERS = ("dra_driver", "muster_gateway")
_compiler = util.find_spec("grpc_tools")
WELL_KNOWN = Path((_compiler and _compiler.origin) or ROOT).parent / "_proto"
"""google/protobuf/*.proto, which come with the compiler."""

SUFFIXES = ("_pb2.py", "_pb2.pyi", "_pb2_grpc.py")
SUMS = Path("proto/SHA256SUMS")
"""Checksums of the sources and of the code as it was last generated: tests see stale code without the compiler."""


def sources() -> list[Path]:
    """Return the ``.proto`` files, relative to the root."""
    return sorted(path.relative_to(ROOT) for path in (ROOT / "proto").rglob("*.proto"))


def _in_program(source: Path) -> Path:
    """Return the name under which a source is compiled, which decides where its code goes and how it is imported."""
    _, name, *rest = source.parts
    for folder in FOLDERS:
        if (ROOT / folder / "protocols" / name).is_dir():
            return Path(folder, "protocols", name, *rest)
    raise SystemExit(f"{source} belongs to no program; add the package protocols/{name} to one of {', '.join(FOLDERS)}")


def _outputs(source: Path) -> list[Path]:
    return [_in_program(source).with_name(source.stem + suffix) for suffix in SUFFIXES]


def generate(into: Path) -> None:
    """Compile all sources."""
    from grpc_tools import protoc  # only `make protos` brings it

    outputs = [f"--{kind}_out={into}" for kind in ("python", "pyi", "grpc_python")]
    names = {_in_program(source): source for source in sources()}
    folders = [f"-I{name.parent}={ROOT / source.parent}" for name, source in names.items()]
    failed = protoc.main(["protoc", *folders, f"-I{WELL_KNOWN}", *outputs, *map(str, names)])
    if failed:
        raise SystemExit(f"protoc ended with {failed}; see its message above")


def checksums() -> str:
    """Return the checksums of all sources and their code, in the format of ``sha256sum``."""
    files = [name for source in sources() for name in (source, *_outputs(source)) if (ROOT / name).exists()]
    return "".join(f"{hashlib.sha256((ROOT / name).read_bytes()).hexdigest()}  {name.as_posix()}\n" for name in files)


def differences(generated: Path) -> list[str]:
    """Return a line for each committed file that is missing or not as generated."""
    lines = []
    for source in sources():
        for name in _outputs(source):
            committed, fresh = ROOT / name, generated / name
            if not fresh.exists():
                continue
            if not committed.exists():
                lines.append(f"{name}: missing")
            elif committed.read_bytes() != fresh.read_bytes():
                lines.append(f"{name}: differs from what {source} generates")
    return lines


def main() -> int:
    """Write the generated files, or with ``--check`` compare them."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="write nothing; fail on a difference")
    if not parser.parse_args().check:
        generate(ROOT)
        (ROOT / SUMS).write_text(checksums())
        return 0
    with tempfile.TemporaryDirectory() as folder:
        generate(Path(folder))
        stale = differences(Path(folder))
    for line in stale:
        print(line, file=sys.stderr)
    if stale:
        print("run: make protos", file=sys.stderr)
    return 1 if stale else 0


if __name__ == "__main__":
    sys.exit(main())
