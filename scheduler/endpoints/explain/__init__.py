"""The read-only explain API: queries about gangs, pods and the cluster.

The owners of state in this package:

- `Predictions`: requests of suspended jobs, for listings. Changed by requests for the queue. Lifetime: until the first
  request after 5 minutes.
- `History`: past decisions, for explanations. Changed by the loop's observer. Lifetime: the latest 2,000 gangs.
"""
