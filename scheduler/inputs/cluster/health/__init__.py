"""Reads the health of nodes from Nodes and pods."""
