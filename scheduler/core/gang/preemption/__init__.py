"""Who may preempt whom, and which victims or moves let a gang fit. Nothing here evicts."""
