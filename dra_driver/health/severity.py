"""What an XID means for new and running work on the GPU.

References
----------
NVIDIA's XID catalogue (docs.nvidia.com/deploy/xid-errors/analyzing-xid-catalog.html, October 2025), by its immediate
resolution; an XID that it does not have keeps new work away.
"""

import enum
from collections.abc import Iterable


class Severity(enum.IntEnum):
    """The severity of a fault, in rising order."""

    INFORM = 0
    """The fault of a program: the GPU itself is well."""
    DEGRADED = 1
    """New work stays away; running work may go on."""
    FATAL = 2
    """Running work is lost or will be."""


STATES = ("ok", "degraded", "failed")
"""Of a GPU by its worst fault: none or one of a program, one that keeps new work away, one that ends work."""


def state(severities: Iterable[Severity]) -> str:
    """Return the word for a GPU with faults of these severities."""
    return STATES[max(severities, default=Severity.INFORM)]


RESTART = frozenset({8, 11, 13, 25, 31, 32, 39, 40, 41, 60, 68, 69, 70, 71, 72, 75, 76, 77, 80, 82, 83, 84, 85, 86, 88, 89,
                     96, 97, 98, 99, 100, 101, 102, 103, 104, 105, 126, 127, 128, 129, 130, 131, 132, 133, 134, 135,
                     139})  # fmt: skip
"""The catalogue: restart the application. Without 94, see `CONTAINED`."""
IGNORED = frozenset(
    {14, 37, 38, 43, 44, 45, 63, 66, 67, 92, 93, 106, 107, 121, 137, 141, 152, 153, 157, 160, 161, 171, 172}
)
"""The catalogue: ignore, or look for the error beside it (45, 171, 172). What 63 and 92 leave behind is read from the GPU."""
CONTAINED = frozenset({48, 94})
"""Uncorrectable memory errors. On a GPU that contains them they are the fault of no more than a program: 95 says where it did not
manage to. Elsewhere the memory stays in use until the reset."""
ANNOUNCED = frozenset({154})
"""The recovery action changed, which is read from the GPU too."""
DECODED = frozenset({*range(144, 151), *range(162, 166)})
"""NVLink and power events of Blackwell, harmless or not by what the number does not say. Such a GPU has a recovery action."""
FATAL = frozenset({46, 48, 62, 64, 79, 95, 110, 119, 120, 136, 140, 143, 151, 155, 156, 158, 167, 169})
"""The catalogue: reset the GPU or reboot, among them double-bit ECC, uncontained errors, GSP, NVLink, off the bus.

109, a timeout of context switches, is not among them: the catalogue says reset, NVIDIA's DRA driver says application.
"""


def of_xid(xid: int) -> Severity:
    """Return the severity of an XID; one that is not known keeps new work away.

    >>> of_xid(31).name, of_xid(94).name, of_xid(79).name, of_xid(9999).name
    ('INFORM', 'DEGRADED', 'FATAL', 'DEGRADED')
    """
    if xid in RESTART | IGNORED | ANNOUNCED | DECODED:
        return Severity.INFORM
    return Severity.FATAL if xid in FATAL else Severity.DEGRADED
