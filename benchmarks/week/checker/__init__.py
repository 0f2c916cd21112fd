"""Evaluates a cluster as its users would. It reads only API objects, and imports nothing of Muster."""
