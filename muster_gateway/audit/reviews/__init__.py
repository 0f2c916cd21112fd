"""Reads finished audit logs, to verify them, search them, and replay their decisions."""
