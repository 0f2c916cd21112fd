"""Queries that only the web console uses: the GPU map, the overview lists, and the blockers of a gang."""
