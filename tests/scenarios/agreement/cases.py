"""Small clusters with one job each, drawn from a seed.

Left out is what the manual names as not counted, such as an affinity to pods that run nowhere.
"""

import random
from dataclasses import dataclass, field
from typing import Any

from scheduler.core.model import names
from scheduler.inputs.workloads.operators import jobsets, leader_worker_sets
from tests.support import live

type Item = dict[str, Any]

NODES = 4
HOST, RACK, POOL = "kubernetes.io/hostname", "muster.dev/rack", "example.com/pool"
"""The last is no level."""

JOB_NAME, OPERATORS_JOB = "batch.kubernetes.io/job-name", "training.kubeflow.org/job-name"
OWN_LABEL = {
    "Job": JOB_NAME,
    "JobSet": jobsets.NAME,
    "PyTorchJob": OPERATORS_JOB,
    "group": "run",
    "Pod": "run",
}
OWN_LABEL[leader_worker_sets.KIND] = leader_worker_sets.GROUP_KEY
"""The kinds of job, each with a label that all of its pods have, and no template."""

TAINT = {"key": "special", "effect": "NoSchedule"}
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


@dataclass
class Case:
    """A cluster and a job; nodes go by their numbers.

    Attributes
    ----------
    roles : dict
        The count and the template of each.
    running : list
        Pods that are there before, each after its node.
    disks : list
        Node and GiB of each free local disk.
    flavor : dict
        Node labels that Kueue adds to the selectors of the pods.
    late : bool
        The workers of a LeaderWorkerSet are made when their leader runs.
    queue : str
        State of the Queue of Volcano that the pods' PodGroup names, "" for no such group.
    """

    kind: str
    roles: dict[str, tuple[int, Item]]
    pools: str = "abab"
    tainted: list[int] = field(default_factory=list)
    running: list[tuple[int, Item]] = field(default_factory=list)
    disks: list[tuple[int, int]] = field(default_factory=list)
    flavor: dict[str, str] = field(default_factory=dict)
    quota: int = 0
    priority: str = ""
    late: bool = False
    queue: str = ""


def template(app: str, claim: str = "one", **spec: Any) -> Item:
    """Return the template of a pod, which has no devices for the claim ""."""
    own = live.pod("", claim=claim, gated=False)["spec"] | spec
    if not claim:
        del own["resourceClaims"]
    return {"metadata": {"labels": {"app": app}, "annotations": {}}, "spec": own}


def term(key: str, app: str, **more: Any) -> Item:
    return {"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}, **more}


def with_term(pod: Item, kind: str, rule: Item) -> Item:
    pod["spec"].setdefault("affinity", {}).setdefault(kind, {REQUIRED: []})[REQUIRED].append(rule)
    return pod


def disk_claim(gib: int = 1) -> Item:
    size = {"requests": {"storage": f"{gib}Gi"}}
    return {"accessModes": ["ReadWriteOnce"], "storageClassName": "disks", "resources": size}


def own_disk(gib: int = 1) -> Item:
    return {"name": "own", "ephemeral": {"volumeClaimTemplate": {"spec": disk_claim(gib)}}}


SHARED_DISK = {"name": "shared", "persistentVolumeClaim": {"claimName": "shared"}}


def drawn(seed: int) -> Case:
    """Return a case with a few features only: with many, hardly any job would start."""
    dice = random.Random(seed)
    kind = list(OWN_LABEL)[seed % len(OWN_LABEL)]
    roles = ("main",) if kind in ("Job", "Pod") else ("main", "more")[: dice.randint(1, 2)]
    most = 1 if kind == "Pod" else 5 if len(roles) == 1 else 3
    claims, app = ("one", "one", "four", "eight"), dice.choice(("", "main"))
    case = Case(kind, {role: (dice.randint(1, most), template(app or role, dice.choice(claims))) for role in roles})
    if kind == leader_worker_sets.KIND:
        (count, first), *others = case.roles.values()
        case.roles = {"leader": (1, first), "worker": others[0] if others else (count, first)}
        case.late = dice.random() < 0.3
    case.pools = "".join(dice.choices("ab", k=NODES))
    for node in dice.sample(range(NODES), dice.randint(1, NODES)):
        case.running.append((node, template(dice.choice(("main", "old")), dice.choice(("", "", "four", "eight")))))
    for feature in dice.sample(FEATURES, dice.randint(2, 4)):
        feature(case, dice)
    if kind != "Pod" and dice.random() < 0.4:
        _elastic(case, dice)
    if kind not in ("Job", "Pod", leader_worker_sets.KIND) and dice.random() < 0.3:
        case.roles["driver"] = 1, template("driver", "")
    return case


def _elastic(case: Case, dice: random.Random) -> None:
    least = dice.randint(1, min(count for count, _ in case.roles.values()))
    by_role = case.kind in ("JobSet", "PyTorchJob") and dice.random() < 0.6
    for count, pod in case.roles.values():
        pod["metadata"]["annotations"][names.MIN_MEMBER] = str(dice.randint(1, count) if by_role else least)


def _some(case: Case, dice: random.Random) -> list[Item]:
    every = [pod for _, pod in case.roles.values()]
    return dice.sample(every, dice.randint(1, len(every)))


def _term(case: Case, dice: random.Random, app: str = "") -> Item:
    keys = {"matchLabelKeys": [OWN_LABEL[case.kind]]} if not app and dice.random() < 0.3 else {}
    return term(dice.choice((HOST, RACK, POOL)), app or dice.choice(("main", "main", "more", "old")), **keys)


def _resources(case: Case, dice: random.Random) -> None:
    asked = dice.choice(({"cpu": "60"}, {"cpu": "40"}, {"memory": "600Gi"}))
    for pod in (*_some(case, dice), case.running[0][1]):
        pod["spec"]["containers"][0]["resources"]["requests"] |= asked


def _selector(case: Case, dice: random.Random) -> None:
    for pod in _some(case, dice):
        pod["spec"]["nodeSelector"] = {POOL: dice.choice("ab")}


def _flavor(case: Case, dice: random.Random) -> None:
    case.flavor = {RACK: dice.choice("ab")}


def _taints(case: Case, dice: random.Random) -> None:
    case.tainted = dice.sample(range(NODES), dice.randint(1, NODES))
    for pod in _some(case, dice)[dice.randint(0, 1) :]:
        pod["spec"]["tolerations"] = [TAINT]


def _ports(case: Case, dice: random.Random) -> None:
    for pod in (*_some(case, dice), case.running[0][1]):
        pod["spec"]["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 80}]


def _apart(case: Case, dice: random.Random) -> None:
    rule = _term(case, dice)
    for pod in _some(case, dice):
        with_term(pod, "podAntiAffinity", rule)


def _repelled(case: Case, dice: random.Random) -> None:
    for node in dice.sample(range(NODES), 2):
        case.running.append((node, with_term(template("shy", ""), "podAntiAffinity", _term(case, dice, "main"))))


def _beside(case: Case, dice: random.Random) -> None:
    rule = _term(case, dice, dice.choice(("main", case.running[0][1]["metadata"]["labels"]["app"])))
    for pod in _some(case, dice):
        with_term(pod, "podAffinity", rule)


def _spread(case: Case, dice: random.Random) -> None:
    rule = _term(case, dice) | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
    for pod in _some(case, dice):
        pod["spec"]["topologySpreadConstraints"] = [rule]


def _level(case: Case, dice: random.Random) -> None:
    level = dice.choice(("rack", "node"))
    for _, pod in case.roles.values():
        pod["metadata"]["annotations"][names.REQUIRED_LEVEL] = level


def _disks(case: Case, dice: random.Random) -> None:
    case.disks = [(dice.randrange(NODES), dice.randint(1, 2)) for _ in range(dice.randint(1, 5))]
    volume = dice.choice((own_disk(1), own_disk(2), SHARED_DISK))
    for pod in _some(case, dice):
        pod["spec"]["volumes"] = [volume]


def _quota(case: Case, dice: random.Random) -> None:
    case.quota = dice.choice((2, 8, 16))
    for _, pod in case.roles.values():
        pod["metadata"]["labels"][names.TENANT] = "research"


def _priority(case: Case, dice: random.Random) -> None:
    case.priority = dice.choice(("PreemptLowerPriority", "PreemptLowerPriority", "Never"))
    for _, pod in case.roles.values():
        pod["spec"]["priorityClassName"] = "high"


FEATURES = (
    *(_resources, _selector, _flavor, _taints, _ports, _level, _quota, _priority, _repelled, _beside),
    *(_apart, _spread, _disks) * 2,
)
