"""Immutable value types for devices, nodes, the network topology, requests and gangs."""
