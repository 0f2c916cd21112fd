"""Where a gang's pods are, and whether kube-scheduler would bind them under a spread constraint."""

from collections import Counter

from scheduler.core.gang import decision_machine
from scheduler.core.model import gangs

GPUS = 4


def binds(there: Counter[str], pods: Counter[str], rule: gangs.Balance) -> bool:
    """Do what kube-scheduler does: bind each pod once its domain, with it, has no more than the skew above the emptiest."""
    there, waiting = Counter(there), Counter(pods)
    while sum(waiting.values()):
        least = 0 if len(there) < rule.wanted else min(there.values())
        able = [domain for domain in waiting if waiting[domain] and there[domain] + 1 - least <= rule.skew]
        if not able:
            return False
        for domain in able[:1]:
            there[domain] += 1
            waiting[domain] -= 1
    return True


def where(machine: decision_machine.Machine, name: str, level: str) -> Counter[str]:
    nodes = machine.scoring.topology.nodes
    names = (nodes[grant.node].name for grant in machine.placed_gangs[name].placement.grants)
    return Counter(node[:2] if level == "rack" else node for node in names)


def domain(node: str, level: str) -> str:
    return node[:2] if level == "rack" else node
