"""The `kubectl muster` plugin, which shows the scheduler's state and decisions.

cli      the entry point; `commands` has the commands, and `completion` provides shell completion
records  fallback responses from GangPlacements and Events, for when the scheduler is unreachable
views    human-readable output, written through `tables`
"""
