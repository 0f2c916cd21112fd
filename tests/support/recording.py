"""Records every change of an API object in the tests that run in virtual time, and compares two recordings.

A refactoring must not change what Muster writes. Record before and after it, then compare::

    PYTHONHASHSEED=0 pytest -p tests.support.recording --record BEFORE tests/...
    python -m tests.support.recording BEFORE AFTER

Tests in real time run as usual, and are not recorded. A recording is named after its test function, so tests may move.
"""

import argparse
import difflib
import random
import re
import sys
import time
import zlib
from pathlib import Path

import orjson
import pytest

from tests.support import clocks
from tests.testbed.embedded import objects, store

EPOCH = 1_800_000_000.0
WIDTH = 240
UNSTEADY = re.compile(r',"shareID":"[^"]*"|(?<="lastTransitionTime":")[^"]*')
"""Share IDs derive from the resourceVersion, which counts Events too. The admission check stamps by the real clock."""
IGNORED = ("resourceVersion", "managedFields")
NOT_WRITTEN_BY_MUSTER = ("resourceslices", "customresourcedefinitions", "deviceclasses", "nodes")


def pytest_addoption(parser):
    parser.addoption("--record", type=Path, required=True, help="folder for the recordings")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    changes = []
    publish, start = store.Store._publish, store.Store.__init__

    def start_repeatably(self):
        patched.setattr(objects, "SEED", int(_is_virtual()))
        start(self)

    def record(self, change):
        publish(self, change)
        if _is_virtual() and not change.storage.startswith(NOT_WRITTEN_BY_MUSTER):
            changes.append((round(time.time() - EPOCH, 2), change))

    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(store.Store, "__init__", start_repeatably)
        patched.setattr(store.Store, "_publish", record)
        patched.setattr(clocks, "START", EPOCH)
        random.seed(0)  # the jitter of back-offs
        result = yield
    if changes:
        folder = item.config.getoption("--record")
        folder.mkdir(parents=True, exist_ok=True)
        name = re.sub(r"[^\w.-]+", "_", item.name)[:180]
        (folder / f"{name}-{zlib.crc32(item.name.encode()):08x}.txt").write_text("".join(_lines(changes)))
    return result


def _is_virtual():
    return isinstance(getattr(time.time, "__self__", None), clocks.Clock)


def _lines(changes):
    """Return one line for each change. Concurrent writes have no order, so those of one moment are sorted by object."""
    rows = [(now, _subject(change), _changed(change)) for now, change in changes]
    return [f"{now:.2f} {subject} {text}\n" for now, subject, text in sorted(rows, key=lambda row: row[:2])]


def _subject(change):
    kind = change.storage.partition(".")[0]
    if kind != "events":
        return f"{kind}/{'/'.join(change.key)}"
    about = change.last.get("regarding") or change.last.get("involvedObject") or {}
    return f"events/{about.get('kind')}/{about.get('name')}/{change.last.get('reason')}"


def _changed(change):
    if change.after is None:
        return "deleted"
    if change.storage.startswith("events"):
        return change.after.get("note") or change.after.get("message")
    patch = orjson.dumps(_difference(change.before or {}, change.after), option=orjson.OPT_SORT_KEYS)
    return UNSTEADY.sub("", patch.decode())


def _difference(before, after):
    """Return the JSON merge patch between two objects."""
    patch = dict.fromkeys(before.keys() - after.keys())
    for key, value in after.items():
        if key in IGNORED or before.get(key) == value:
            continue
        if not isinstance(value, dict):
            patch[key] = value
        elif inner := _difference(before.get(key) or {}, value):
            patch[key] = inner
    return patch


def _differences(before, after):
    """Yield the lines that differ. Of a line that was only changed, the part around the change."""
    for tag, low, high, start, end in difflib.SequenceMatcher(None, before, after, autojunk=False).get_opcodes():
        if tag == "equal":
            continue
        if high - low != end - start:
            yield from (f"- {line[:WIDTH]}" for line in before[low:high])
            yield from (f"+ {line[:WIDTH]}" for line in after[start:end])
            continue
        for old, new in zip(before[low:high], after[start:end], strict=True):
            same = next(
                (at for at, (a, b) in enumerate(zip(old, new, strict=False)) if a != b), min(len(old), len(new))
            )
            cut = max(0, same - WIDTH // 4)
            head = f"{' '.join(old.split()[:2])} ..." if cut else ""
            yield from (f"- {head}{old[cut : cut + WIDTH]}", f"+ {head}{new[cut : cut + WIDTH]}")


def main():
    parser = argparse.ArgumentParser(description="Compare the scenarios that two recordings both have.")
    parser.add_argument("before", type=Path)
    parser.add_argument("after", type=Path)
    parser.add_argument("--lines", type=int, default=6, help="differing lines to show for each scenario")
    options = parser.parse_args()
    shared = [path for path in sorted(options.after.iterdir()) if (options.before / path.name).exists()]
    different = 0
    for path in shared:
        before, after = (options.before / path.name).read_text(), path.read_text()
        if before != after:
            different += 1
            lines = list(_differences(before.splitlines(), after.splitlines()))
            print(f"{path.stem}: {len(lines)} lines differ", *lines[: options.lines], sep="\n  ")
    print(f"{different} of {len(shared)} scenarios differ")
    return 1 if different or not shared else 0


if __name__ == "__main__":
    sys.exit(main())
