"""A minimal CUDA program: ``cuda_client.py LIBRARY MIB...`` prints the result code of each allocation."""

import ctypes
import sys


def main() -> None:
    cuda, context, memory = ctypes.CDLL(sys.argv[1]), ctypes.c_void_p(), ctypes.c_uint64()
    if code := cuda.cuInit(0) or cuda.cuCtxCreate_v2(ctypes.byref(context), 0, 0):
        sys.exit(f"CUDA does not start: error {code}")
    codes = (cuda.cuMemAlloc_v2(ctypes.byref(memory), ctypes.c_size_t(int(mib) << 20)) for mib in sys.argv[2:])
    sys.stdout.write(" ".join(map(str, codes)))


if __name__ == "__main__":
    main()
