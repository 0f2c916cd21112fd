"""Takes each gang through its life cycle, and writes the core's decisions and their reasons to the API server.

Code belongs here if it acts on a decision, or puts one into words. It may import `inputs`, `core`, `record` and `common`.
"""
