"""Gangs on the nodes of device plugins."""
