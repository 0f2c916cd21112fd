"""Finds what `explain` reports for a name that is written as for kubectl.

The scheduler is asked first, which takes one request and no permission to read the workload. If it does not know the
name, the API server's discovery resolves the kind, and owner references lead to objects that the scheduler knows.
A ResourceClaim leads to the pods that use it, and so does an InferencePool for which the scheduler has no gangs.
"""

import contextlib
from dataclasses import dataclass
from typing import NamedTuple
from urllib import parse

from scheduler.common import exit_errors
from scheduler.common.apiserver import client, errors
from scheduler.common.scheduler_client import Answer, Refused
from scheduler.kubectl import records
from scheduler.kubectl.commands import calls

ANY = ("gang", "gangplacement")

BUILT_IN = {"po": "pod", "pods": "pod", "deploy": "deployment", "sts": "statefulset", "gp": "gangplacement"}
"""Names that every cluster with Muster has, and that therefore also work with --server and no kubeconfig."""


class Found(NamedTuple):
    """The scheduler's answers about a pod and about a gang. One of them may be empty."""

    pod: Answer
    gang: Answer


@dataclass(frozen=True, slots=True)
class Lookup:
    call: calls.Call

    def find(self, written: str, name: str) -> Found:
        """Return the answers about the object `name` of the kind `written`, or raise `Refused`."""
        kind = BUILT_IN.get(word := written.lower().removesuffix(".").removesuffix(".v1"), word)
        if kind == "pod":
            return self._pod(name)
        if kind in ("no", "node", "nodes"):
            raise Refused(
                f"explain takes a workload or a pod; for a node, run: kubectl muster topology --under {name}", True
            )
        try:
            gang = self._gang(kind, name)
        except Refused as refused:
            if not refused.missing:
                raise
            if kind not in ANY:
                return self._through_api_server(written, name, refused)
            with contextlib.suppress(Refused):
                return self._with_gang(self._ask_about_pod(name))
            raise
        line, owner = gang["gang"], gang.get("workload") or {}
        if line["kind"] == "Pod" and name in (line["name"], line["owner"]) and kind in ANY:
            return self._pod(line["owner"])
        return self._pod(name) if owner.get("kind") == "Pod" else Found({}, gang)

    def _pod(self, name: str) -> Found:
        try:
            return self._with_gang(self._ask_about_pod(name))
        except Refused as refused:
            if refused.missing:
                with contextlib.suppress(Refused):  # The scheduler remembers the gang of a deleted standalone pod.
                    return Found({}, self._gang("pod", name))
            raise

    def _with_gang(self, pod: Answer) -> Found:
        with contextlib.suppress(Refused):  # The gang may have ended since.
            return Found(pod, self._gang(ANY[0], pod["gang"]["name"]) if pod["gang"] else {})
        return Found(pod, {})

    def _ask_about_pod(self, name: str) -> Answer:
        space = self.call.namespace
        return self.call.ask(_path("pods", space, name), fallback=lambda api: records.pod(api, space, name))

    def _gang(self, kind: str, name: str) -> Answer:
        space = self.call.namespace
        return self.call.ask(_path("gangs", space, kind, name), fallback=lambda api: records.gang(api, space, name))

    def _through_api_server(self, written: str, name: str, refused: Refused) -> Found:
        """Explain a workload that the scheduler has `refused` under the name that the user wrote."""
        try:
            facts = self.call.ask_api_server(lambda api: _resolve(api, self.call.namespace, written, name))
        except (errors.ApiError, *exit_errors.UNANSWERED) as error:
            raise Refused(f"{refused} (the API server could not look up {written}/{name}: {error})", True) from error
        try:
            return Found({}, self._gang(facts["kind"], name))
        except Refused as again:
            if not again.missing or facts["isKnown"]:
                raise
        kind, describe = facts["kind"].partition(".")[0], f"kubectl describe {written} {name} -n {self.call.namespace}"
        if users := facts["users"]:
            pod, gang = self._with_gang(self._ask_about_pod(users[0]))
            return Found(pod | {"usedObject": {"kind": kind, "name": name, "pods": users}}, gang)
        if not facts["parts"]:
            lack = "owns no unfinished pods" if users is None else "no unfinished pod uses it"
            raise Refused(f"{facts['called']} exists, but {lack}; name a workload or a pod, or see {describe}", True)
        answers = []
        for part_kind, part in facts["parts"]:
            with contextlib.suppress(Refused):  # It has no pods with devices.
                answers.append(self._gang(part_kind, part))
        if not any(each.get("workload") for each in answers):
            raise Refused(
                f"{facts['called']} exists, but has no pods that Muster schedules; check that they request GPUs, and "
                f"read the Events in {describe}",
                missing=True,
            )
        return Found({}, _merged(kind, name, [each for each in answers if each.get("workload")]))


async def _resolve(api: client.Client, namespace: str, written: str, name: str) -> Answer:
    """Return a workload's kind with its group, the objects below it that the scheduler reads, and its `Finder.users`.

    With `isKnown`, the scheduler's error is the last word: it reads such objects itself, or the object is unavailable.
    """
    from scheduler.kubectl import owned_objects  # the usual names are explained sooner without it

    finder = owned_objects.Finder(api, namespace)
    first = await anext(finder.kinds(written), None)
    try:
        top = await finder.named(f"{written}/{name}")
    except Refused, errors.ApiError:  # The scheduler remembers deleted workloads, and has its own permissions.
        if first is None:
            raise
        return {"kind": _with_group(first[1]["kind"], first[0]), "isKnown": True}
    users = await finder.users(top)
    below = [] if top.is_read or users is not None else owned_objects.highest_read(await finder.ownership_chains(top))
    return {
        "kind": _with_group(top.kind, top.api_version),
        "isKnown": top.is_read,
        "called": str(top),
        "users": users,
        "parts": [(_with_group(each.kind, each.api_version), each.target.name) for each in below],
    }


def _merged(kind: str, name: str, answers: list[Answer]) -> Answer:
    """Combine the answers about the parts of a workload. As in each of them, gangs that are not running come first."""
    answers.sort(key=lambda each: each["gang"]["state"] == "Running")
    gangs = {gang["name"]: gang for each in answers for gang in each["workload"]["gangs"]}
    unlisted = sum(each["workload"]["total"] - len(each["workload"]["gangs"]) for each in answers)
    ordered = sorted(gangs.values(), key=lambda gang: gang["state"] == "Running")
    units = {(unit["name"], unit["revision"]): unit for each in answers for unit in each.get("units", ())}
    whole = {"kind": kind, "name": name, "total": len(gangs) + unlisted, "gangs": ordered}
    return answers[0] | {"workload": whole, "units": list(units.values())}


def _with_group(kind: str, api_version: str) -> str:
    return f"{kind}.{api_version.rpartition('/')[0]}".removesuffix(".")


def _path(*words: str) -> str:
    return "/".join(("/explain", *(parse.quote(word, safe="") for word in words)))
