"""Gives working nodes stale conditions and notices of maintenance."""

import random
import time

from tests.scenarios.differential import node_pools

STALE = (
    {"type": "NetworkingReady", "status": "False", "reason": "IPAMDNotReady"},
    {"type": "AcceleratedHardwareReady", "status": "False", "reason": "DCGMError"},
    {"type": "ReadonlyFilesystem", "status": "True", "reason": "FilesystemIsReadOnly"},
    {"type": "SysLogsXIDError", "status": "True"},
)


def add(monkeypatch, has_condition, has_notice):
    """Give signals to the nodes whose names pass the two tests, also to those that an autoscaler adds."""
    new_node = node_pools.new_node

    def with_signals(name, *arguments, **more):
        node = new_node(name, *arguments, **more)
        if has_condition(name):
            node["status"]["conditions"].append(random.Random(name).choice(STALE))
        if has_notice(name):
            node["metadata"]["labels"]["cloud.google.com/scheduled-maintenance-time"] = str(int(time.time()) + 10_800)
        return node

    monkeypatch.setattr(node_pools, "new_node", with_signals)


def draw(monkeypatch, seed):
    add(
        monkeypatch,
        lambda name: random.Random(f"condition {seed} {name}").random() < 0.3,
        lambda name: random.Random(f"notice {seed} {name}").random() < (0.3, 1.0)[seed % 2],
    )
