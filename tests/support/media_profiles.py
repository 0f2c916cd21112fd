"""MIG profiles that differ in their media engines."""

from scheduler.core.model import devices

FULL = {"1g.24gb": (14, 4), "2g.48gb": (5, 2), "4g.96gb": (0, 1)}
OTHERS = {
    "1g.24gb+me": (21, 1),
    "1g.24gb+gfx": (47, 4),
    "2g.48gb+gfx": (35, 2),
    "4g.96gb+gfx": (32, 1),
    "1g.24gb+me.all": (65, 1),
    "2g.48gb+me.all": (64, 1),
    "1g.24gb-me": (67, 4),
    "2g.48gb-me": (66, 2),
}


def profiles(*suffixes: str, width: int = 3) -> tuple[devices.MigProfile, ...]:
    """The profiles of an RTX PRO 6000 Blackwell without a suffix, and with some.

    ``nvidia-smi mig -lgipp`` lists the placements ``{0,3,6,9}:3``, ``{0,6}:6`` and ``{0}:12`` for it.
    """
    starts = tuple(range(0, 4 * width, width))
    table = FULL | {name: row for name, row in OTHERS.items() if name.endswith(suffixes)}
    return tuple(
        devices.MigProfile(name, number, int(name[0]), width * int(name[0]), starts[:: int(name[0])], count, 24_000)
        for name, (number, count) in table.items()
    )
