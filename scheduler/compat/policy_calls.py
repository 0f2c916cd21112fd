"""Readers of a gateway policy that the releases offered. The gateway itself compiles a policy as it reads it."""

from pathlib import Path

from muster_gateway.policies.policy_documents import GatewayPolicy, PolicyError, checked
from scheduler.common import document


def read(path: Path) -> GatewayPolicy:
    """Read and validate an inference gateway's policy from a file.

    Raises
    ------
    PolicyError
    """
    return checked(document.read(path, PolicyError))


def parse(file: str, text: str) -> GatewayPolicy:
    """Read an inference gateway's policy from text; `file` is its name in messages.

    Raises
    ------
    PolicyError
    """
    return checked(document.parse(file, text, PolicyError))
