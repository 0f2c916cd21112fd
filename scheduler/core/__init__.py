"""Decides which gangs start, on which devices, and which are preempted.

Code belongs here if it is a pure decision, or a value that decisions use. The core has no clock, socket, logger, random
source or Kubernetes client. Of the other folders of `scheduler`, it imports only `common`.
"""
