"""OpenTelemetry traces of gangs, from admission to binding.

context      -- parses W3C trace context and derives a gang's trace
spans        -- builds spans from the observer's events
exporter     -- sends the spans to a collector
startup      -- enables tracing if an endpoint is configured
"""
