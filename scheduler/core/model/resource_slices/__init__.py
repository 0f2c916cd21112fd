"""Conversion between a node's devices and DRA ResourceSlices."""
