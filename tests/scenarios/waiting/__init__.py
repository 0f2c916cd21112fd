"""A gang waits, and its user reads why."""
