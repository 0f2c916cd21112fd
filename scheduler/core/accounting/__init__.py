"""The account of GPU-hours, which the live scheduler and the simulator keep in the same way.

The owners of state in this package:

- `Account`: GPU-hours. Changed by its `Meter`, which `scheduler/programs/service/replica/accountants.py` drives. Lifetime: 92
  days, within 20,000 entries.
"""
