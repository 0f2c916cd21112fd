"""Implements a Kueue AdmissionCheck controller.

The owners of state in this package:

- `CheckedWorkloads`: the answer of each admission check, and when a Pending one is evaluated again. Changed by Kueue's
  objects, the loop's answers and a timer. Lifetime: while the Workload has quota.
- `Requeues`: the moved gangs that keep their devices while Kueue requeues them. Lifetime: until the Workload has quota
  again, and at most `requeues.DEVICE_RESERVATION_S`.
- `DeclinedGangs`: declined admission checks. Changed by `ReservationRequests`. Lifetime: until Kueue retries or the
  Workload ends.
"""
