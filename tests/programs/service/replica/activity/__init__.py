"""Idle and hung gangs."""
