"""Reads the SONAME and the processor architecture from the ELF header of a shared library."""

import functools
import platform
import struct
from dataclasses import dataclass
from pathlib import Path

MAGIC = b"\x7fELF"
BITS = {1: 32, 2: 64}
LITTLE_ENDIAN = 1
PROCESSORS = {62: "x86_64", 183: "aarch64"}
"""By the ELF header's ``e_machine``, as ``uname`` names them."""
SEGMENT = struct.Struct("<IIQQQQQQ")
"""Type, flags, offset in the file, address, physical address, size in the file, size in memory, alignment."""
ENTRY = struct.Struct("<qQ")
"""Tag and value of the dynamic section."""
LOAD, DYNAMIC = 1, 2
STRINGS, SONAME = 5, 14
MAX_NAME = 256


@dataclass(frozen=True, slots=True)
class SharedObject:
    """`soname` is "" if the library has none, or is not of 64 bits; `processor` is "" if it is none of `PROCESSORS`."""

    bits: int
    soname: str
    processor: str = ""

    @property
    def is_native(self) -> bool:
        """Whether this machine's programs can load it; hosts keep others for emulators and 32-bit programs."""
        return self.bits == 64 and self.processor in ("", platform.machine())


def read(path: Path) -> SharedObject | None:
    """Return what a library says of itself; None if the file is no shared object."""
    try:
        status = path.stat()
        return _read(path, status.st_mtime_ns, status.st_size)
    except OSError, struct.error:
        return None


@functools.lru_cache(maxsize=1024)
def _read(path: Path, changed_ns: int, size: int) -> SharedObject | None:
    """Read a file; its time and size are there for the cache."""
    with path.open("rb") as file:
        head = file.read(64)
        if head[:4] != MAGIC:
            return None
        if BITS.get(head[4]) != 64 or head[5] != LITTLE_ENDIAN:
            return SharedObject(BITS.get(head[4], 0), "")
        processor = PROCESSORS.get(struct.unpack_from("<H", head, 18)[0], "")
        (table,) = struct.unpack_from("<Q", head, 32)
        width, count = struct.unpack_from("<HH", head, 54)
        file.seek(table)
        rows = file.read(width * count)
        segments = [SEGMENT.unpack_from(rows, width * number) for number in range(count)]
        dynamic = next((segment for segment in segments if segment[0] == DYNAMIC), None)
        if dynamic is None:
            return SharedObject(64, "", processor)
        file.seek(dynamic[2])
        data = file.read(dynamic[5])
        values = dict(ENTRY.iter_unpack(data[: len(data) // ENTRY.size * ENTRY.size]))
        if SONAME not in values or STRINGS not in values:
            return SharedObject(64, "", processor)
        for kind, _, offset, address, _, length, _, _ in segments:
            if kind == LOAD and address <= values[STRINGS] < address + length:
                file.seek(values[STRINGS] - address + offset + values[SONAME])
                return SharedObject(64, file.read(MAX_NAME).partition(b"\0")[0].decode(errors="replace"), processor)
    return SharedObject(64, "", processor)
