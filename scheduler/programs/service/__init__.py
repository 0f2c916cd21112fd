"""The program ``muster-scheduler``: settings, leader election, control loop, metrics and tracing."""
