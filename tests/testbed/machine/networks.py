"""A network of its own for a cluster whose pods call the API server.

In the machine's network nothing answers at the Service address that every pod is told, and two clusters give their pods
the same addresses. Nothing outside can be reached from here. The network ends with the last process in it.
"""

import contextlib
import ctypes
import os
import subprocess
import threading
from collections.abc import Iterator

CLONE_NEWNET = 0x40000000  # linux/sched.h
SERVICE = "10.96.0.1"  # of `kubernetes`, the first address of the range of Services
NODE = "198.51.100.10"
_libc = ctypes.CDLL(None, use_errno=True)

LOOPBACK = ("link set lo up",)

COMMANDS = (
    *LOOPBACK,
    f"address add {SERVICE}/32 dev lo",
    # The API server takes its address from the default route, which leads nowhere.
    "link add eth0 type veth peer name eth0p",
    f"address add {NODE}/24 dev eth0",
    "link set eth0 up",
    "link set eth0p up",
    "route add default via 198.51.100.1",
)


@contextlib.contextmanager
def private(commands: tuple[str, ...] = COMMANDS) -> Iterator[None]:
    """Put this thread, and what it starts from now on, into a new network; the thread returns at the end."""
    if threading.current_thread() is not threading.main_thread():
        raise RuntimeError("parts of a cluster are started by the main thread, so only that one can change its network")
    before = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    try:
        _check(_libc.unshare(CLONE_NEWNET), "a network namespace can't be made")
        try:
            for command in commands:
                subprocess.run(["ip", *command.split()], check=True)
            yield
        finally:
            _check(_libc.setns(before, CLONE_NEWNET), "the way back into the machine's network failed")
    finally:
        os.close(before)


def _check(status: int, what: str) -> None:
    if status:
        number = ctypes.get_errno()
        raise OSError(number, f"{what}: {os.strerror(number)}")
