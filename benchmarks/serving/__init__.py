"""Services that follow recorded requests, beside training gangs."""
