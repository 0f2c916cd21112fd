"""Solves the linear program that serves a set of fractional requests with the fewest GPUs.

The program is small, and is solved for twenty similar demands whenever the pod mix changes. A revised simplex method that
keeps its columns between them takes a fraction of the time that the calls of a general solver would.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

type Floats = NDArray[np.float64]
type Ints = NDArray[np.int64]

TOLERANCE = 1e-9


@dataclass(slots=True, eq=False)
class CoveringProgram:
    """The program for fixed kinds of request, solved by column generation.

    Parameters
    ----------
    best_pattern : callable
        Returns the filling of one GPU that is worth most at given prices of the requests.
    patterns : list of ndarray
        The fillings that are known so far.
    """

    best_pattern: Callable[[Floats], Ints]
    patterns: list[Ints] = field(default_factory=list)
    _optima: list[tuple[Floats, Floats]] = field(default_factory=list, init=False)

    def gpu_fraction_used_per_request(self, count_by_request_kind: Ints) -> Floats:
        """Return how much of a GPU one request of each kind uses up when all requests are packed onto the fewest GPUs.

        A kind with no requests gets 0. The results are the duals of the linear
        program, so those of any requests that fit together on one GPU add up to at most 1.
        """
        # A slight, uneven excess breaks all ties between pivots, so that the method cannot cycle.
        demand = np.where(count_by_request_kind > 0, count_by_request_kind, -1) + 1e-5 * np.log(
            np.arange(len(count_by_request_kind)) + np.pi
        )
        for inverse, duals in self._optima:
            if (inverse @ demand).min() >= 0:
                return duals
        inverse, duals = self._run_simplex(demand)
        self._optima.append((inverse, duals))
        return duals

    def _run_simplex(self, demand: Floats) -> tuple[Floats, Floats]:
        """Solve the linear program for `demand`, and return the inverse of an optimal basis and its duals.

        The first basis gives each request a GPU of its own. Newly found ways to fill a GPU are added to `patterns`.
        """
        kinds = len(demand)
        inverse, paid = np.diag(np.sign(demand)), (demand > 0).astype(np.float64)
        columns = np.vstack([-np.eye(kinds), *self.patterns])  # Surplus is free, and a pattern costs one GPU.
        while True:
            duals = paid @ inverse
            gains = columns @ duals
            gains[kinds:] -= 1
            entering = int(gains.argmax())
            if gains[entering] <= TOLERANCE:
                duals[duals < TOLERANCE] = 0
                pattern = self.best_pattern(duals)
                if pattern @ duals <= 1 + 100 * TOLERANCE:
                    return inverse, duals
                self.patterns.append(pattern)
                entering, columns = len(columns), np.vstack([columns, pattern])
            direction = inverse @ columns[entering]
            steps = np.divide(inverse @ demand, direction, out=np.full(kinds, np.inf), where=direction > TOLERANCE)
            leaving = int(steps.argmin())
            row = inverse[leaving] / direction[leaving]
            inverse -= direction[:, None] * row
            inverse[leaving], paid[leaving] = row, entering >= kinds
