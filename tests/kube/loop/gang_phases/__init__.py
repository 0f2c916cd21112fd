"""Tests of what the loop does in the phases of a gang."""
