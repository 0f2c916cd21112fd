"""When a gang that waits is expected to start."""

from scheduler.explain import answer_types, loop_views
from scheduler.writer import gang_placement


def of(key: str, loop: loop_views.LoopView, offset_s: float) -> answer_types.ExpectedStart | None:
    """Return what was last forecast of a gang, if it still waits.

    Parameters
    ----------
    offset_s : float
        Seconds since 1970 less the time of the loop.
    """
    expected = loop.expected.get(key)
    if expected is None or key not in loop.machine.queue.waiting:
        return None
    stamps = {name: stamp or "" for name, stamp in gang_placement.start_stamps(expected, offset_s).items()}
    return answer_types.ExpectedStart(**stamps, text=expected.in_words(loop.clock()))
