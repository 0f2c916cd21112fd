"""Domain rules of other schedulers, compiled: twin of ``role_choice`` for first fit, and of ``kueue_rules``.

A node holds at most one pod of the gang, and there are neither segments nor spread. So only the set of domains matters at each
level, not the share of each.
"""

from simulator.kernel import gangs, jit, tree


@jit.inner
def choose(ganged, fabric, c):  # type: ignore[no-untyped-def]
    """Fill ``ganged.chosen`` with the nodes of a gang, ascending; return their count, or 0 if it does not fit."""
    if fabric.rule == tree.FIRST_FIT:
        return _first_fit(ganged, fabric, c)
    level, count = _level_that_fits(ganged, fabric, c)
    for above in range(level, len(fabric.first_at) - 2):
        count = _deal(ganged, fabric, c, _children(ganged, fabric, count, above))
    for i in range(count):
        ganged.chosen[i] = fabric.node[ganged.chosen[i]]
    gangs.ascend(ganged.chosen, count)
    return count


@jit.inner
def _first_fit(ganged, fabric, c):  # type: ignore[no-untyped-def]
    """Take the first nodes of the first domain of the required level that holds the gang."""
    need, level = ganged.need[c], ganged.required[c]
    for i in range(fabric.first_at[level], fabric.first_at[level + 1]):
        if ganged.room[c, fabric.at[i]] >= need:
            node = fabric.first_node[fabric.at[i]]
            count = 0
            while count < need:
                ganged.chosen[count] = node
                count += ganged.fit[c, node]
                node += 1
            return count
    return 0


@jit.inner
def _level_that_fits(ganged, fabric, c):  # type: ignore[no-untyped-def]
    """Return the level at which the search ends, and how many domains of it are in ``ganged.chosen``."""
    required, preferred = ganged.required[c], ganged.preferred[c]
    level = len(fabric.first_at) - 2
    if required > 0 or preferred > 0:
        level = required if required > 0 else preferred
    while True:
        count = _domains_at(ganged, fabric, level)
        tightest = _tightest(ganged, fabric, c, 0, count, ganged.need[c])
        if tightest >= 0:
            ganged.chosen[0] = tightest
            return level, 1
        if required > 0 or ganged.room[c, 0] < ganged.need[c]:
            return level, 0
        if preferred <= 0:
            return level, _deal(ganged, fabric, c, count)
        level -= 1  # the root holds the gang at the latest


@jit.inner
def _domains_at(ganged, fabric, level):  # type: ignore[no-untyped-def]
    """Write the domains of a level, and the tops of branches that leave it out, into ``ganged.other``; return how many."""
    if level == 0:
        ganged.other[0] = 0
        return 1
    count = 0
    for above in range(fabric.first_at[level]):
        parent = fabric.at[above]
        for i in range(fabric.first_child[parent], fabric.first_child[parent + 1]):
            if fabric.level[fabric.child[i]] >= level:
                ganged.other[count] = fabric.child[i]
                count += 1
    return count


@jit.inner
def _children(ganged, fabric, chosen, level):  # type: ignore[no-untyped-def]
    """Write the children of the chosen domains into ``ganged.other``, and finer domains themselves; return how many."""
    count = 0
    for i in range(chosen):
        vertex = ganged.chosen[i]
        if fabric.level[vertex] > level:
            ganged.other[count] = vertex
            count += 1
            continue
        for j in range(fabric.first_child[vertex], fabric.first_child[vertex + 1]):
            ganged.other[count] = fabric.child[j]
            count += 1
    return count


@jit.inner
def _tightest(ganged, fabric, c, first, last, need):  # type: ignore[no-untyped-def]
    """Return the smallest domain in ``ganged.other`` that fits the pods, or -1. Ties are broken by name."""
    best = -1
    for i in range(first, last):
        vertex = ganged.other[i]
        room = ganged.room[c, vertex]
        if room < need:
            continue
        if best < 0 or (room, fabric.alphabet[vertex]) < (ganged.room[c, best], fabric.alphabet[best]):
            best = vertex
    return best


@jit.inner
def _deal(ganged, fabric, c, count):  # type: ignore[no-untyped-def]
    """Write those of the domains in ``ganged.other`` that get pods into ``ganged.chosen``; return how many."""
    least_free = fabric.rule == tree.LEAST_FREE
    count = _sort(ganged, fabric, c, count, least_free)
    left = ganged.need[c]
    for turn in range(count):
        vertex = ganged.other[turn]
        if ganged.room[c, vertex] >= left:
            ganged.chosen[turn] = vertex if least_free else _tightest(ganged, fabric, c, turn, count, left)
            return turn + 1
        ganged.chosen[turn] = vertex
        left -= ganged.room[c, vertex]
    return 0


@jit.inner
def _sort(ganged, fabric, c, count, ascending):  # type: ignore[no-untyped-def]
    """Sort the domains in ``ganged.other`` by capacity, then by name. Drop full domains and return how many remain."""
    vertices = len(fabric.level)
    kept = 0
    for i in range(count):
        vertex = ganged.other[i]
        room = ganged.room[c, vertex]
        if room:
            rank = room if ascending else vertices - room
            ganged.other[kept] = (rank * vertices + fabric.alphabet[vertex]) * vertices + vertex
            kept += 1
    gangs.ascend(ganged.other, kept)
    for i in range(kept):
        ganged.other[i] %= vertices
    return kept
