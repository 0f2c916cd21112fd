"""Traces of gangs from admission to binding, for OpenTelemetry.

context      -- W3C trace context, and which trace a gang is in
spans        -- spans made of the observer's events
exporter     -- sends the spans of gangs
startup      -- starts all that where an endpoint is named
"""
