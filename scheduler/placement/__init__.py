"""The placement engine: pure functions that choose nodes and devices for a gang on a `Snapshot`."""
