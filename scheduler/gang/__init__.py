"""The decision machine: a state machine without I/O or clock that turns cluster events into scheduling effects."""
