"""The first compilation is announced before it begins, and only once."""

import pytest

from simulator import compiled

numba = pytest.importorskip("numba")


@pytest.mark.slow
def test_only_the_first_compilation_is_announced() -> None:
    ready, new, newer = (numba.njit(lambda: 1) for _ in range(3))
    ready()
    compiled_before = []
    with compiled.announcing(lambda: compiled_before.append(len(new.signatures))):
        ready()
        assert compiled_before == []
        new(), newer()
    assert compiled_before == [0]
