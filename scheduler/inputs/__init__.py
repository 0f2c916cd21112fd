"""Turns API objects and policy files into the gangs, nodes and constraints that the core decides on.

Code belongs here if it reads or mirrors what users and the cluster provide. It may import `core`, `record` and `common`.
"""
