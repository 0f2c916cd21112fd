"""A real Prometheus with Muster's rules, which scrapes made-up targets."""

import contextlib
import json
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from http import server
from pathlib import Path
from typing import Any

import yaml

from tests.patience import patient
from tests.testbed.machine import process
from tests.testbed.parts import prometheus


@dataclass
class Target:
    """What a target exports, or None while it is down, and the labels that its scrape adds."""

    text: str | Callable[[], str] | None
    labels: Mapping[str, str] = field(default_factory=dict)
    honor_labels: bool = False


def groups(*paths: Path) -> list[dict[str, Any]]:
    return [group for path in paths for group in yaml.safe_load(path.read_text())["groups"]]


def eventually(ask: Callable[[], object], wanted: object) -> None:
    for _ in process.until(patient(20), 0.2):
        if ask() == wanted:
            return
    found = ask()
    assert found == wanted, f"{found} instead of {wanted}"


class Site(server.HTTPServer):
    """Serves each target under its name, which is also its `instance`."""

    request_queue_size = 128
    running: prometheus.Prometheus

    def __init__(self, folder: Path, targets: dict[str, Target]) -> None:
        super().__init__(("127.0.0.1", 0), _Answer)
        self.folder, self.targets = folder, targets

    def announce(self) -> list[dict[str, Any]]:
        """Write the current targets for Prometheus's discovery, and return the jobs that read them."""
        jobs, address = [], f"127.0.0.1:{self.server_port}"
        for honor in (False, True):
            entries = [
                {"targets": [address], "labels": {"instance": name, "__metrics_path__": f"/{name}", **target.labels}}
                for name, target in self.targets.items()
                if target.honor_labels == honor
            ]
            path = self.folder / f"honor-{honor}.json"
            path.write_text(json.dumps(entries))
            jobs.append({"job_name": path.stem, "honor_labels": honor, "file_sd_configs": [{"files": [str(path)]}]})
        return jobs


class _Answer(server.BaseHTTPRequestHandler):
    server: Site
    wbufsize = -1
    timeout = 5

    def do_GET(self) -> None:
        text = self.server.targets.get(self.path[1:], Target(None)).text
        self.send_response(503 if text is None else 200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write((text() if callable(text) else text or "").encode())

    def log_message(self, *_: object) -> None:
        """Log nothing."""


@contextlib.contextmanager
def site(folder: Path, rule_groups: Iterable[dict[str, Any]], targets: dict[str, Target]) -> Iterator[Site]:
    """Run Prometheus with alerts that fire at once. At the end, no rule may be failing."""
    at_once = [group | {"rules": [_at_once(rule) for rule in group["rules"]]} for group in rule_groups]
    (folder / "rules.yaml").write_text(yaml.safe_dump({"groups": at_once}))
    with Site(folder, targets) as made, contextlib.closing(process.Group(folder)) as parts:
        threading.Thread(target=made.serve_forever).start()
        try:
            made.running = prometheus.start(parts, folder / "prometheus", made.announce(), [folder / "rules.yaml"])
            yield made
            assert not made.running.rule_errors(), made.running.rule_errors()
        finally:
            made.shutdown()


def _at_once(rule: dict[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in rule.items() if key != "for"}
