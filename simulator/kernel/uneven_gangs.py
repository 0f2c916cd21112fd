"""Gangs of equal workers and one smaller last pod, compiled: twin of ``several_roles`` for jobs of an odd size.

No node holds a worker and the last pod together, and the last pod fits wherever a worker does. So a domain holds the gang
exactly if it has nodes for the workers and one more node for the last pod, and the workers can always be placed first.
"""

from simulator.kernel import gangs, jit, rules, tree


@jit.inner
def domain(ganged, fabric, counts, c, after=-1):  # type: ignore[no-untyped-def]
    """Return the first domain, in the engine's order, that holds workers of class c and their last pod; -1 for none.

    Given that domain as `after`, return the second of its level.
    """
    need, last, required = ganged.need[c], ganged.last[c], ganged.required[c]
    finest = len(fabric.first_at) - 3
    if fabric.rule != tree.OPPORTUNITY:
        finest = min(finest, required if fabric.rule == tree.FIRST_FIT else max(required, ganged.preferred[last]))
    for level in range(finest, required - 1, -1):
        best = -1
        for i in range(fabric.first_at[level], fabric.first_at[level + 1]):
            vertex = fabric.at[i]
            if vertex == after or ganged.room[c, vertex] < need or ganged.room[last, vertex] <= need:
                continue
            if fabric.rule == tree.FIRST_FIT:
                return vertex
            own = counts.free_in[vertex], ganged.room[c, vertex]
            if best < 0 or own < (counts.free_in[best], ganged.room[c, best]):
                best = vertex
        if best >= 0 or (after >= 0 and level == fabric.level[after]):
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
                fitting = _pods_that_fit(nodes, pods, fabric.row[node], p)
                by_name = fitting * vertices + fabric.alphabet[fabric.ancestor[fabric.ancestor.shape[0] - 1, node]]
                rank = counts.free[node] * 64 + fitting if fabric.rule == tree.OPPORTUNITY else by_name
            ganged.other[count] = rank * vertices + node
            count += 1
    gangs.ascend(ganged.other, count)
    if fabric.rule == tree.OPPORTUNITY:
        least = 0
        cheapest = 0
        for model in range(len(fabric.model_gpus)):
            ganged.share[model] = 0
        for i in range(count):
            ganged.chosen[0] = ganged.other[i] % vertices
            model = fabric.model[ganged.chosen[0]] if ganged.alone[c] else 0
            ganged.share[model] += 1
            if ganged.share[model] > ganged.beam:
                continue
            price, _ = gangs.price_of(ganged, fabric, counts, nodes, pods, c, ganged.chosen, gangs.NO_NODE)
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
    fitting = min(nodes.pods[row], free // pods.gpus[p])
    if pods.cpu[p]:
        fitting = min(fitting, nodes.cpu[row] // pods.cpu[p])
    if pods.memory[p]:
        fitting = min(fitting, nodes.memory[row] // pods.memory[p])
    return fitting


@jit.inner
def place(run, ganged, fabric, counts, nodes, pods, c, slot):  # type: ignore[no-untyped-def]
    """Write the cheapest placement into the slots from `slot` on; return ``(pods, bandwidth)``, (0, 0) without any."""
    need, last = ganged.need[c], ganged.last[c]
    placed, speed, least = 0, 0, (0, 0)
    for own in range(c, c + ganged.alone[c] + 1):
        within = gangs.NO_NODE
        for _ in range(2 if fabric.rule == tree.OPPORTUNITY else 1):
            within = domain(ganged, fabric, counts, own, within)
            if within < 0:
                break
            smaller = _fill(ganged, fabric, counts, nodes, pods, own, within)
            price, its = gangs.price_of(ganged, fabric, counts, nodes, pods, own, ganged.chosen, smaller)
            rank = 1 if fabric.level[within] < ganged.preferred[last] else 0, price
            if placed and rank >= least:
                continue
            placed, speed, least = need + 1, its, rank
            for i in range(placed):
                node = ganged.chosen[i]
                at = slot + (need if node == smaller else i - (node > smaller))
                p = ganged.pod[last if node == smaller else c]
                run.slot_row[at] = fabric.row[node]
                run.slot_mask[at] = gangs.mask_of(fabric, nodes, pods, p, node, pods.gpus[p])
    return placed, speed


@jit.hot
def _fill(ganged, fabric, counts, nodes, pods, c, within):  # type: ignore[no-untyped-def]
    """Fill ``ganged.chosen`` with the nodes of all pods in a domain, ascending, and return that of the last pod."""
    need, gpus, chosen = ganged.need[c], pods.gpus[ganged.pod[c]], ganged.chosen
    if fabric.rule != tree.OPPORTUNITY or need == 1:
        choose_nodes(ganged, fabric, counts, nodes, pods, c, within)
    else:
        gangs.choose(ganged, fabric, counts, nodes, pods, c, within)
    chosen[need] = chosen[0]
    for i in range(1, need + 1):  # only the counts change: prices read nothing else of other nodes
        tree.recount(fabric, counts, nodes.gpus[fabric.row[chosen[i]]], chosen[i], counts.free[chosen[i]] - gpus)
    choose_nodes(ganged, fabric, counts, nodes, pods, ganged.last[c], within)
    for i in range(1, need + 1):
        tree.recount(fabric, counts, nodes.gpus[fabric.row[chosen[i]]], chosen[i], counts.free[chosen[i]] + gpus)
    node = chosen[0]
    gangs.ascend(chosen, need + 1)
    return node
