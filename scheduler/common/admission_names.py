"""Names of the objects by which the API server asks Muster about pods: who makes them and who removes them read them here."""

PLACEMENT = "muster-placement"
"""The scheduler's admission policy."""

POOLS, REQUIREMENTS, APPROVALS = "muster-serving-pools", "muster-gateway-requirements", "muster-gateway-approvals"
"""The gateway's policies and webhook configurations.

The API server calls webhooks by the order of these names. That of the scheduler, ``muster-scheduler``, has to come first: it
gives all pods of a gang one decision id, and an id that is there stays.
"""
