"""The scheduler's HTTP API under ``/explain``: its endpoints and their handlers."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from importlib import metadata

import msgspec
from starlette.routing import Route

from scheduler.common import bad_input
from scheduler.common.apiserver import priorities, readable_namespaces
from scheduler.common.http import extender_messages, problems
from scheduler.core.gang.queries import queue_positions
from scheduler.endpoints import explain_routes, openapi
from scheduler.endpoints.console import pages
from scheduler.endpoints.explain import (
    answer_types,
    explain_calendar,
    explain_capacities,
    explain_fleet,
    explain_gangs,
    explain_mixes,
    explain_policies,
    explain_services,
    explain_usage,
    explain_whatif,
    explain_workloads,
    history,
    manifest,
    recorded_gangs,
    time_budgets,
)
from scheduler.endpoints.explain.queue import listings, podless_gangs
from scheduler.endpoints.extender import extenders
from scheduler.inputs.objects import pods
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.replica import console_questions, memory_uses
from scheduler.record import gang_records, journals

MANIFEST = "Objects in YAML or JSON, as for kubectl apply: pods, owners of pods, claims and claim templates."

REPLICAS = 1000
"""The maximum number of copies of a gang that a capacity query counts."""

MANY = 5000
"""The maximum number of gangs or nodes in one response."""

OF_QUEUE = (
    explain_routes.Parameter("namespace", "Namespace. If empty, all namespaces.", str, ""),
    explain_routes.Parameter("limit", "Maximum number of rows in each list.", int, 500, MANY),
    explain_routes.Parameter("running", "1 adds the running gangs.", int, 0, 1),
    explain_routes.Parameter("finished", "Adds the gangs that ended within this many seconds.", int, 0, 10**9),
    explain_routes.Parameter("grouped", "0 gives each gang its own row.", int, 1, 1),
    explain_routes.Parameter("sweeps", "0 gives each workload its own row.", int, 1, 1),
)

OF_MANIFEST = (
    explain_routes.Parameter("namespace", "Namespace of the objects that specify none.", str, "default"),
    explain_routes.Parameter(
        "priority",
        "Priority of all gangs of the manifest. If 0, it is not overridden.",
        int,
        0,
        priorities.MOST,
        priorities.LEAST,
    ),
)

TURNS, TURN_S = 20, 0.1
"""The number of retries, and their interval, while a query waits for the control loop's next iteration."""

NAMESPACE = explain_routes.Parameter("namespace", "Namespace.")
NAME = explain_routes.Parameter("name", "Name.")


type Ask = Callable[[explain_routes.ExplainRequest], Awaitable[msgspec.Struct]]


@dataclass(slots=True, eq=False)
class Explainer:
    """Serves the explain API of one replica.

    Parameters
    ----------
    loop : callable
        Returns the running control loop, or None before the first sync and during a change of leadership.
    decisions : callable
        Returns the object that answers extender requests.
    past : History
        The recent scheduling decisions.
    memory : MemoryUses
        The source of GPU memory usage.
    """

    identity: str
    loop: Callable[[], control_loop.ControlLoop | None]
    decisions: Callable[[], extenders.Decisions | None]
    past: history.History
    memory: memory_uses.MemoryUses = field(default_factory=memory_uses.MemoryUses)
    _slow: explain_routes.OneAtATime = field(default_factory=explain_routes.OneAtATime)
    # Apart from `_slow`, because a read of the decision log never ends while its volume stalls.
    _log_reads: explain_routes.OneAtATime = field(default_factory=explain_routes.OneAtATime, init=False)
    # Each further thread that parses would take a share of the interpreter from the event loop.
    _parses: explain_routes.OneAtATime = field(default_factory=explain_routes.OneAtATime, init=False)
    _predictions: podless_gangs.Predictions = field(default_factory=podless_gangs.Predictions, init=False)

    def routes(self) -> tuple[Route, ...]:
        """Return the HTTP routes of the explain API, its OpenAPI document and the console's pages."""
        asked = self.questions()
        version = metadata.version("muster-scheduler")
        described = openapi.route(asked, answer_types.Problem, version)
        return *explain_routes.routes(asked, problem), described, *pages.routes()

    def questions(self) -> tuple[explain_routes.Question, ...]:
        """Return the definitions of all explain endpoints, with namespace access control applied."""
        at_most = explain_routes.Parameter("limit", "Maximum number of gangs to list.", int, 500, MANY)
        kind = explain_routes.Parameter(
            "kind", "Kind of an owner (Deployment, Job.batch, ...), Annotated, Pod, or `gang` for any."
        )
        asked = (
            explain_routes.Question(
                "/explain/gangs",
                "listGangs",
                "Running and waiting gangs, with their state, pods, nodes, wait reason and age.",
                answer_types.Gangs,
                self._gangs,
                (
                    explain_routes.Parameter("namespace", "Namespace. If empty, all namespaces.", str, ""),
                    explain_routes.Parameter("state", "State. If empty, all states.", str, ""),
                    at_most,
                ),
            ),
            explain_routes.Question(
                "/explain/queue",
                "showQueue",
                "Waiting gangs in the order in which they are tried, with run times, expected starts and reasons.",
                listings.Queue,
                self._queue,
                OF_QUEUE,
            ),
            explain_routes.Question(
                "/explain/gangs/{namespace}/{kind}/{name}",
                "explainGang",
                "One gang: its devices by rank, its score and the next-best placements, or why it is waiting and "
                "what is missing.",
                answer_types.Gang,
                self._gang,
                (
                    NAMESPACE,
                    kind,
                    explain_routes.Parameter("name", "Name of the gang's GangPlacement, or of its owner."),
                ),
            ),
            explain_routes.Question(
                "/explain/pods/{namespace}/{name}",
                "explainPod",
                "One pod: its gang, node and devices, or the nodes on which it fits.",
                answer_types.Pod,
                self._pod,
                (NAMESPACE, NAME),
            ),
            explain_routes.Question(
                "/explain/services/{namespace}/{kind}/{name}",
                "explainService",
                "One service: how many replicas it wants, and how many have devices, are ready or are waiting.",
                explain_services.Service,
                self._service,
                (NAMESPACE, explain_routes.Parameter("kind", "Kind of its object, such as Deployment."), NAME),
            ),
            explain_routes.Question(
                "/explain/topology",
                "showTopology",
                "The cluster as a tree of domains with free and used GPUs.",
                answer_types.Topology,
                self._topology,
                (
                    explain_routes.Parameter("under", "Domain to show; the whole cluster if empty.", str, ""),
                    explain_routes.Parameter("depth", "Number of levels to show. If 0, all levels.", int, 0, 32),
                ),
            ),
            explain_routes.Question(
                "/explain/top",
                "showTop",
                "Devices by use, tenants, fragmentation, and the busiest nodes.",
                answer_types.Top,
                self._top,
                (explain_routes.Parameter("limit", "Maximum number of nodes to list.", int, 50, MANY),),
            ),
            explain_routes.Question(
                "/explain/calendar",
                "showCalendar",
                "Reservations for maintenance and for tenants: when, which nodes, and what blocks them.",
                answer_types.Calendar,
                self._calendar,
            ),
            explain_routes.Question(
                "/explain/mix",
                "showMix",
                "The mix of pods for which scoring keeps capacity usable.",
                explain_mixes.PodMix,
                self._mix,
            ),
            explain_routes.Question(
                "/explain/usage",
                "showUsage",
                "GPU-hours that were used, idle, lost, reserved, unavailable and free.",
                explain_usage.Usage,
                self._usage,
                (
                    explain_routes.Parameter("since", "How far to look back, such as 12h or 7d.", str, "7d"),
                    explain_routes.Parameter(
                        "by", "One or more of tenant, workload and model, separated by commas.", str, "tenant,model"
                    ),
                ),
            ),
            explain_routes.Question(
                "/explain/whatif",
                "whatIf",
                "Whether and where a manifest would fit now. Nothing is changed.",
                answer_types.WhatIf,
                self._whatif,
                OF_MANIFEST,
                reads=MANIFEST,
            ),
            explain_routes.Question(
                "/explain/capacity",
                "countCapacity",
                "How many more copies of a manifest's gangs could start now, and when the next one could.",
                answer_types.Capacity,
                self._capacity,
                (
                    *OF_MANIFEST,
                    explain_routes.Parameter("replicas", "Maximum number of copies to count.", int, 1, REPLICAS),
                ),
                reads=MANIFEST,
            ),
            explain_routes.Question(
                "/explain/policy",
                "tryPolicy",
                "What other scoring policies would change for the running and waiting gangs. Nothing is changed.",
                answer_types.PolicyTrial,
                self._policy,
                reads="ScoringPolicy objects as for kubectl apply, YAML or JSON.",
            ),
            *console_questions.Console(self._explainer, self._slow.run, self.memory, self._predictions).questions(),
        )
        return tuple(replace(question, ask=self._limited(question)) for question in asked)

    def _limited(self, question: explain_routes.Question) -> Ask:
        """Wrap an endpoint's handler to find out first which namespaces the caller may read."""

        async def ask(asked: explain_routes.ExplainRequest) -> msgspec.Struct:
            readable, namespace = asked.readable, asked.words.get("namespace", "")
            if readable.limits is None:
                return await question.ask(asked)
            await readable.learn({*self._explainer(asked).namespaces(), *filter(None, (namespace,))})
            if namespace and not question.reads:
                _require(readable, (namespace,))
            return await question.ask(asked)

        return ask

    def _explainer(self, asked: explain_routes.ExplainRequest) -> explain_gangs.Explain:
        """Return the object that explains scheduling decisions for this request. Raise `NotSynced` if no control loop runs."""
        loop = self.loop()
        if loop is None:
            raise problems.NotSynced("this replica is not synced with the API server yet; retry in a second")
        return explain_gangs.Explain(loop, self.identity, self.past, self._verdict, readable=asked.readable)

    def _verdict(self, pod: pods.Pod) -> explain_gangs.NodeVerdicts:
        """Run the extender's filter and scoring for a pod on all nodes, and return the ranked nodes and the refusals."""
        loop, deciding = self.loop(), self.decisions()
        if loop is None or deciding is None:
            raise problems.NotSynced("this replica is not synced with the API server yet; retry in a second")
        names = [node.name for node in loop.machine.snapshot.topology.nodes]
        asked = extender_messages.Pod(metadata=extender_messages.Metadata(pod.name, pod.namespace, pod.uid))
        response = deciding.filter(asked, names)
        scores = dict(zip(names, deciding.ranks(asked, names).places.tolist(), strict=True))
        best = sorted(response.feasible, key=lambda name: (-scores[name], name))
        return explain_gangs.NodeVerdicts(best, {**response.failed, **response.hopeless})

    async def _gangs(self, asked: explain_routes.ExplainRequest) -> msgspec.Struct:
        words = asked.words
        if words["state"].lower() not in ("", *(state.lower() for state in explain_gangs.STATES)):
            remedy = f"the states are {', '.join(explain_gangs.STATES)}"
            raise bad_input.BadInput("is not a valid gang state", field="state", value=words["state"], remedy=remedy)
        return self._explainer(asked).gangs(words["namespace"], words["state"], asked.numbers["limit"])

    async def _queue(self, asked: explain_routes.ExplainRequest) -> msgspec.Struct:
        explainer, numbers = self._explainer(asked), asked.numbers
        listing = listings.Listing(
            explainer,
            self._predictions,
            asked.words["namespace"],
            most=numbers["limit"],
            running=bool(numbers["running"]),
            finished_s=numbers["finished"],
            grouped=bool(numbers["grouped"]),
            sweeps=bool(numbers["sweeps"]),
        )
        positions = queue_positions.compute_queue_positions(explainer.loop.machine, explainer.loop.clock())
        return await listing.answer(await self._slow.run(lambda: {each.name: each.number for each in positions}))

    async def _gang(self, asked: explain_routes.ExplainRequest) -> msgspec.Struct:
        explainer = self._explainer(asked)
        wanted = explain_workloads.wanted(explainer.loop.cache, **asked.words)
        if job := explain_workloads.explain(explainer, wanted, MANY):
            return await self._slow.run(job)
        kind, name = explain_workloads.gang_owner(explainer.loop.cache, wanted)
        try:
            job = explain_workloads.explain_gang(explainer, wanted.namespace, kind, name)
        except problems.NotFound as error:
            if not explain_workloads.defines_gangs(kind):
                raise
            return await self._recorded(explainer, {**asked.words, "kind": kind, "name": name}, str(error))
        return await self._slow.run(job)

    async def _recorded(
        self, explainer: explain_gangs.Explain, words: Mapping[str, str], problem: str
    ) -> msgspec.Struct:
        """Explain a gang that is no longer tracked from the decision log, or raise `NotFound` with `problem`."""
        journal, by = explainer.loop.journal, explainer.by()
        if not isinstance(journal, journals.Journal):
            raise problems.NotFound(problem)
        wanted = words["namespace"], words["kind"], words["name"]
        try:
            answer = await self._log_reads.run(
                lambda: recorded_gangs.explained(journal.folder, by, *wanted, explainer.caller)
            )
        except (gang_records.TooLong, OSError) as error:
            raise problems.NotFound(f"{problem}; {error}") from error
        if answer is None:
            raise problems.NotFound(problem)
        return answer

    async def _pod(self, asked: explain_routes.ExplainRequest) -> msgspec.Struct:
        return self._explainer(asked).pod(asked.words["namespace"], asked.words["name"])

    async def _service(self, asked: explain_routes.ExplainRequest) -> msgspec.Struct:
        words = asked.words
        return explain_services.service(self._explainer(asked), words["namespace"], words["kind"], words["name"])

    async def _topology(self, asked: explain_routes.ExplainRequest) -> msgspec.Struct:
        return explain_fleet.topology(self._explainer(asked), asked.words["under"], asked.numbers["depth"])

    async def _top(self, asked: explain_routes.ExplainRequest) -> msgspec.Struct:
        return explain_fleet.top(self._explainer(asked), asked.numbers["limit"])

    async def _calendar(self, asked: explain_routes.ExplainRequest) -> msgspec.Struct:
        return explain_calendar.calendar(self._explainer(asked))

    async def _mix(self, asked: explain_routes.ExplainRequest) -> msgspec.Struct:
        _require_all(asked.readable)  # A rare kind of pod is the request of one tenant's job.
        return explain_mixes.mix(self._explainer(asked))

    async def _usage(self, asked: explain_routes.ExplainRequest) -> msgspec.Struct:
        return await explain_usage.usage(self._explainer(asked), asked.words["since"], asked.words["by"])

    async def _whatif(self, asked: explain_routes.ExplainRequest) -> msgspec.Struct:
        trial = await self._trial(asked)
        await self._slow.run(trial.search)
        await time_budgets.in_slices(trial.name_devices())
        return trial.answer()

    async def _capacity(self, asked: explain_routes.ExplainRequest) -> msgspec.Struct:
        trial = await self._trial(asked)
        assert trial.machine is not None
        return await self._slow.run(explain_capacities.Count(trial, trial.machine, asked.numbers["replicas"]).answer)

    async def _policy(self, asked: explain_routes.ExplainRequest) -> msgspec.Struct:
        _require_all(asked.readable)
        sources = await self._parses.run(lambda: explain_policies.read(asked.body))
        return await self._slow.run(explain_policies.job(self._explainer(asked), sources))

    async def _manifest(self, asked: explain_routes.ExplainRequest) -> manifest.Manifest:
        """Parse the manifest in the request body, and require that the caller may read gangs in all its namespaces.

        The response would reveal what other workloads hold there.
        """
        cache = self._explainer(asked).loop.cache
        read = await self._parses.run(lambda: manifest.parse(asked.body, asked.words["namespace"]))
        namespaces = read.namespaces()
        await asked.readable.learn(namespaces)
        _require(asked.readable, namespaces)
        if read.looks_elsewhere:
            await asked.readable.learn(cache.indexed.namespaces())
        return read

    async def _trial(self, asked: explain_routes.ExplainRequest) -> explain_whatif.Trial:
        """Prepare a what-if trial for the request's manifest.

        Retry briefly if it selects node labels that no pod has used, because the control loop's next iteration compiles
        them.
        """
        read = await self._manifest(asked)
        for _ in range(TURNS):
            try:
                return explain_whatif.trial(self._explainer(asked), read, asked.numbers["priority"])
            except explain_whatif.FleetChanged:
                await asyncio.sleep(TURN_S)
        return explain_whatif.trial(self._explainer(asked), read, asked.numbers["priority"])


def _require(readable: readable_namespaces.ReadableNamespaces, namespaces: Iterable[str]) -> None:
    """Raise `Forbidden` unless the caller may read all `namespaces`."""
    if closed := sorted(namespace for namespace in namespaces if namespace not in readable):
        raise problems.Forbidden(
            f"this needs the permission to list gangplacements.muster.dev in namespace {', '.join(closed[:8])}"
        )


def _require_all(readable: readable_namespaces.ReadableNamespaces) -> None:
    """Raise `Forbidden` unless the caller may read every namespace."""
    if readable.limits is not None:
        raise problems.Forbidden("this needs the permission to list gangplacements.muster.dev in all namespaces")


def problem(status: int, detail: str) -> answer_types.Problem:
    """Return the problem details body of an HTTP error response."""
    return answer_types.Problem(type="about:blank", title=HTTPStatus(status).phrase, status=status, detail=detail)
