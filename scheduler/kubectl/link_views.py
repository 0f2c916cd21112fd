"""Print how devices are connected: the links of a placement, the trees of nodes, and who has each GPU."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from scheduler.controller.messages import link_messages, node_drawings
from scheduler.core.placement.links import node_trees
from scheduler.kubectl import tables

type Answer = Mapping[str, Any]

QUALITIES = {"best": "best possible", "worse": "not the best", "unknown": "unknown"}


def facts(answer: Answer) -> list[tuple[str, str]]:
    """Return the labelled lines about the links in the answer about a gang or a pod. An older scheduler sends none."""
    if not (links := answer.get("links")):
        return []
    if links["quality"] == "single":
        return [("links", links["text"])]
    lines = [("links", f"{links['text']}; {link_messages.SOURCES[links['source']]}")]
    for at, sentence in enumerate(links["comparison"]):
        lines.append(("also", sentence) if at else ("quality", f"{QUALITIES[links['quality']]}: {sentence}"))
    return lines


def trees_of(answer: Answer) -> list[node_trees.NodeTree]:
    """Return the nodes in an answer, or none if they come from a release whose trees this plugin cannot read."""
    try:
        return msgspec.convert(answer.get("nodeTrees", []), list[node_trees.NodeTree])
    except msgspec.ValidationError:
        return []


def draw_selected(paper: tables.Paper, answer: Answer, nodes: int = 1) -> None:
    """Draw the nodes in the answer about a gang or a pod, which is on so many `nodes`."""
    trees = trees_of(answer)
    for tree in trees:
        _draw(paper, tree, with_holders=False)
    notes = ["Its devices are in [brackets]."] * any(not tree.by_kubelet for tree in trees)
    if trees and nodes > len(trees):
        notes.append(
            f"This shows {len(trees)} of its {nodes} nodes; `kubectl muster topology --under NODE` shows any other."
        )
    if notes:
        paper.line(" ".join(notes))


def draw_holders(paper: tables.Paper, trees: Sequence[node_trees.NodeTree]) -> None:
    for tree in trees:
        _draw(paper, tree, with_holders=True)


def _draw(paper: tables.Paper, tree: node_trees.NodeTree, with_holders: bool) -> None:
    paper.line()
    for at, line in enumerate(node_drawings.draw(tree, with_holders)):
        paper.line(line, "" if at else "bold")


def alternatives(paper: tables.Paper, compared: Sequence[Answer], title: str) -> None:
    """Print in which score terms the other places differ from the chosen one, which comes first."""
    if len(compared) < 2 or not all(each["terms"] for each in compared):
        return
    chosen, *others = ({term["name"]: term["value"] for term in each["terms"]} for each in compared)
    rows = []
    for place, terms in zip(compared[1:], others, strict=True):
        differences = {name: terms.get(name, 0) - chosen.get(name, 0) for name in chosen | terms}
        worse, better = ([name for name, more in differences.items() if sign * more > 0] for sign in (1, -1))
        parts = [f"{word} in {', '.join(names)}" for word, names in (("worse", worse), ("better", better)) if names]
        rows.append([place["level"], place["domain"], "; ".join(parts) or "the same score"])
    paper.line()
    paper.line(f"{title} (docs/reference/scoring.md explains the terms):", "bold")
    paper.table(["LEVEL", "DOMAIN", "COMPARED WITH THE CHOSEN PLACE"], rows)
