"""No installer deletes the records, on a real API server. Only the manual's command does.

The records are those that the last release wrote; tests/released shows that a leader goes on with them. No pod runs here, so Helm
runs no hooks.
"""

import functools
import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.programs.installation import chart_defaults
from tests.deploy.chart import argo_cd, releases
from tests.deploy.chart.releases import SPACE
from tests.deploy.installation_on_nodes import former_release, manuals
from tests.released import stored
from tests.testbed import build, clusters, crds, fixtures
from tools import manifests

pytestmark = fixtures.NEWEST_ONLY

CHART, WRITTEN = manifests.CHART, stored.LATEST
DOCUMENTS = ("tenants", "reservations", "scoringpolicies")
VOLUME = "--set=scheduler.decisions.storageClass=nfs"
EVERYTHING = (VOLUME, "--set=gateway.enabled=true,gateway.policy.kind=GatewayPolicy")
OBSERVE = (VOLUME, "--set=mode=observe,record.storageClass=ssd")
REFERENCE = "docs/reference/installation.md"


@pytest.fixture(scope="module")
def former(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The chart of the last release."""
    if missing := former_release.lacking(former_release.COMMIT):
        pytest.skip(missing)
    former_release.unpack(former_release.COMMIT, folder := tmp_path_factory.mktemp("former"), "deploy/chart")
    return folder / "deploy/chart"


@pytest.fixture
def home(control_plane: clusters.Cluster) -> Iterator[clusters.Cluster]:
    """A cluster without the records that other tests have left."""
    control_plane.kubectl("create", "namespace", SPACE, check=False)
    crds.delete(control_plane, *chart_defaults.DEFINITIONS, "approvals.muster.dev")
    delete_records(control_plane)
    yield control_plane
    releases.helm(control_plane, "uninstall", "muster", "--ignore-not-found", "--no-hooks")
    delete_records(control_plane)


def delete_records(home: clusters.Cluster) -> None:
    [command] = re.findall(
        r"^\| all records.*\| `(.*)` \|$", (manuals.ROOT / "docs/guides/operate.md").read_text(), re.M
    )
    manuals.run(f"{command} --wait=false", home)
    crds.finish_deletions(home)
    manuals.run(command, home)  # waits for the volume claims


def write_records(home: clusters.Cluster) -> dict[str, Any]:
    """Fill the installation's ConfigMaps, create Tenants, Reservations and ScoringPolicies, and return all records."""
    configured = stored.load("cluster/configured.json", WRITTEN)
    maps = [*configured["configmaps"], *stored.load("cluster/records.json", WRITTEN)["configmaps"]]
    maps.append(stored.load("gateway/accounts.json", WRITTEN)["object"])
    present = home.kubectl("-n", SPACE, "get", "configmaps", "-o", "jsonpath={.items[*].metadata.name}").split()
    for item in (item for item in maps if item["metadata"]["name"] in present):
        change = json.dumps(data_of(item))
        home.kubectl("-n", SPACE, "patch", "configmap", item["metadata"]["name"], "--type=merge", "-p", change)
    home.kubectl("wait", "--for=condition=Established", "crd", *(f"{each}.muster.dev" for each in DOCUMENTS))
    items = [configured[plural][0] for plural in DOCUMENTS]
    items = [item | {"metadata": {"name": item["metadata"]["name"]}} for item in items]
    home.kubectl("create", "-f", "-", stdin="\n".join(map(json.dumps, items)))
    written = records(home)
    assert {"ConfigMap muster-usage", "ConfigMap muster-run-times", "Tenant lab"} <= written.keys()
    return written


def data_of(config_map: dict[str, Any]) -> dict[str, Any]:
    return {key: config_map[key] for key in ("data", "binaryData") if key in config_map}


def records(home: clusters.Cluster, space: str = SPACE) -> dict[str, Any]:
    """Return the data of each ConfigMap that Muster fills, and the UID of each volume claim and custom resource."""
    listed = json.loads(home.kubectl("-n", space, "get", ",".join(("configmaps", "pvc", *DOCUMENTS)), "-o", "json"))
    return {
        f"{item['kind']} {name}": value
        for item in listed["items"]
        if (name := item["metadata"]["name"]) not in ("kube-root-ca.crt", "muster-gateway-policy")
        if (value := data_of(item) if item["kind"] == "ConfigMap" else item["metadata"]["uid"])
        if "deletionTimestamp" not in item["metadata"]
    }


def helm_of(home: clusters.Cluster, major: int) -> Any:
    program = build.binary("helm") if major == 4 else build.helm3_program()
    if program is None:
        pytest.skip("Helm 3 comes from conda-forge: install micromamba")
    return functools.partial(releases.helm, home, "--no-hooks=true", program=program)


@pytest.mark.regression
def test_the_records_outlive_observe_mode_and_a_reinstallation(home: clusters.Cluster, former: Path) -> None:
    """Only the steps that delete or adopt objects. Other tests validate the chart against the server's schemas."""
    helm, unchecked = helm_of(home, 4), "--disable-openapi-validation"
    helm("install", "muster", str(former), *EVERYTHING, unchecked)
    written = write_records(home)
    assert {"ConfigMap muster-gateway-accounts", "PersistentVolumeClaim muster-decisions"} <= written.keys()
    helm("upgrade", "muster", str(CHART), "--reset-then-reuse-values", unchecked)
    helm("upgrade", "muster", str(CHART), *OBSERVE, unchecked)
    written = records(home) | written
    helm("uninstall", "muster")
    helm("install", "muster", str(CHART), *EVERYTHING, unchecked)
    assert written.items() <= records(home).items()


@pytest.mark.parametrize("major", [3, 4])
def test_the_records_outlive_every_step_of_helm(home: clusters.Cluster, former: Path, major: int) -> None:
    helm = helm_of(home, major)
    helm("install", "muster", str(former), *EVERYTHING)
    written = write_records(home)
    assert {"ConfigMap muster-gateway-accounts", "PersistentVolumeClaim muster-decisions"} <= written.keys()
    for step in (
        ("upgrade", "muster", str(CHART), "--reset-then-reuse-values"),
        ("upgrade", "muster", str(CHART), *OBSERVE),
        ("upgrade", "muster", str(CHART), *EVERYTHING),
        ("uninstall", "muster"),
        ("install", "muster", str(CHART), *EVERYTHING),
    ):
        helm(*step)
        before, written = written, records(home)
        assert before.items() <= written.items(), step
    helm("uninstall", "muster")
    home.kubectl("-n", SPACE, "create", "configmap", "of-the-user")
    delete_records(home)
    left = home.kubectl("-n", SPACE, "get", "crd,configmap,pvc", "-o", "name").split()
    assert [name for name in left if "muster" in name] == []
    home.kubectl("-n", SPACE, "delete", "configmap", "of-the-user")


@pytest.mark.parametrize("major", [3, 4])
def test_an_upgrade_may_turn_programs_off_and_be_rolled_back(home: clusters.Cluster, former: Path, major: int) -> None:
    """The objects of 0.3.0 have no annotation that keeps them, and lose it again in a rollback."""
    helm = helm_of(home, major)
    helm("install", "muster", str(former), EVERYTHING[1])
    written = write_records(home)
    for step in (
        ("upgrade", "muster", str(CHART), "--set=mode=observe"),
        ("rollback", "muster", "1"),
        ("upgrade", "muster", str(CHART), "--set=scheduler.enabled=false"),
        ("uninstall", "muster"),
        ("install", "muster", str(CHART), "--set=mode=observe"),
        ("upgrade", "muster", str(CHART), "--set=mode=schedule"),
        ("rollback", "muster"),
    ):
        helm(*step)
        assert written.items() <= records(home).items(), step


def test_the_crds_that_the_former_observe_mode_left_are_taken_over(home: clusters.Cluster, former: Path) -> None:
    helm = helm_of(home, 4)
    helm("install", "muster", str(former))
    for chart in (former, CHART):
        helm("upgrade", "muster", str(chart), "--set=mode=observe")
    helm("uninstall", "muster")
    assert "tenants.muster.dev" in home.kubectl("get", "crd")
    delete_records(home)
    assert "muster" not in home.kubectl("get", "crd")


@pytest.mark.parametrize("passes_kinds", [True, False])
def test_the_records_outlive_pruning(home: clusters.Cluster, former: Path, passes_kinds: bool) -> None:
    application = argo_cd.Application(home, passes_kinds)
    try:
        application.sync(former, *EVERYTHING)
        written = write_records(home)
        if not passes_kinds:  # as the upgrade notes require
            application.sync(CHART, *EVERYTHING)
        again = (*EVERYTHING, "--set=record.storageClass=ssd")  # Kubernetes does not let a claim's class be removed.
        for values in (OBSERVE, OBSERVE, again, None, again):
            application.sync(CHART, *values) if values else application.delete()
            before, written = written, records(home)
            assert before.items() <= written.items(), values
    finally:
        application.delete()


def test_the_records_outlive_the_manifests(home: clusters.Cluster) -> None:
    manuals.run("kubectl apply -k deploy/scheduler", home)
    written = write_records(home)
    [command] = re.findall(r"kubectl delete -k .*", (manuals.ROOT / REFERENCE).read_text())
    manuals.run(command, home)
    assert not home.kubectl("-n", SPACE, "get", "deployments,services,roles", "-o", "name")
    assert home.kubectl("get", "namespace", SPACE, "-o", "jsonpath={.status.phase}") == "Active"
    assert records(home) == written


def test_the_records_move_to_another_namespace(home: clusters.Cluster) -> None:
    helm = helm_of(home, 4)
    helm("install", "muster", str(CHART))
    written = write_records(home)
    helm("uninstall", "muster")
    for command in manuals.commands(REFERENCE, "Move the records to another namespace"):
        manuals.run(manuals.filled(command, {"NAMESPACE": "moved"}), home)
    try:
        helm("install", "muster", str(CHART), "--namespace=moved", "--take-ownership")
        assert records(home, "moved") == written
    finally:
        helm("uninstall", "muster", "--namespace=moved", "--ignore-not-found")
        home.kubectl("delete", "namespace", "moved", "--wait=false")
