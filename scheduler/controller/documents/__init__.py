"""Apply muster.dev configuration ("documents") to a running scheduler, from custom resources or files.

Each kind has one parser, shared by the webhook, the control loop and the simulator. A rejected document changes
nothing: the last accepted version stays in effect, even after a leader change.
"""
