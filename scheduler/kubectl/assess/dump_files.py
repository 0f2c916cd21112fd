"""Reads a cluster from the output of ``kubectl get``: files, folders, or standard input."""

import contextlib
import io
import sys
import zlib
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from scheduler.common import bad_input, object_json, saved_files
from scheduler.core.model import reasons
from scheduler.kubectl.assess import dump_parsers, inputs, permissions

SUFFIXES = (".json", ".jsonl", ".yaml", ".yml")
"""The extensions of the files read from a directory, optionally followed by `.gz`."""

COMMAND = "kubectl get nodes,pods,jobs -A -o json"
COMPLETE = "make the dump with the command in docs/reference/assess.md, or with kubectl muster assess --write-dump FILE"
"""The remedy for a dump that lacks a kind."""


def read(paths: Sequence[Path], into: inputs.Input) -> None:
    """Read the Kubernetes objects of JSON or YAML files and folders into `into`. ``-`` is standard input. Raises `BadInput`."""
    into.source = reasons.summarize_names([_called(path) for path in paths], 3)
    other_versions = Counter[tuple[str, str]]()
    for path in (file for named in paths for file in _files(named)):
        file = _called(path)
        with _opened(path) as text:
            for item in dump_parsers.objects(text, file):
                if unread := _add(object_json.checked(item), file, into):
                    other_versions[unread] += 1
    for (what, unknown), count in other_versions.items():
        into.notes.append(f"Muster does not read the version of {count:,} {what}: {unknown}.")
    _check(into)


def _add(item: Any, file: str, into: inputs.Input) -> tuple[str, str] | None:
    """Validate a dumped object, and add it to `into` if its kind is relevant.

    For an unsupported API version, return a description of the resource and of the resulting gap. Otherwise return
    None.
    """
    if not (isinstance(item, dict) and all(isinstance(item.get(key), str) for key in ("apiVersion", "kind"))):
        raise bad_input.BadInput("has a value without apiVersion and kind", file=file, remedy=f"save {COMMAND}")
    version, kind = item["apiVersion"], item["kind"]
    if not (kind.isascii() and kind.isalnum()):
        raise bad_input.BadInput("is not a valid kind", file=file, field="kind", value=kind, remedy=f"save {COMMAND}")
    if (resource := into.listing.resource_of(version, kind)) is None:
        return None
    if version not in resource.versions:
        return f"{resource.plural} of {version}", permissions.unknown_without(resource)
    metadata = item.get("metadata")
    if not (isinstance(metadata, dict) and isinstance(metadata.get("name"), str)):
        raise bad_input.BadInput(f"has a {kind} without a name", file=file, remedy=f"save {COMMAND}")
    try:
        into.add(resource, version, [item])
    except (AttributeError, KeyError, TypeError, ValueError, RecursionError) as error:
        problem = (
            f"{kind} {metadata['name']} is not in the form that the API server returns ({type(error).__name__}: "
            f"{error})"
        )
        raise bad_input.BadInput(problem, file=file, remedy=f"save {COMMAND}") from error
    return None


def _check(into: inputs.Input) -> None:
    """Reject a dump that lacks Nodes or needed ResourceClaims, and add a note if its pods look incomplete."""
    store = into.listing.cache.store
    if not into.listing.has("nodes"):
        raise bad_input.BadInput("has no Nodes", file=into.source, remedy=f"save at least {COMMAND}")
    if store["slices"] and not store["claims"] and any(pod.node and pod.claims for pod in store["pods"].values()):
        problem = "has ResourceSlices and pods with claims, but no ResourceClaims, so GPUs in use would count as free"
        raise bad_input.BadInput(problem, file=into.source, remedy=COMPLETE)
    namespaces = {namespace for namespace, _ in store["pods"]}
    if not namespaces:
        into.notes.append(
            "The dump has no pods, so only the GPUs of allocated ResourceClaims count as used. "
            f"If pods are running, save {COMMAND}."
        )
    elif len(namespaces) == 1:
        into.notes.append(
            f"The dump has only pods of namespace {namespaces.pop()}: "
            "if it was made without -A, the GPUs of other namespaces count as free."
        )


def _files(path: Path) -> list[Path]:
    if not path.is_dir():
        return [path]
    named = (file for file in path.rglob("*") if file.name.lower().removesuffix(".gz").endswith(SUFFIXES))
    if files := sorted(file for file in named if file.is_file() and not file.name.startswith(".")):
        return files
    raise bad_input.BadInput(
        f"has no file that ends in {', '.join(SUFFIXES)}", file=str(path), remedy="specify the files"
    )


def _called(path: Path) -> str:
    return "standard input" if str(path) == "-" else str(path)


@contextlib.contextmanager
def _opened(path: Path) -> Iterator[io.TextIOWrapper]:
    """Open a file as text: its beginning decides the encoding, because a dump can take gigabytes."""
    try:
        with contextlib.ExitStack() as stack:
            stream = sys.stdin.buffer if str(path) == "-" else stack.enter_context(path.open("rb"))
            raw = stack.enter_context(saved_files.decompressed(stream))
            text = io.TextIOWrapper(raw, saved_files.encoding_of(raw.peek()), newline="")
            stack.callback(text.detach)
            yield text
    except UnicodeError as error:
        raise bad_input.BadInput(
            "is not text, or does not keep the encoding of its beginning", file=_called(path), remedy=f"save {COMMAND}"
        ) from error
    except (OSError, EOFError, zlib.error) as error:
        raise bad_input.BadInput(f"can't be read: {error}", file=_called(path)) from error
