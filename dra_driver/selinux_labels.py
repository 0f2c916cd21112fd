"""Labels by which SELinux lets containers use what the driver keeps for them below the kubelet's folder."""

import contextlib
import os
from pathlib import Path

LABEL = "security.selinux"
FOR_CONTAINERS = b"system_u:object_r:container_file_t:s0\0"


def open_to_containers(*paths: Path) -> None:
    """Let containers use files and folders where SELinux decides; elsewhere they have no label."""
    for path in paths:
        with contextlib.suppress(OSError):
            if os.getxattr(path, LABEL) != FOR_CONTAINERS:
                os.setxattr(path, LABEL, FOR_CONTAINERS)
