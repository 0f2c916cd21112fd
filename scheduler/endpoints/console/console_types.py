"""Response types for the web console.

Responses that are polled every second use compact rows, because 5,000 nodes have 40,000 devices.
"""

import msgspec

from scheduler.core.placement.links import node_trees
from scheduler.endpoints.explain import answer_types
from scheduler.endpoints.explain.answer_types import Value
from scheduler.endpoints.explain.queue import listings


class MapDomain(Value, frozen=True):
    """A domain that directly contains nodes. Its `nodes` entries in the map follow those of the previous domain."""

    name: str
    level: str
    nodes: int


class MapMachine(Value, frozen=True):
    """A kind of node: how many GPUs it has, the pairs of them that NVLink joins, and their names."""

    gpus: int
    joints: list[tuple[int, int]]
    names: list[str]


class MapGang(Value, frozen=True):
    """A gang that holds devices, with the number by which the node rows refer to it.

    `workload` is the object that the user created, such as "Deployment ml/chat", or "" if it is unknown. `name` is that
    object as kubectl names it, such as "deployment/chat".
    """

    number: int
    gang: str
    tenant: str
    workload: str = ""
    name: str = ""


class MapNode(msgspec.Struct, frozen=True, array_like=True):
    """A node as a row: its number, whether it takes pods, failed GPUs as bits, and for each GPU who has it.

    `owners` has numbers of gangs; 0 for a free GPU, -1 for one that several gangs share, -2 for one of a pod without a gang,
    -3 for one of a gang that the caller may not see, -4 for one held by a device plugin, -5 for one held by another driver,
    -6 for one of a terminating pod whose gang was evicted or has ended.
    """

    node: int
    open: bool
    failed: int
    owners: list[int]


class Map(Value, frozen=True):
    """All GPUs of the cluster, or what has changed since a version. Nodes without GPUs are left out.

    `version` is to be sent as `since` with the next question. With `whole` the answer replaces what was known, and has
    `domains`, the `names` of the nodes in order, and the place in `machines` of the `kinds` that they are of. Without, `gangs`
    and `nodes` are those that are new or have changed.
    """

    by: answer_types.Replica
    version: str
    whole: bool
    domains: list[MapDomain]
    names: list[str]
    machines: list[MapMachine]
    kinds: list[int]
    gangs: list[MapGang]
    nodes: list[MapNode]


class Memory(Value, frozen=True):
    """Memory in use of each GPU in per cent, -1 where it is not known, by nodes in the order of the map.

    `problem` says why nothing is known, "" where something is.
    """

    by: answer_types.Replica
    nodes: list[list[int]]
    problem: str


class TenantUse(Value, frozen=True):
    """What a tenant holds and waits for; GPUs in thousandths. `quota` and `borrow` are null without quotas.

    `stopped` is whether a QueueStop applies to it.
    """

    tenant: str
    gpu_milli: int
    running: int
    waiting: int
    quota: int | None
    borrow: int | None
    stopped: bool = False


class Decision(Value, frozen=True):
    """Something that was decided about a gang, in words."""

    at: str
    namespace: str
    name: str
    what: str
    text: str
    because: str


class EndedGang(Value, frozen=True):
    """A gang that has ended, and what happened to it last."""

    at: str
    namespace: str
    kind: str
    name: str
    owner: str
    tenant: str
    gpus: int
    text: str


class RunningGang(Value, frozen=True):
    """A running gang, by `namespace/name`, with what is allocated to it. `message` is "" unless something needs attention."""

    gang: str
    tenant: str
    pods: int
    gpus: int
    nodes: int
    level: str
    domain: str
    message: str
    workload: str = ""
    priority: int = 0


class TableRow(Value, frozen=True):
    """The texts of a row by their headings, and the `namespace/name` of the gang that it links to."""

    gang: str
    cells: dict[str, str]


class Table(Value, frozen=True):
    """A table as `kubectl muster` prints it. `note` says what it leaves out, or is ""."""

    name: str
    rows: list[TableRow]
    note: str


class Overview(Value, frozen=True):
    """What is new in the cluster: use, tenants, gangs that do not run yet, decisions and gangs that have ended, newest first.

    `total_waiting` counts gangs that do not run, also where fewer are listed. `running` has the largest of the
    `totalRunning` gangs. `freeGpus` is as in `Top`. Waiting gangs of one workload with the same message are listed
    once, and `replicas` has their number by the `namespace/name` of that entry. `queue` has the waiting rows of
    `/explain/queue`. `table` is null unless the request names one. `names` has the workloads of the listed gangs as
    kubectl names them, by `namespace/name`. With `restricted`, the caller may read only some namespaces.
    """

    by: answer_types.Replica
    devices: answer_types.Devices
    fragmentation: list[answer_types.Fragment]
    tenants: list[TenantUse]
    total_waiting: int
    waiting: list[answer_types.GangLine]
    decisions: list[Decision]
    ended: list[EndedGang]
    left_out: list[answer_types.LeftOut]
    reservations: list[answer_types.Reservation] = msgspec.field(default_factory=list)
    total_running: int = 0
    running: list[RunningGang] = msgspec.field(default_factory=list)
    free_gpus: list[answer_types.FreeGpus] = msgspec.field(default_factory=list)
    replicas: dict[str, int] = msgspec.field(default_factory=dict)
    queue: list[listings.Row] = msgspec.field(default_factory=list)
    table: Table | None = None
    names: dict[str, str] = msgspec.field(default_factory=dict)
    restricted: bool = False


class NodeDevice(Value, frozen=True):
    """A GPU of a node: who has it, how much of it is free, and the taints that keep pods off it.

    `memory_used_mib` is null where it is not known. `held` says in words who has a GPU that Muster does not allocate although
    it has not failed, and is "" for other GPUs.
    """

    name: str
    model: str
    memory_mib: int
    numa: int
    free_milli: int
    failed: bool
    taints: list[str]
    gangs: list[str]
    memory_used_mib: int | None = None
    held: str = ""


class NodeLink(Value, frozen=True):
    """NVLinks between two GPUs of a node, by their places; `gbps` is GB/s of all of them in one direction."""

    a: int
    b: int
    links: int
    gbps: float


class Node(Value, frozen=True):
    """A node with its devices; `closed` says why nothing new can start there, "" where it can.

    `linksAre` is ``stated`` by the driver, ``assumed`` from the machine model, or ``unknown``. Where `kubeletChooses`, a device
    plugin serves the node: `devices` count its GPUs, and their order says nothing about which one a pod has. `health`
    describes the health signals that fire on the node, or is "". `tree` has its sockets, PCIe switches, GPUs and NICs.
    """

    by: answer_types.Replica
    name: str
    domain: str
    machine: str
    driver_version: str
    closed: str
    use: answer_types.NodeUse
    devices: list[NodeDevice]
    links: list[NodeLink]
    tree: node_trees.NodeTree
    links_are: str = "stated"
    kubelet_chooses: bool = False
    health: str = ""


class Room(Value, frozen=True):
    """A set of gangs whose end gives a waiting gang its quota and capacity, or null if there is none.

    `text` is the same result as a sentence.
    """

    by: answer_types.Replica
    gang: str
    text: str
    clearing: answer_types.Clearing | None
