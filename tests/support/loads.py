"""The size of the load in end-to-end tests. `make test-live` asks for the larger one."""

import os


def size(usual: int, large: int) -> int:
    return large if os.environ.get("MUSTER_LARGE_LOADS") else usual
