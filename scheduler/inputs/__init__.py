"""Turns API objects and policy files into the gangs, nodes and constraints that the core decides on.

Code belongs here if it knows the format of these objects, or caches them. That includes Muster's own plans and annotations,
and the patches for them, which `controller` sends. This package may import `core`, `record` and `common`.
"""
