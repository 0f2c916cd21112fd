"""Services that an Envoy-based gateway calls to authenticate, authorise, charge and audit requests to models and tools.

It is a program of its own beside the gateway, and decides nothing about devices.

protocols     -- the protocols of Envoy, and CEL's syntax tree
principals    -- credentials in, one principal out
policies      -- the document that people write, its rules, limits
endpoints     -- which endpoints of a pool suit a request
audit         -- a Merkle log in static files
costs         -- GPU-seconds and tokens by tenant and pool, in one ledger that all replicas share
authorisation -- requests of each wire form, decided in one way
scaling       -- for how many replicas there is room, for autoscalers
admission     -- the same policy for pods
workers       -- one keeper that follows the outside, and workers that answer from what it published
commands      -- the commands of `muster-gateway`
"""
