"""The alerts and the manual's example queries, which tests run against the metrics."""

import re

from tools.manual import alerts, sources

ALERTS = tuple(alerts.FILES.values())
PAGE = (sources.ROOT / "docs/reference/monitoring.md").read_text()
RECORDED = re.findall(r"(?m)^\| `(muster:\S+)` \| ([^|]+) \|", PAGE)
"""Each recorded series with the text that lists its labels."""
QUERIES = re.findall(r"(?m)^\| [^|]+\? \| `(.+)` \|$", PAGE)
