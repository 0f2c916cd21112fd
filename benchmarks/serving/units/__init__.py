"""Models with prefill and decode replicas that follow recorded requests, beside training jobs."""
