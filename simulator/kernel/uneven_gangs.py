"""Gangs of equal workers and one smaller last pod, compiled: twin of ``engine._choose_roles`` for jobs of an odd size.

No node holds a worker and the last pod together, and the last pod fits wherever a worker does. So a domain holds the gang
exactly if it has nodes for the workers and one more node for the last pod, and the workers can always be placed first.
"""

from simulator.kernel import gangs, jit, rules, tree


@jit.inner
def domain(ganged, fabric, counts, c):  # type: ignore[no-untyped-def]
    """Return the first domain, in the engine's order, that holds workers of class c and their last pod; -1 for none."""
    need, last, required = ganged.need[c], ganged.last[c], ganged.required[c]
    finest = len(fabric.first_at) - 3
    if fabric.rule != tree.OPPORTUNITY:
        finest = min(finest, required if fabric.rule == tree.FIRST_FIT else max(required, ganged.preferred[last]))
    for level in range(finest, required - 1, -1):
        best = -1
        for i in range(fabric.first_at[level], fabric.first_at[level + 1]):
            vertex = fabric.at[i]
            if ganged.room[c, vertex] < need or ganged.room[last, vertex] <= need:
                continue
            if fabric.rule == tree.FIRST_FIT:
                return vertex
            own = counts.free_in[vertex], ganged.room[c, vertex]
            if best < 0 or own < (counts.free_in[best], ganged.room[c, best]):
                best = vertex
        if best >= 0:
            return best
    return -1


@jit.inner
def choose_nodes(ganged, fabric, counts, nodes, pods, c, within):  # type: ignore[no-untyped-def]
    """Fill ``ganged.chosen`` for a role whose rule compares single nodes: one pod, or any number by a peer's rule."""
    p, need, vertices = ganged.pod[c], ganged.need[c], len(fabric.level)
    count = 0
    for node in range(fabric.first_node[within], fabric.last_node[within]):
        if ganged.fit[c, node] and counts.free[node] >= pods.gpus[p]:
            rank = 0
            if fabric.rule != tree.FIRST_FIT:
                held = _pods_that_fit(nodes, pods, fabric.row[node], p)
                by_name = held * vertices + fabric.alphabet[fabric.ancestor[fabric.ancestor.shape[0] - 1, node]]
                rank = counts.free[node] * 64 + held if fabric.rule == tree.OPPORTUNITY else by_name
            ganged.other[count] = rank * vertices + node
            count += 1
    gangs.ascend(ganged.other, count)
    if fabric.rule == tree.OPPORTUNITY:
        least = 0
        cheapest = 0
        for i in range(min(count, ganged.beam)):
            ganged.chosen[0] = ganged.other[i] % vertices
            price, _ = gangs.price_of(ganged, fabric, counts, nodes, pods, c, ganged.chosen)
            if i == 0 or price < least:
                least = price
                cheapest = i
        ganged.other[0] = ganged.other[cheapest]
    for i in range(need):
        ganged.chosen[i] = ganged.other[i] % vertices
    gangs.ascend(ganged.chosen, need)


@jit.hot
def _pods_that_fit(nodes, pods, row, p):  # type: ignore[no-untyped-def]
    """Return how many pods with whole GPUs a node can take."""
    free = 0
    for g in range(nodes.gpus[row]):
        if nodes.gpu[row, g] == rules.FULL and (pods.eligible[p, row] >> g) & 1:
            free += 1
    held = min(nodes.pods[row], free // pods.gpus[p])
    if pods.cpu[p]:
        held = min(held, nodes.cpu[row] // pods.cpu[p])
    if pods.memory[p]:
        held = min(held, nodes.memory[row] // pods.memory[p])
    return held


@jit.inner
def add_last(run, ganged, fabric, counts, nodes, pods, c, within, slot):  # type: ignore[no-untyped-def]
    """Place the last pod beside the workers in the slots from `slot` on; return the bandwidth of the whole gang."""
    need, last, gpus = ganged.need[c], ganged.last[c], pods.gpus[ganged.pod[c]]
    for i in range(need):  # only the counts change: prices read nothing else of other nodes
        row = run.slot_row[slot + i]
        tree.recount(fabric, counts, nodes.gpus[row], nodes.order[row], counts.free[nodes.order[row]] - gpus)
    choose_nodes(ganged, fabric, counts, nodes, pods, last, within)
    node, p = ganged.chosen[0], ganged.pod[last]
    for i in range(need):
        row = run.slot_row[slot + i]
        tree.recount(fabric, counts, nodes.gpus[row], nodes.order[row], counts.free[nodes.order[row]] + gpus)
        ganged.chosen[i + 1] = nodes.order[row]
    run.slot_row[slot + need] = fabric.row[node]
    run.slot_mask[slot + need] = gangs.mask_of(fabric, nodes, pods, p, node, pods.gpus[p])
    gangs.ascend(ganged.chosen, need + 1)
    return gangs.bandwidth(ganged, fabric, nodes, pods, c, ganged.chosen, node)
