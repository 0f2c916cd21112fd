"""Reads, generates and writes job traces, which are stored in memory as columns."""
