"""Confirms an estimated answer of a search with expensive replays, and searches on if they refute it.

The answer follows from the verdicts alone. The estimate decides where the search begins, and the number of workers
decides only which replays are made ahead of need.
"""

from collections.abc import Callable, Mapping, Sequence

from simulator.planning import goals

type Enough = Callable[[int], bool]
type Search = Callable[[Enough], int | None]


def near(guess: int | None, most: int, is_thorough: bool = True) -> Search:
    """Return `goals.fewest` for an answer that is probably `guess`. If it is, only its neighbour is tried too.

    Like `goals.fewest`, a thorough search also tries 0, and every number below a small answer.
    """

    def search(enough: Enough) -> int | None:
        if guess is None:
            return goals.fewest(enough, most)
        found = goals.least(enough, most, guess)
        if (is_thorough or found is None) and enough(0):  # More machines can make jobs miss a goal that is met today.
            return 0
        return next(filter(enough, range(found)), found) if is_thorough and found and found <= goals.CHECKED else found

    return search


def confirmed(
    search: Search,
    guess: int | None,
    replay: Callable[[Sequence[int]], Sequence[bool]],
    width: int = 1,
    known: Callable[[int], bool | None] = lambda number: None,
) -> int | None:
    """Return the answer of a search whose verdicts come from `replay`, in batches of up to `width` numbers.

    A batch has the numbers that the search would try next if `guess` were right, and then those if it were wrong.

    >>> batches = []
    >>> def replay(numbers):
    ...     batches.append(numbers)
    ...     return [number >= 20 for number in numbers]
    >>> confirmed(near(20, 100), 20, replay, 2), batches
    (20, [[20, 19], [0]])
    """
    verdicts: dict[int, bool] = {}

    def is_expected(number: int) -> bool:
        return guess is not None and number >= guess

    while True:
        answer, likely = _rehearse(search, verdicts, known, is_expected)
        if not likely:
            return answer
        _, unlikely = _rehearse(search, verdicts, known, lambda number: not is_expected(number))
        batch = list(dict.fromkeys([*likely, *unlikely]))[:width]
        verdicts |= zip(batch, replay(batch), strict=True)


def _rehearse(
    search: Search, verdicts: Mapping[int, bool], known: Callable[[int], bool | None], assumed: Enough
) -> tuple[int | None, list[int]]:
    """Run a search with assumptions for the missing verdicts. Return its answer, and the numbers that lacked one."""
    missing = []

    def enough(number: int) -> bool:
        if (verdict := verdicts.get(number, known(number))) is not None:
            return verdict
        missing.append(number)
        return assumed(number)

    return search(enough), missing
