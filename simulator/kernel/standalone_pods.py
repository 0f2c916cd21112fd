"""Adds GPU speeds and racks to the choice of a standalone pod's node: twin of ``speed_prices`` and ``domain_tie_breaks``."""

from scheduler.core.placement.score.domain_tie_breaks import RADIX
from simulator.kernel import jit, rows, rules, tree


@jit.hot
def improve(scored, nodes, pods, rule, fabric, counts, prices, p, row):  # type: ignore[no-untyped-def]
    """Return the best row for pod p, given the `row` that is best without regard to speeds and racks."""
    if row < 0 or rule.number != rules.OPPORTUNITY or pods.kind[p] == rules.CPU:
        return row
    differ, racks = len(rule.by_use_of_one if pods.gpus[p] == 1 else rule.by_use) > 0, len(fabric.run_above)
    if not differ and (racks < 2 or not scored.opens[row]):
        return row
    best = _better(scored, nodes, pods, rule, fabric, counts, prices, p, row, (rows.NONE + row, row, row))
    for block in range(scored.touched.shape[1]):
        if differ or scored.touched[p, block] == best[0]:
            for n in range(block * rows.BLOCK, min((block + 1) * rows.BLOCK, len(nodes.cpu))):
                best = _better(scored, nodes, pods, rule, fabric, counts, prices, p, n, best)
    for run in range(0 if differ else racks):
        rack = fabric.run_above[run, -1]
        if not counts.intact[rack] or (rack and counts.free_in[rack] * RADIX > best[1]):  # a bound of its key
            continue
        if _key(fabric, counts, run) < best[1]:
            for node in range(fabric.run_first[run], fabric.run_first[run + 1]):
                if counts.free[node] >= pods.gpus[p] and scored.opens[fabric.row[node]]:
                    best = _better(scored, nodes, pods, rule, fabric, counts, prices, p, fabric.row[node], best)
    return best[2]


@jit.hot
def _better(scored, nodes, pods, rule, fabric, counts, prices, p, n, best):  # type: ignore[no-untyped-def]
    """Return ``(cost, key, row)`` of row n, or `best` if that is less."""
    cost, node = scored.cost[p, n], nodes.order[n]
    if cost >= rows.NONE:
        return best
    if scored.opens[n] and (pods.kind[p] == rules.SHARE or pods.gpus[p] < nodes.gpus[n]):
        cost += prices[nodes.gpus[n]] * rule.access[n] // 1000
    if pods.gpus[p] == 1 and len(rule.by_use_of_one):
        cost += rule.by_use_of_one[tree.use(fabric, counts, node), node] * pods.milli[p]
    elif len(rule.by_use):
        cost += rule.by_use[tree.use(fabric, counts, node), node] * pods.milli[p] * pods.gpus[p]
    if cost > best[0]:
        return best
    own = cost, _key(fabric, counts, fabric.run_of[node]) if scored.opens[n] and len(fabric.run_above) > 1 else 0, n
    return own if own < best else best


@jit.hot
def _key(fabric, counts, run):  # type: ignore[no-untyped-def]
    idle, left = 0, counts.free_in[0]
    for level in range(fabric.run_above.shape[1]):
        free = counts.free_in[fabric.run_above[run, level]]
        if free == fabric.run_gpus[run, level]:
            idle += free
        else:
            left = min(left, free)
    return (idle * RADIX + left) * RADIX + run + 1
