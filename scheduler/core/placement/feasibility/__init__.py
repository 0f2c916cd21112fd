"""Computes how many pods fit on each node and in each domain, and what limits that number."""
