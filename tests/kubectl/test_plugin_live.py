"""``kubectl muster`` by kubectl itself, through the proxy of a real API server, with the rights that the manual names."""

import asyncio
import contextlib
import ipaddress
import os
import re
import socket
import sys
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import aiohttp
import psutil
import pytest
import yaml

from scheduler.common import scheduler_client
from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.endpoints.webhook import webhook
from tests.endpoints.console import browser
from tests.endpoints.webhook import reviews
from tests.kubectl import plugin
from tests.live import sites, teams, work
from tests.patience import patient, until
from tests.testbed import build, clusters, fixtures
from tests.testbed.controllers import manifests
from tests.testbed.parts import kubeconfig

pytestmark = [pytest.mark.slow, pytest.mark.testbed, pytest.mark.xdist_group("plugin")]

PROTECTED = ("--host", "0.0.0.0", "--protect", "explain")

MANUAL = Path(__file__).parents[2] / "docs/reference/kubectl.md"


def address() -> str:
    """Return an address of this machine that is not of its loop: the API server sends nobody there."""
    addresses = (each for interface in psutil.net_if_addrs().values() for each in interface)
    return next(
        str(each.address)
        for each in addresses
        if each.family == socket.AF_INET and not ipaddress.ip_address(each.address).is_loopback
    )


def service(port: int) -> list[dict[str, Any]]:
    """Return the service of deploy/, and its endpoint here: the API server's proxy wants one that is a pod's."""
    metadata = {"name": sites.NAME, "namespace": sites.SPACE}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": metadata}
    ports = [{"name": "webhook", "port": 443, "targetPort": port}]
    pod = {"kind": "Pod", "name": sites.NAME, "namespace": sites.SPACE}
    own = {"ip": address(), "targetRef": pod}
    subset = {"addresses": [own], "ports": [{"name": "webhook", "port": port}]}
    endpoints = {"apiVersion": "v1", "kind": "Endpoints", "metadata": metadata, "subsets": [subset]}
    return [service | {"spec": {"ports": ports}}, endpoints]


@pytest.fixture(scope="module")
def site(kubernetes_version: str) -> Iterator[sites.Site]:
    fixtures.require(real_nodes=False)
    with clusters.Cluster(clusters.Options(version=kubernetes_version)).start() as home:
        made = sites.of(home)
        made.start(())
        made.stop_muster()
        made.start_muster(*PROTECTED)
        asyncio.run(install(home, made.webhook_port))
        yield made


async def install(home: clusters.Cluster, port: int) -> None:
    """Have the service, with a pod that stands for the process here: gated, so that no node takes it."""
    spec = {"schedulingGates": [{"name": "test/none"}], "containers": [{"name": "main", "image": "none"}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": sites.NAME}, "spec": spec}
    async with await client.Client.connect(home.kubeconfig) as api:
        await api.create(paths.of("v1", "pods", sites.SPACE), pod)
        status = {"podIP": address(), "podIPs": [{"ip": address()}]}
        await api.patch(paths.of("v1", "pods", sites.SPACE, sites.NAME, "status"), {"status": status})
        await manifests.apply(api, [*service(port), *sites.manifest("readers.yaml")])


@pytest.fixture
async def team(site: sites.Site) -> AsyncIterator[teams.Team]:
    async with await client.Client.connect(site.home.kubeconfig) as api, teams.Team.open(site, api) as opened:
        yield opened


class Kubectl:
    """kubectl with the plugin on its PATH, as a user has it."""

    def __init__(self, team: teams.Team, folder: Path) -> None:
        self.team, self.program = team, (str(build.kubectl(team.site.home.report)),)
        own = folder / "kubectl-muster"
        own.write_text(f'#!/bin/sh\nexec {sys.executable} -m scheduler.kubectl.cli "$@"\n')
        own.chmod(0o755)
        self.path = f"{folder}{os.pathsep}{os.environ['PATH']}"

    async def muster(self, *arguments: str, config: Path | None = None, stdin: bytes = b"") -> plugin.Said:
        file = str(config or self.team.site.home.kubeconfig)
        return await plugin.call(
            "muster", *arguments, program=self.program, stdin=stdin, PATH=self.path, KUBECONFIG=file
        )


async def account(team: teams.Team, name: str, *rights: JsonDict) -> Path:
    """Return the kubeconfig of a new account; rights are bound to it."""
    home = team.site.home
    subject = {"kind": "ServiceAccount", "name": name, "namespace": team.name}
    await team.apply({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}})
    for role in rights:
        bind = {
            "apiVersion": "rbac.authorization.k8s.io/v1",
            "kind": "RoleBinding",
            "metadata": role["metadata"],
            "roleRef": {
                "apiGroup": "rbac.authorization.k8s.io",
                "kind": role["kind"],
                "name": role["metadata"]["name"],
            },
            "subjects": [subject],
        }
        await manifests.apply(team.api, [role, bind])
    token = team.kubectl("create", "token", name).strip()
    return kubeconfig.write(home.folder / f"{name}.kubeconfig", home.server, home.authority.ca, token)


def role() -> JsonDict:
    """Return the role that the manual has users apply, with the rule that it adds for a protected scheduler."""
    section = MANUAL.read_text().partition("\n## Permissions\n")[2]
    text, rules, *_ = re.findall(r"```yaml\n(.*?)```", section, re.S)
    item: JsonDict = yaml.safe_load(text)
    return item | {"rules": [*item["rules"], *yaml.safe_load(rules)]}


def devices(explained: dict[str, Any]) -> list[tuple[str, str, list[str]]]:
    """Return pods, nodes and devices by rank, without the names and ids that are made up when claims are."""
    return [
        (member["pod"], member["node"], [row["device"] for row in member["devices"]]) for member in explained["members"]
    ]


async def test_kubectl_finds_the_plugin_and_the_plugin_the_scheduler(team: teams.Team, tmp_path: Path) -> None:
    kubectl = Kubectl(team, tmp_path)
    reader = await account(team, "reader", role())
    stranger = await account(team, "stranger")
    members = work.gang("train", 3)
    wanted = yaml.safe_dump_all(members).encode()
    said = await kubectl.muster("whatif", "-f", "-", "-n", team.name, "-o", "json", config=reader, stdin=wanted)
    assert said.code == 0, said.err
    [wish] = said.json["gangs"]
    await team.create(members)
    await team.phase("gang-train", "Running")
    said = await kubectl.muster("explain", "gang", "train", "-n", team.name, "-o", "json", config=reader)
    assert (said.code, said.err) == (0, "")
    explained = said.json
    assert explained["by"]["leads"] and devices(explained) == devices(wish)
    pods = {pod["metadata"]["name"]: pod["spec"].get("nodeName") for pod in await team.pods()}
    assert {member["pod"]: member["node"] for member in explained["members"]} == pods
    said = await kubectl.muster("gangs", "-n", team.name, config=reader)
    assert said.code == 0 and said.out.splitlines()[1].split()[:4] == ["gang-train", "Annotated", "Running", "3/3"]
    for command in (("top",), ("topology",), ("explain", "pod", "train-1", "-n", team.name)):
        said = await kubectl.muster(*command, config=reader)
        assert (said.code, said.err) == (0, ""), command
    said = await kubectl.muster("top", config=stranger)
    assert said.code == 3 and "services/proxy" in said.err and "docs/reference/kubectl.md" in said.err
    said = await kubectl.muster("explain", "gang", "nothing", "-n", team.name, config=reader)
    assert said.code == 4 and "gang-train" in said.err


async def test_a_deployment_is_explained_under_the_names_that_kubectl_takes(team: teams.Team, tmp_path: Path) -> None:
    kubectl, reader = Kubectl(team, tmp_path), await account(team, "reader", role())
    await team.apply(work.deployment("chat", 2))
    pods = await team.bound(2)
    [replicas] = await team.list("apps/v1", "replicasets")
    for name in (["deploy/chat"], ["Deployments.v1.apps", "chat"], ["rs", replicas["metadata"]["name"]]):
        said = await kubectl.muster("explain", *name, "-n", team.name, "-o", "json", config=reader)
        assert said.code == 0, said.err
        assert {each["pod"] for each in said.json["workload"]["gangs"]} == set(pods)
    await team.delete("apps/v1", "deployments", "chat")


async def test_a_user_of_the_plugin_cannot_ask_the_webhook(team: teams.Team) -> None:
    path = scheduler_client.Location().prefix() + webhook.PATH
    async with await client.Client.connect(await account(team, "reader", role())) as api:
        with pytest.raises(errors.ApiError, match="400"):
            await api.request("POST", path, reviews.body(reviews.pod()))


async def test_the_permissions_of_the_guide_for_researchers_suffice(team: teams.Team, tmp_path: Path) -> None:
    user = await account(team, "researcher")
    text = (sites.DEPLOY / "examples/researchers.yaml").read_text()
    text = text.replace("ml-researchers", f'"system:serviceaccounts:{team.name}"')
    await manifests.apply(team.api, list(yaml.safe_load_all(re.sub(r"\bml\b", team.name, text))))
    config = yaml.safe_load(user.read_text())
    config["contexts"][0]["context"]["namespace"] = team.name
    user.write_text(yaml.safe_dump(config))
    await team.create(work.gang("train", 2))
    await team.phase("gang-train", "Running")
    said = await Kubectl(team, tmp_path).muster("explain", "gang", "train", config=user)
    assert (said.code, said.err) == (0, "") and "Running" in said.out
    said = await Kubectl(team, tmp_path).muster("queue", "-A", "--running", "-o", "json", config=user)
    assert (said.code, said.err) == (0, "") and [row["gang"] for row in said.json["running"]] == ["gang-train"]


@contextlib.asynccontextmanager
async def console(config: Path) -> AsyncIterator[str]:
    """Yield the address at which `kubectl muster console` serves the pages."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("MUSTER_S", "KUBE"))}
    argv = [sys.executable, "-m", "scheduler.kubectl.cli", "console", "--no-browser", "--kubeconfig", str(config)]
    output = {"stdout": asyncio.subprocess.PIPE, "stderr": asyncio.subprocess.STDOUT}
    child = await asyncio.create_subprocess_exec(*argv, env=environment, **output)  # type: ignore[arg-type]
    assert child.stdout is not None
    try:
        printed = ""
        async with asyncio.timeout(patient(60)):
            while not (address := re.search(r"http://\S+/console/", printed)):
                line = (await child.stdout.readline()).decode()
                assert line, printed
                printed += line
        yield address[0]
    finally:
        child.terminate()
        await child.wait()


async def test_users_of_a_namespace_see_its_gangs_alone_in_the_console(team: teams.Team) -> None:
    async with teams.Team.open(team.site, team.api) as other:
        for each in (team, other):
            await each.create(work.gang("train", 2))
            await each.phase("gang-train", "Running")
        proxy = role()
        user = await account(team, "anna", proxy | {"rules": proxy["rules"][:1]})
        for name, right in (("anna", "edit"), ("muster-reader", "view")):
            if name != "anna":
                team.kubectl("create", "serviceaccount", name)
            team.kubectl(
                "create",
                "rolebinding",
                f"{name}-{right}",
                "--clusterrole",
                right,
                f"--serviceaccount={team.name}:{name}",
            )
        config = yaml.safe_load(user.read_text())
        config["contexts"][0]["context"]["namespace"] = team.name
        user.write_text(yaml.safe_dump(config))
        async with console(user) as address:
            await read(address, team.name, other.name)
            if browser.program():
                await look(address, team.name, other.name)


async def read(address: str, own: str, other: str) -> None:
    """Ask what the page asks."""
    async with aiohttp.ClientSession() as session:

        async def ask(path: str) -> tuple[int, str]:
            async with session.get(f"{address}../explain/{path}") as answer:
                return answer.status, await answer.text()

        async def is_known() -> bool:
            return (await ask("gangs"))[0] == 200

        await until(is_known, patient(60))  # a new right counts after 30 s at the latest
        for path in ("map?since=", "overview", "gangs"):
            status, text = await ask(path)
            assert status == 200 and own in text and other not in text, (path, text)
        assert (await ask(f"gangs/{own}/gang/train"))[0] == 200
        status, text = await ask(f"gangs/{other}/gang/train")
        assert status == 400 and "the permission to list gangplacements.muster.dev" in text


async def look(address: str, own: str, other: str) -> None:
    """Open the page in a browser, and the gang by a click."""
    async with browser.opened() as page:
        await page.resize(1400, 900)
        await page.call("Page.navigate", url=address)
        await page.shows(" free, ", "#use")
        for tab in ("Running", "Decisions"):
            await page.click(tab, "[role=tablist]")
            await page.shows("gangplacement/gang-train", "#list")
            assert other not in await page.text("body")
        await page.click("gangplacement/gang-train", "#list")
        await page.shows("train-1", "#detail")
        await page.shows("gang-train", ".tree .selected")
        assert own in await page.text("#detail") and other not in await page.run("document.body.innerHTML")
        assert page.problems == []


async def test_without_the_scheduler_the_records_tell(team: teams.Team, tmp_path: Path) -> None:
    kubectl = Kubectl(team, tmp_path)
    await team.create(work.gang("train", 2))
    await team.phase("gang-train", "Running")
    await team.event_note("Pod/train-0", "GangPlanned")  # an Event comes when nothing else is to be written
    team.site.stop_muster()
    try:
        said = await kubectl.muster("explain", "gang", "train", "-n", team.name, "-o", "wide")
        assert said.code == 0 and "showing data from GangPlacements and Events instead" in said.err
        assert "gpu-0" in said.out and "GangPlanned" in said.out
        assert (await kubectl.muster("top")).code == 3
    finally:
        team.site.start_muster(*PROTECTED)
