"""CEL expressions, a device to evaluate them on, and the results that Kubernetes gives."""

from pathlib import Path

DRIVER = "sample.example.com"
SAMPLE = {
    "name": "sample",
    "attributes": {
        "name": {"string": "NVIDIA H100 80GB HBM3"},
        "index": {"int": 2},
        "version": {"version": "580.65.6"},
        "built": {"string": "2026-03-01T01:30:00.25+01:00"},
    },
    "capacity": {"memory": {"value": "80Gi"}},
}
CASES = {
    line.removeprefix("fails ")
    .replace("OWN", f"device.attributes['{DRIVER}']")
    .replace("MEMORY", f"device.capacity['{DRIVER}'].memory"): "fails" if line.startswith("fails ") else "true"
    for line in Path(__file__).with_name("cel_cases.txt").read_text(encoding="utf-8").splitlines()
    if line and not line.startswith("#")
}
"""What kube-scheduler says of `SAMPLE`, by selector; `test_cel_live` asks it."""
