"""The loop that reports events to the decision machine and carries out what it decides."""
