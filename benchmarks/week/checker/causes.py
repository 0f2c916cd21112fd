"""One cause for each GPU that does no work, and one for each Job that waits."""

from collections import Counter

from benchmarks.week.checker.states import State

WORKING, HELD, HALF = "working", "held or stopped", "a gang lacks some pods"
DEAD = "a pod is on a dead node"
UNLENT, SCATTERED, BLOCKED = "a lending limit", "free GPUs are scattered", "a pod has their CPUs or memory"


def of_wait(state: State, key: str) -> str:
    """Return why one of the incomplete Jobs does not run."""
    job = state.jobs[key]
    if key in state.lost and state.lacks_pods(key):
        return DEAD
    if key in state.bound:
        return HALF
    if state.is_held(key):
        return HELD
    if len(state.pending.get(key, ())) < job.pods:
        return "pods are being recreated"
    if key in state.fitting:
        return f"it fits: {state.status(key).reason or 'no reason given'}"
    if sum(state.free.values()) < job.gpus:
        return "too few GPUs, within its quota" if state.is_within_quota(key, job.gpus) else "too few GPUs to borrow"
    if state.nodes_for(job, state.free):
        return UNLENT
    return "it fits only across racks" if sum(n // job.pod_gpus for n in state.free.values()) >= job.pods else SCATTERED


def of_gpus(state: State) -> Counter[str]:
    """Divide all GPUs into `WORKING` and the causes of idleness."""
    gpus = Counter({"a node is down or drained": sum(node.gpus for node in state.nodes.values() if not node.usable)})
    for pod in state.pods.values():
        if pod.node in state.free and not pod.ended:
            running = HALF if pod.workload in state.incomplete else WORKING
            gpus[running if pod.ready and pod.is_active else "pods start or terminate"] += int(pod.requests.gpus)
            gpus[BLOCKED] += pod.gpus - int(pod.requests.gpus)
    free, left_out = dict(state.free), []
    for key, job in state.waiting.items():
        if key in state.fitting and state.fits(job, free):
            gpus[f"a job waits, {of_wait(state, key)}"] += job.gpus
            for node in state.nodes_for(job, free):
                free[node] -= job.pod_gpus
        else:
            left_out.append(job.gpus)
    gpus[UNLENT] = min(state.unlent, sum(free.values()))
    rest = sum(free.values()) - gpus[UNLENT]
    if left_out:
        gpus[SCATTERED if min(left_out) <= rest else "too few for any waiting job"] = rest
    else:
        gpus["no further job waits"] = rest
    return +gpus
