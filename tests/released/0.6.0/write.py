"""Writes what release 0.6.0 offers; see README.md."""

import runpy

import writers  # noqa: F401  the script below finds it already imported

if __name__ == "__main__":
    runpy.run_path("tests/released/0.3.0/write.py", run_name="__main__")
