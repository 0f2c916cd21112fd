"""The cluster's topology and free capacity as NumPy arrays, with one row per node.

A set of a node's GPUs or NICs is a bit mask. In array shapes, N counts nodes, G the GPUs of a node, S node shapes, and
V the vertices of the topology tree.
"""
