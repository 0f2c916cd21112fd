"""XIDs from the kernel's log, which unlike NVML can be read without opening a GPU."""

import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from dra_driver.probe import probes

PATH = "dev/kmsg"
MAX_RECORD = 8192

# Priorities above 7 are those of lines that programs have written.
_XID = re.compile(
    r"^[0-7],[^;\n]*;NVRM: Xid \(PCI:(?P<slot>[0-9a-f:]+)(?:\.0)?(?: GPU-I:(?P<instance>\d+))?[^)\n]*\): (?P<xid>\d+)",
    re.MULTILINE,
)


class KernelLog:
    """Reads the kernel's log from the moment of its creation; raises `OSError` if that is not possible."""

    def __init__(self, path: Path) -> None:
        self._file = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        try:
            os.lseek(self._file, 0, os.SEEK_END)
        except OSError:
            self.close()
            raise

    def events(self, uuids: Mapping[str, str]) -> list[probes.Event]:
        """Return the new XIDs of some GPUs, whose `uuids` are given by PCI address."""
        return [
            probes.Event(uuid, "xid", int(found["xid"]), int(found["instance"] or -1))
            for found in _XID.finditer(b"".join(self._records()).decode(errors="replace"))
            if (uuid := uuids.get(f"{found['slot']}.0"))
        ]

    def _records(self) -> Iterator[bytes]:
        while True:
            try:
                record = os.read(self._file, MAX_RECORD)
            except BrokenPipeError:  # unread records were overwritten
                continue
            except OSError:  # usually there is none
                return
            if not record:
                return
            yield record

    def close(self) -> None:
        os.close(self._file)


def problem(path: Path) -> str:
    """Return why the log cannot be read, or ""."""
    try:
        KernelLog(path).close()
    except OSError as error:
        return str(error)
    return ""
