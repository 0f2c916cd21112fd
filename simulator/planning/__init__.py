"""Capacity planning: what another fleet, load, quota or policy would change, and how many machines meet a goal."""
