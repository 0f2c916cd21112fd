"""Runs programs as transient units of the host's systemd, so that they outlive the driver's container.

All processes of a container end with it, whatever session or group they have.
"""

import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from dra_driver import driver_roots

RUNNING = "run/systemd/system"
"""Exists while systemd manages the host."""
PROGRAMS = ("systemd-run", "systemctl", "unshare", "sh")
FOLDERS = ("usr/bin", "bin")
"""Where a caller with the usual path finds them."""


@dataclass(frozen=True)
class HostUnits:
    """Manages transient units of the host's systemd.

    Attributes
    ----------
    host : Path
        Where we see the host's root.
    driver_root : str
        What the programs of the GPU driver take for the root, as the host calls it.
    """

    host: Path
    driver_root: str

    def _command(self, *args: str) -> tuple[str, ...]:
        return args if self.host == Path("/") else ("chroot", str(self.host), *args)

    def start(self, name: str, environment: Mapping[str, str], command: Sequence[str]) -> tuple[str, ...]:
        """Return the command that runs another one in a unit of its own, and ends with it and its exit status.

        No argument may have ``${`` or ``$$``, which systemd replaces.
        """
        variables = (f"--setenv={key}={value}" for key, value in environment.items())
        unit = f"--unit={name}-{secrets.token_hex(4)}"  # a unit that is about to end still has its name
        return self._command("systemd-run", "--quiet", "--wait", "--collect", unit, *variables, "--", *command)

    def kill(self, name: str) -> tuple[str, ...]:
        """Return the command that ends all units of a name at once."""
        return self._command("systemctl", "kill", "--signal=KILL", f"{name}-*.service")


def of_host(host: Path, driver_root: Path) -> HostUnits | None:
    """Return the systemd of a host; None if there is none with all that a unit needs. Both paths are as we see them."""
    there = all(any(driver_roots.find(host, f"{folder}/{name}") for folder in FOLDERS) for name in PROGRAMS)
    if not there or not (host / RUNNING).is_dir():
        return None
    return HostUnits(host, str(Path("/") / driver_root.relative_to(host)))
