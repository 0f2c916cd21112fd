"""Discovers the node's hardware and reads its health, behind the interface `probes.Probe`."""
