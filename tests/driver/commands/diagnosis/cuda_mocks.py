"""A CUDA library that answers the three calls of `cuda_client`."""

import subprocess
from pathlib import Path

from tests.driver.hardware import library, sysfs

SOURCE = """
#include <stdlib.h>
int cuInit(void) { return START; }
int cuCtxCreate_v2(void) { return 0; }
int cuMemAlloc_v2(void *out, size_t bytes) {
  static size_t used;
  const char *limit = getenv("CUDA_MPS_PINNED_DEVICE_MEM_LIMIT");
  return ENFORCES && limit && (used += bytes >> 20) > atol(limit + 2) ? 2 : 0;
}
"""


def install(root: Path, *, enforces: bool = True, start: int = 0) -> None:
    """Replace the placeholders of a host; `start` is the result of `cuInit`."""
    for path in root.rglob("libcuda.so*"):
        path.unlink()
    options = ["-shared", "-fPIC", f"-DENFORCES={int(enforces)}", f"-DSTART={start}", "-Wl,-soname,libcuda.so.1"]
    command = [*library.compiler(), *options, "-o", root / sysfs.LIBRARIES[0], "-x", "c", "-"]
    subprocess.run(command, input=SOURCE.encode(), check=True)
