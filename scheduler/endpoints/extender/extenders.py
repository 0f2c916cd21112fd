"""The extender's result types, and their conversion to wire format.

kube-scheduler may call tentatively and repeat a call, so neither this module nor `Decisions` may have side effects.
"""

import itertools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

import numpy as np

from scheduler.common.http import extender_messages
from scheduler.endpoints.extender import node_names

PLUGIN_POINTS = 10_000
"""More than all score plugins together give a node: 100 times the sum of their weights.

That sum was 12 up to 1.35 and is 14 since; profiles may have other weights, and plugins of their own.
"""

POINTS_PER_SCORE = 10
"""kube-scheduler adds an extender's score times its weight times this to the node's total, and clamps nothing."""

FITS = -1
"""The value in `FilterVerdict.causes` for a feasible node."""


@dataclass(frozen=True, slots=True, eq=False)
class FilterVerdict:
    """The result of the extender's filter verb.

    Attributes
    ----------
    names : sequence of str
        The node names, in request order.
    causes : ndarray of int64, or None
        For each node, an index into `sentences` or `FITS`. None means that all nodes fit.
    passing : int
        The index of the first sentence that preemption could resolve.
    quoted : ndarray of bytes, or None
        The names pre-encoded as JSON, if available.
    """

    names: Sequence[str]
    causes: node_names.Ints | None = None
    sentences: Sequence[str] = ()
    passing: int = 0
    quoted: node_names.Objects | None = None

    @property
    def feasible(self) -> list[str]:
        """The names of the feasible nodes, in request order."""
        return list(
            self.names if self.causes is None else itertools.compress(self.names, (self.causes == FITS).tolist())
        )

    @property
    def failed(self) -> dict[str, str]:
        """The failure reason by node, for nodes where preemption could help."""
        return self._reasons(range(self.passing, len(self.sentences)))

    @property
    def hopeless(self) -> dict[str, str]:
        """The failure reason by node, for nodes where preemption could not help."""
        return self._reasons(range(self.passing))

    @property
    def outcome(self) -> str:
        """Whether `all`, `some` or `none` of the nodes fit. An empty list gives `none`."""
        fitting = len(self.names) if self.causes is None else int(np.count_nonzero(self.causes == FITS))
        if not fitting:
            return "none"
        return "all" if fitting == len(self.names) else "some"

    def encoded(self) -> bytes:
        """Encode the result as a JSON filter response."""
        if self.quoted is None or self.causes is None:
            return extender_messages.encode(
                extender_messages.ExtenderFilterResult(None, self.feasible, self.failed, self.hopeless)
            )
        groups = [(sentence, self.quoted[self.causes == cause]) for cause, sentence in enumerate(self.sentences)]
        return node_names.filtered(self.quoted[self.causes == FITS], groups[self.passing :], groups[: self.passing])

    def _reasons(self, among: range) -> dict[str, str]:
        causes = [] if self.causes is None else self.causes.tolist()
        return {name: self.sentences[cause] for name, cause in zip(self.names, causes, strict=False) if cause in among}


@dataclass(frozen=True, slots=True, eq=False)
class Ranks:
    """The result of the extender's prioritize verb.

    Attributes
    ----------
    places : ndarray of int64
        Each node's rank, at least 0. Higher is better, and only equivalent nodes share a rank.
    rows : ndarray of int64, or None
        Each node's row in `known`, which holds its pre-encoded JSON.
    """

    names: Sequence[str]
    places: node_names.Ints
    rows: node_names.Ints | None = None
    known: node_names.NodeAnswers | None = None

    def encoded(self, between: int) -> bytes:
        """Encode a JSON prioritize response, in which each node's score is its rank times `between`."""
        if self.rows is None or self.known is None:
            scores = (self.places * between).tolist()
            return extender_messages.encode(list(map(extender_messages.HostPriority, self.names, scores, strict=True)))
        return self.known.priorities(self.names, self.rows, self.places, between)


class Decisions(Protocol):
    """The logic behind the extender. All methods are read-only, and raise `BadRequest` for a malformed pod."""

    def filter(self, pod: extender_messages.Pod, names: Sequence[str]) -> FilterVerdict:
        """Return which nodes can take the pod."""

    def ranks(self, pod: extender_messages.Pod, names: Sequence[str]) -> Ranks:
        """Rank the nodes for the pod."""

    def preempt(self, pod: extender_messages.Pod, victims: Mapping[str, Sequence[str]]) -> Mapping[str, Sequence[str]]:
        """Return the candidate nodes where preemption lets the pod fit, each with the UIDs of the pods to evict."""


def step(weight: int) -> int:
    """Return the extender score gap between consecutively ranked nodes that outweighs all of kube-scheduler's score plugins.

    >>> step(13), step(1001)
    (77, 1)
    """
    return PLUGIN_POINTS // (POINTS_PER_SCORE * weight) + 1


def filtered(decisions: Decisions, asked: extender_messages.ExtenderArgs) -> FilterVerdict:
    """Handle kube-scheduler's extender filter request: return which of its nodes can take the pod."""
    return decisions.filter(asked.pod, asked.node_names or ())


def prioritized(decisions: Decisions, asked: extender_messages.ExtenderArgs, weight: int) -> bytes:
    """Handle a prioritize request, and return the JSON response with scores scaled for the extender's `weight`."""
    return decisions.ranks(asked.pod, asked.node_names or ()).encoded(step(weight))


def preempted(
    decisions: Decisions, asked: extender_messages.ExtenderPreemptionArgs
) -> extender_messages.ExtenderPreemptionResult:
    """Handle a preempt request: return the useful candidate nodes, each with its required victims.

    kube-scheduler rejects candidates without victims. From 1.38 on, it offers some for extenders to add victims to, and
    these are passed on unchanged to the next extender.
    """
    candidates = extender_messages.candidates(asked)
    victims = {name: [pod.uid for pod in node_victims.pods or ()] for name, node_victims in candidates.items()}
    kept = decisions.preempt(asked.pod, victims)
    return extender_messages.ExtenderPreemptionResult(
        {name: _listed(candidates[name], uids) for name, uids in kept.items() if uids or not candidates[name].pods}
    )


def _listed(victims: extender_messages.MetaVictims, uids: Sequence[str]) -> extender_messages.MetaVictims:
    pods = [pod for pod in victims.pods or () if pod.uid in uids]
    return extender_messages.MetaVictims(pods, victims.broken_budgets if pods else 0)
