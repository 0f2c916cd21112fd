"""Runs the commands of a guide on a mock cluster with a device plugin, and compares the output with the page.

The scheduler and `kubectl muster` are real. kubectl itself, the webhook's gate, Kueue and the controllers are mocks.
"""

import argparse
import asyncio
import contextlib
import functools
import io
import json
import re
import shlex
from dataclasses import replace
from pathlib import Path
from urllib import parse

import yaml

from scheduler.core.model import names
from scheduler.kubectl import cli
from scheduler.kubectl.commands import calls
from scheduler.programs.service import app
from tests.scenarios.differential.job_controllers import INDEX
from tests.support import clocks, episodes, fake_kueue, live, mock_clusters, transcripts
from tests.testbed.fleet import nodes, presets

ROOT = Path(__file__).parents[3]
EXAMPLES = "deploy/scheduler/examples"
NAMESPACE = "ml"
WEBS = app.Scheduler.webs
"""Scenarios replace this method, so that no server listens."""
START = 1_798_761_600.0
"""2027-01-01, shortly before the dates of the examples."""
SETTLE_S = 10
WORKLOADS = "workloads.kueue.x-k8s.io"

KUBECTL = argparse.ArgumentParser("kubectl")
KUBECTL.add_argument("words", nargs="*")
KUBECTL.add_argument("-f", dest="files", action="append", default=[])
for flags in (("-n", "--namespace"), ("-o",), ("-p",), ("--type",), ("--field-selector",)):
    KUBECTL.add_argument(*flags, default="")
for flag in ("--overwrite", "--current", "--ignore-not-found"):
    KUBECTL.add_argument(flag, action="store_true")


def objects(*files):
    return [item for file in files for item in yaml.safe_load_all((ROOT / file).read_text())]


def cell(item, path):
    if condition := re.fullmatch(r'\.status\.conditions\[\?\(@\.type=="(\w+)"\)\]\.(\w+)', path):
        return next(each[condition[2]] for each in item["status"]["conditions"] if each["type"] == condition[1])
    for key in re.findall(r"\w+", path):
        item = item[int(key)] if key.isdecimal() else item.get(key, {})
    return "" if item == {} else item if isinstance(item, str) else json.dumps(item)


def table(items, columns):
    rows = ([f"{SETTLE_S}s" if name == "AGE" else cell(item, path) for name, path in columns.items()] for item in items)
    lines = [list(columns), *sorted(rows)]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    return "".join("   ".join(map(str.ljust, line, widths, strict=False)).rstrip() + "\n" for line in lines)


def owned_by(item):
    reference = {key: item[key] for key in ("apiVersion", "kind")} | {
        key: item["metadata"][key] for key in ("name", "uid")
    }
    return {"ownerReferences": [reference | {"controller": True}]}


class Reader:
    """Somebody who follows one guide. `checked` has the commands whose output was compared."""

    def __init__(self, cluster, page):
        self.cluster, self.page = cluster, page
        self.checked = set()
        self._namespace = "default"
        self._loop = asyncio.get_running_loop()

    async def follow(self, *titles, without=()):
        """Run the commands below some headings, except those that begin with one of `without`."""
        for title in titles:
            [section] = re.findall(rf"^#+ {re.escape(title)}\n(.*?)(?=^##|\Z)", self.page.read_text(), re.M | re.S)
            blocks = re.findall(r"^```(sh|console)\n(.*?)^```$", section, re.M | re.S)
            assert blocks, f"{title} has no commands"
            for language, block in blocks:
                commands = block.replace("\\\n", "").splitlines()
                if language == "console":
                    await self.check(commands[0].removeprefix("$ "))
                    continue
                for command in commands:
                    if not command.startswith(without):
                        await self.run(command)

    async def check(self, command):
        transcripts.check(self.page, command, await self.run(command))
        self.checked.add(command)

    async def run(self, command):
        """Return what a command prints. After a change, wait until the cluster has reacted."""
        program, verb, *words = shlex.split(command)
        assert program == "kubectl", command
        if verb == "muster":
            with contextlib.redirect_stdout(io.StringIO()) as output:
                assert await asyncio.to_thread(cli.main, words) == 0, command
            return output.getvalue()
        args = KUBECTL.parse_intermixed_args(words)
        match verb:
            case "get":
                return self._get(args)
            case "config":
                self._namespace = args.namespace
            case "apply":
                for item in objects(*args.files):
                    await self._apply(self._storage(item["kind"], args), item)
            case "delete":
                named = [(item["kind"], item["metadata"]["name"]) for item in objects(*args.files)] or [args.words]
                for kind, name in named:
                    storage = self._storage(kind, args)
                    if not args.ignore_not_found or self._exists(storage, name):
                        self.cluster.server.objects.delete(self.cluster.target(storage, name), {})
            case "patch":
                self._patch(args, args.words[1], json.loads(args.p))
            case _:
                field = {"label": "labels", "annotate": "annotations"}[verb]
                for name in args.words[1:-1]:
                    self._patch(args, name, {"metadata": {field: dict([args.words[-1].split("=")])}})
        await asyncio.sleep(SETTLE_S)
        return ""

    def namespace(self, _where):
        return self._namespace

    def ask(self, path, params=(), fallback=None):
        """Pass a request of the plugin's thread to the scheduler's routes. A server would tick in virtual time."""
        scope = {"type": "http", "method": "GET", "path": path, "headers": []}
        scope["query_string"] = parse.urlencode(dict(params)).encode()
        sent = []

        async def send(message):
            sent.append(message)

        asyncio.run_coroutine_threadsafe(self._routes(scope, asyncio.Event().wait, send), self._loop).result()
        assert sent[0]["status"] == 200, sent
        return json.loads(b"".join(message["body"] for message in sent[1:]))

    @functools.cached_property
    def _routes(self):
        return WEBS(self.cluster.home.scheduler)[0].config.app

    def _storage(self, word, args):
        served = self.cluster.server.objects.served.values()
        kind = next(each for each in served if word.lower() in (each.kind.lower(), each.plural, each.storage))
        assert not kind.namespaced or (args.namespace or self._namespace) == NAMESPACE, f"{word}: no namespace is given"
        return kind.storage

    def _patch(self, args, name, change):
        target = self.cluster.target(self._storage(args.words[0], args), name)
        self.cluster.server.objects.patch(target, change, mock_clusters.MERGE, "kubectl")

    def _get(self, args):
        storage, wanted = self._storage(args.words[0], args), args.words[1:]
        items = [item for item in self.cluster.of(storage) if not wanted or item["metadata"]["name"] in wanted]
        if args.field_selector:
            path, value = args.field_selector.split("=")
            items = [item for item in items if cell(item, path) == value]
        assert items, f"no {storage}"
        if args.o:
            return table(items, dict(each.split(":") for each in args.o.removeprefix("custom-columns=").split(",")))
        [crd] = (each for each in (live.PLACEMENT_CRD, *live.DOCUMENT_CRDS) if each["metadata"]["name"] == storage)
        narrow = (each for each in crd["spec"]["versions"][0]["additionalPrinterColumns"] if not each.get("priority"))
        return table(items, {"NAME": ".metadata.name"} | {each["name"].upper(): each["jsonPath"] for each in narrow})

    def _exists(self, storage, name):
        return any(each["metadata"]["name"] == name for each in self.cluster.of(storage))

    async def _apply(self, storage, item):
        name = item["metadata"]["name"]
        if self._exists(storage, name):
            self.cluster.patch(storage, name, item)
        elif item["kind"] == "Job":
            await self.submit(item)
        elif item["kind"] == "Deployment":
            await self.create_pods(self.cluster.create(storage, item), item["spec"]["replicas"], {})
        elif item["kind"] == "Pod":
            self.cluster.create(storage, item | {"spec": item["spec"] | {"schedulingGates": [{"name": names.GATE}]}})
        else:
            self.cluster.create(storage, item)

    async def submit(self, item):
        """Create a Job and its pods, through Kueue if it names a queue."""
        queue = item["metadata"].get("labels", {}).get("kueue.x-k8s.io/queue-name")
        spec = {"parallelism": 1, "completions": 1, "suspend": bool(queue)} | item["spec"]
        job = self.cluster.create("jobs.batch", item | {"spec": spec})
        await self.create_pods(job, spec["parallelism"], await self._admit(job, queue) if queue else {})

    async def create_pods(self, owner, count, added):
        """Create gated pods from an owner's template, with the labels and annotations in `added`."""
        template = owner["spec"]["template"]
        for index in range(count):
            indexed = {INDEX: str(index)} if owner["spec"].get("completionMode") == "Indexed" else {}
            metadata = owned_by(owner) | {"name": f"{owner['metadata']['name']}-{index}"}
            for field in ("labels", "annotations"):
                metadata[field] = template.get("metadata", {}).get(field, {}) | added.get(field, {}) | indexed
            spec = template["spec"] | {"schedulingGates": [{"name": names.GATE}]}
            self.cluster.create("pods", {"metadata": metadata, "spec": spec})
            await asyncio.sleep(0.1)

    async def _admit(self, job, queue):
        """Reserve quota for a Job, resume it after the queue's check, and return what Kueue adds to its pods."""
        cluster, name, spec = self.cluster, f"job-{job['metadata']['name']}", job["spec"]
        parent = cluster.store.get("localqueues.kueue.x-k8s.io", NAMESPACE, queue)["spec"]["clusterQueue"]
        rules = cluster.store.get("clusterqueues.kueue.x-k8s.io", "", parent)["spec"]
        [group], [container] = rules["resourceGroups"], spec["template"]["spec"]["containers"]
        offered = {each["name"]: flavor["name"] for flavor in group["flavors"] for each in flavor["resources"]}
        flavors = {resource: offered[resource] for amounts in container["resources"].values() for resource in amounts}
        podset = {"name": "main", "count": spec["parallelism"]}
        wanted = {"queueName": queue, "podSets": [podset | {"template": spec["template"]}]}
        cluster.create(WORKLOADS, {"metadata": owned_by(job) | {"name": name}, "spec": wanted})
        pending = {"state": "Pending", "message": ""}
        status = {
            "conditions": [{"type": "QuotaReserved", "status": "True"}],
            "admission": {"clusterQueue": parent, "podSetAssignments": [podset | {"flavors": flavors}]},
            "admissionChecks": [each | pending for each in rules["admissionChecksStrategy"]["admissionChecks"]],
        }
        cluster.patch(WORKLOADS, name, {"status": status}, "status")
        await asyncio.sleep(SETTLE_S)
        [check] = cluster.store.get(WORKLOADS, NAMESPACE, name)["status"]["admissionChecks"]
        assert check["state"] == "Ready", check
        cluster.patch("jobs.batch", job["metadata"]["name"], {"spec": {"suspend": False}})
        [update] = check["podSetUpdates"]
        return {
            "labels": update["labels"] | {"kueue.x-k8s.io/podset": "main"},
            "annotations": update["annotations"] | {"kueue.x-k8s.io/workload": name},
        }

    async def install_kueue(self):
        for kind in ("Workload", "LocalQueue", "ClusterQueue", "AdmissionCheck", "ResourceFlavor"):
            scope = "Namespaced" if kind in ("Workload", "LocalQueue") else "Cluster"
            crd = fake_kueue.definition(f"{kind.lower()}s", kind, scope)
            await self.cluster.home.api.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd)
        self.cluster.create("admissionchecks.kueue.x-k8s.io", objects("deploy/scheduler/kueue.yaml")[-1])
        await self.cluster.restart()


def run(folder, monkeypatch, guide, count, play, looks_ahead=False):
    """Have `play` follow a guide with default settings, on so many tainted H100 nodes without rack labels."""
    page, target = ROOT / f"docs/guides/{guide}.md", mock_clusters.MockCluster.target

    def in_namespace(*args):
        found = target(*args)
        return replace(found, namespace=NAMESPACE) if found.kind.namespaced else found

    async def installed(cluster):
        for item in cluster.of("deviceclasses.resource.k8s.io"):
            cluster.delete("deviceclasses.resource.k8s.io", item["metadata"]["name"])
        fleet = presets.read(f"hgx-h100={count}@{presets.DEVICE_PLUGIN}")
        for number, [body] in enumerate(nodes.bodies(fleet, 37), 1):
            node = json.loads(body.data.decode().replace(body.name, name := f"node-{number}"))
            del node["metadata"]["labels"][nodes.RACK_LABEL], node["metadata"]["labels"][nodes.BLOCK_LABEL]
            await live.furnish(cluster.home.api, [(nodes.Body(body.path, name, json.dumps(node).encode()),)])
            cluster.taint(name, {"key": mock_clusters.GPU, "effect": "NoSchedule"}, True)
        reader = Reader(cluster, page)
        monkeypatch.setattr(calls.Call, "ask", reader.ask)
        monkeypatch.setattr(calls.scheduler_client, "namespace", reader.namespace)
        cluster.create("namespaces", *objects(f"{EXAMPLES}/namespace.yaml"))
        await asyncio.sleep(0.1)  # for the default service account
        await play(reader)
        assert reader.checked == set(transcripts.of(page)), "the page shows output that no test compares"

    monkeypatch.setattr(mock_clusters.MockCluster, "target", in_namespace)
    monkeypatch.setattr(clocks, "START", START)

    async def lived():
        async with episodes.running_cluster(folder, "", {}) as cluster:
            await installed(cluster)

    mock_clusters.quiet_scheduler(monkeypatch, looks_ahead)
    clocks.run(lived(), monkeypatch)
