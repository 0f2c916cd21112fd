"""Records NVML's answers at the boundary to C, and plays them back without the library.

A tape maps each call, by its function and a digest of its arguments, to the result code and the bytes that it wrote. Whatever
identifies the hardware is replaced before the caller sees it, so neither the tape nor anything derived from it has it.
"""

import contextlib
import ctypes
import hashlib
import re
from collections.abc import Callable, Iterator
from typing import Any

import pynvml  # type: ignore[import-untyped]

type Tape = dict[str, list[Any]]
"""For each call its code, and for each buffer the runs of bytes that changed, in hexadecimal by their offset."""
type Function = Callable[..., Any]

ERROR_TEXT = "nvmlErrorString"
"""The only function that returns no result code."""


@contextlib.contextmanager
def recording(tape: Tape) -> Iterator[None]:
    """Write the calls of this process to a tape."""
    find = pynvml._nvmlGetFunctionPointer
    numbers: dict[bytes, int] = {}

    def function(name: str) -> Any:
        real = find(name)

        def call(*arguments: Any) -> int:
            key, buffers = _call(name, arguments)
            before = [bytes(buffer) for buffer in buffers]
            code = int(real(*arguments))
            for buffer in buffers:
                _anonymise(name, buffer, numbers)
            tape[key] = [code, *map(_changes, before, map(bytes, buffers), strict=False)]
            return code

        return real if name == ERROR_TEXT else call

    with _replaced("_nvmlGetFunctionPointer", function):
        yield


@contextlib.contextmanager
def playing(tape: Tape) -> Iterator[None]:
    """Answer the calls of this process from a tape. For a call that it lacks, the library has no such function."""

    def function(name: str) -> Function:
        def call(*arguments: Any) -> int:
            key, buffers = _call(name, arguments)
            code, *written = tape.get(key, [pynvml.NVML_ERROR_FUNCTION_NOT_FOUND])
            for buffer, changes in zip(buffers, written, strict=False):
                view = memoryview((ctypes.c_ubyte * ctypes.sizeof(buffer)).from_buffer(buffer)).cast("B")
                for offset, text in changes.items():  # a view refuses to be written beyond its end
                    view[int(offset) : int(offset) + len(text) // 2] = bytes.fromhex(text)
            return int(code)

        return (lambda code: f"error {code}") if name == ERROR_TEXT else call

    with _replaced("_nvmlGetFunctionPointer", function), _replaced("nvmlLib", object()):
        yield


@contextlib.contextmanager
def _replaced(name: str, value: object) -> Iterator[None]:
    before = getattr(pynvml, name)
    setattr(pynvml, name, value)
    try:
        yield
    finally:
        setattr(pynvml, name, before)


def _call(name: str, arguments: tuple[Any, ...]) -> tuple[str, list[Any]]:
    """Return the key of a call, and its arguments that have memory."""
    values = [getattr(each, "_obj", each) for each in arguments]  # what `byref` refers to
    buffers = [each for each in values if hasattr(each, "_b_base_")]
    given = [bytes(each).rstrip(b"\0") if hasattr(each, "_b_base_") else each for each in values]
    return f"{name} {hashlib.sha256(repr(given).encode()).hexdigest()[:10]}", buffers


def _changes(before: bytes, after: bytes) -> dict[str, str]:
    differs = bytes(old != new for old, new in zip(before, after, strict=True))
    runs = re.finditer(rb"\x01+(?:\x00{1,4}\x01+)*", differs)
    return {str(run.start()): after[run.start() : run.end()].hex() for run in runs}


def _anonymise(name: str, buffer: Any, numbers: dict[bytes, int]) -> None:
    """Remove a serial number from an answer, and number its UUID in the order of appearance."""

    def number(identity: bytes) -> int:
        return numbers.setdefault(identity, len(numbers) + 1)

    if ("UUID" in name or "Serial" in name) and getattr(buffer, "_type_", None) is ctypes.c_char and buffer.value:
        text = buffer.value
        ctypes.memset(buffer, 0, len(buffer))
        if "UUID" in name:
            kind = b"MIG" if text.startswith(b"MIG") else b"GPU"
            buffer.value = b"%b-00000000-0000-0000-0000-%012d" % (kind, number(text))
    elif field := getattr(type(buffer), "clusterUuid", None):  # of the rack's NVLink fabric
        address = ctypes.addressof(buffer) + field.offset
        if any(identity := ctypes.string_at(address, field.size)):
            ctypes.memmove(address, number(identity).to_bytes(field.size, "big"), field.size)
