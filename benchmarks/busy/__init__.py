"""The decision machine on a busy shared cluster."""
