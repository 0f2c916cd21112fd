"""Logs and the export of traces."""
