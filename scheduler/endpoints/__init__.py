"""The scheduler's HTTP endpoints: the admission webhooks, the extender, the explain API and the console.

Code belongs here if it answers a request. `server` is the HTTP server, and `explain_routes` and `openapi` route and
describe the explain API. This package may import `controller`, `inputs`, `core`, `record` and `common`.
"""
