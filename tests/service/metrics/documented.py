"""The alerts and the manual's example queries, which tests run against the metrics."""

import re

from tools.manual import alerts, sources

ALERTS = tuple(alerts.FILES.values())
QUERIES = re.findall(r"(?m)^\| [^|]+\? \| `(.+)` \|$", (sources.ROOT / "docs/reference/monitoring.md").read_text())
