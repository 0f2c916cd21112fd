"""The life cycle of a gang: a step for each phase, and the holds before the queue. No I/O, and no clock of its own.

Start at `reconcile`. A step reads a `Context` and yields `actions`, which the control loop carries out one by one.
"""
