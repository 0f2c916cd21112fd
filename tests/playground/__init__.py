"""Tests of `make playground`."""
