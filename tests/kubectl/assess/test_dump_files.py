"""Dumps as people save them, and the dump that the command writes."""

import gzip
import json
import re

import pytest
import yaml

from scheduler.common import bad_input
from scheduler.kubectl.assess import dump_parsers, runs
from tests.kubectl.assess import dumps
from tests.support import raw_values

DUMP = dumps.Dump().racks(a=2)
DUMP.job("train", 3, 8, ["a1", "a2"])
JSON = json.dumps(DUMP.as_list, indent=4)


def of_api_server(kind, **options):
    """Return a list as the API server sends it: only the list names the kind."""
    items = [item for item in DUMP.items if item["kind"] == kind]
    bare = [{key: value for key, value in item.items() if key not in ("apiVersion", "kind")} for item in items]
    return json.dumps({"kind": f"{kind}List", "apiVersion": items[0]["apiVersion"], "items": bare}, **options)


FORMS = {
    "json": JSON.encode(),
    "yaml": yaml.safe_dump(DUMP.as_list).encode(),
    "documents": (yaml.safe_dump_all(DUMP.items, explicit_start=True) + "---\n# end\n").encode(),
    "unquoted times": yaml.safe_dump(DUMP.as_list).replace("'2026", "2026").replace("00Z'", "00Z").encode(),
    "unquoted signs": yaml.safe_dump(DUMP.as_list).replace("image: trainer", "args: [=, <<]").encode(),
    "aliases": yaml.safe_dump({"kind": "List", "items": [*DUMP.items, *DUMP.items]}).encode(),
    "lines": "\n".join(map(json.dumps, reversed(DUMP.items))).encode(),
    "flat indentation": re.sub("\n +", "\n ", JSON).encode(),
    "array": json.dumps(DUMP.items).encode(),
    "raw lists": "".join(map(of_api_server, ("Pod", "Job", "Node"))).encode(),
    "sorted raw lists": "".join(of_api_server(kind, sort_keys=True) for kind in ("Pod", "Job", "Node")).encode(),
    "powershell": JSON.replace("\n", "\r\n").encode("utf-16"),
    "byte order mark": JSON.encode("utf-8-sig"),
    "gzip": gzip.compress(JSON.encode()),
}


@pytest.mark.parametrize("chunk", [97, dump_parsers.CHUNK])
@pytest.mark.parametrize("form", FORMS)
def test_every_form_gives_the_same(form, chunk, tmp_path, monkeypatch):
    monkeypatch.setattr(dump_parsers, "CHUNK", chunk)
    (tmp_path / "dump").write_bytes(FORMS[form])
    found = runs.assess([tmp_path / "dump"])
    assert dumps.account(found) == {"partly_started": 16} and found.at == "2026-03-02T00:06:00Z"


def test_a_folder_and_files_that_overlap(tmp_path):
    (tmp_path / "ml").mkdir()
    (tmp_path / "nodes.json").write_text(of_api_server("Node"))
    (tmp_path / "ml/pods.json.gz").write_bytes(gzip.compress(of_api_server("Pod").encode()))
    (tmp_path / "ml/service.yaml").write_text("{apiVersion: v1, kind: Service, metadata: {name: web}}")
    (tmp_path / "ml/logs.txt").write_text("not read")
    (tmp_path / "all").write_text(JSON)
    assert dumps.account(runs.assess([tmp_path, tmp_path / "all"])) == {"partly_started": 16}


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"", "has no Nodes; save at least kubectl get nodes,pods,jobs -A -o json"),
        (JSON[:2000].encode(), "ends in the middle of its JSON"),
        (JSON.replace('"Job"', "Job", 1).encode(), r"line \d+: is not valid JSON"),
        (b"NAME   STATUS\na1     Ready\n", "is neither JSON nor YAML with objects; save the whole output"),
        (b"items:\n- a: [\n", "line 3: is not valid YAML"),
        (b'{"name": "a1"}', "has a value without apiVersion and kind"),
        (b'{"apiVersion": "v1", "kind": "Pod "}', "field kind: is not a valid kind, got 'Pod '"),
        (b'{"apiVersion": "v1", "kind": "Node"}', "has a Node without a name"),
        (
            b'{"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j"}, "spec": 1}',
            "Job j is not in the form that the API",
        ),
        (b"\xff\x00\xfe", "is not text"),
        pytest.param(gzip.compress(JSON.encode())[:200], "can't be read", id="truncated gzip"),
    ],
)
def test_a_bad_file_is_named_with_its_fault_and_no_dump_is_left(content, message, tmp_path):
    (tmp_path / "bad").write_bytes(content)
    with pytest.raises(bad_input.BadInput, match=message) as caught:
        runs.assess([tmp_path / "bad"], dump=tmp_path / "out.json")
    assert caught.value.file == str(tmp_path / "bad") and [path.name for path in tmp_path.iterdir()] == ["bad"]


def test_devices_without_their_claims_are_refused(tmp_path):
    dump = dumps.Dump("gpu.nvidia.com").racks(a=1)
    dump.pod("running", 8, "a1")
    with pytest.raises(bad_input.BadInput, match="no ResourceClaims, so GPUs in use would count as free"):
        dump.without("ResourceClaim").assess(tmp_path)


def test_what_is_left_out_is_noted(tmp_path):
    dump = dumps.Dump().racks(a=1)
    dump.pod("odd", 1, "a1", cpu="many")
    dump.add("resource.k8s.io/v1beta1", "ResourceSlice", "old")
    dump.items = [item for item in dump.items if item["metadata"]["name"] != "dns"]
    dump.pod("fine", 1, "a1")
    version, namespace, unreadable = dump.assess(tmp_path).notes
    assert "resourceslices of resource.k8s.io/v1beta1" in version and "without -A" in namespace
    assert "ml/odd" in unreadable


def test_a_label_that_no_node_has_is_refused(tmp_path):
    with pytest.raises(bad_input.BadInput, match="--level-labels: no node has the label rack"):
        DUMP.assess(tmp_path, "rack")


def test_a_written_dump_has_nothing_private(tmp_path):
    dump, private = dumps.example("gpu.nvidia.com"), "s3cr3t"
    dump.add("v1", "Secret", private, data={"key": private})
    dump.add("v1", "PersistentVolume", "disk", spec={"csi": {"driver": "d", "volumeAttributes": {"key": private}}})
    dump.add("storage.k8s.io/v1", "StorageClass", "fast", provisioner="d", parameters={"key": private})
    dump.add("apps/v1", "StatefulSet", "web", spec={"template": {"spec": dump.pod_spec(0)}})
    for item in dump.items:
        item["metadata"]["annotations"] = {"example.com/note": private}
        spec = item.get("spec", {})
        if item["kind"] == "Job":
            spec |= {"entrypoint": private, "startParams": {"password": private}}
            spec["template"]["metadata"] = {"annotations": {"vault.example.com/role": private}}
        if item["kind"] == "ResourceClaim":
            spec["devices"]["config"] = [{"opaque": {"driver": "d", "parameters": {"key": private}}}]
        if item["kind"] in ("Pod", "Node"):
            item.setdefault("status", {}).update(message=private, podIP=private, addresses=[{"address": private}])
        pod = spec.get("template", {}).get("spec", spec)
        for container in pod.get("containers", ()):
            container |= {"image": private, "args": [private], "env": [{"name": "KEY", "value": private}]}
            pod["volumes"] = [{"name": "keys", "secret": {"secretName": private}}]
    found = runs.assess([dump.save(tmp_path)], dump=tmp_path / "out.json.gz")
    assert private not in gzip.decompress((tmp_path / "out.json.gz").read_bytes()).decode()
    assert dumps.figures(runs.assess([tmp_path / "out.json.gz"])) == dumps.figures(found)


def test_a_yaml_dump_that_is_too_deep_for_the_parser_is_refused_with_a_remedy(tmp_path):
    (tmp_path / "dump").write_bytes(b"kind: Pod\nspec: " + raw_values.UNREADABLE["too deep to decode"])
    with pytest.raises(bad_input.BadInput, match=r"line 2: .*nesting depth; save .* with -o json$"):
        runs.assess([tmp_path / "dump"])


@pytest.mark.parametrize("chunk", [97, dump_parsers.CHUNK])
@pytest.mark.parametrize(
    ("form", "value"),
    [*(("json", name) for name in raw_values.UNREADABLE if "UTF" not in name), ("yaml", "too deep to encode")],
)
def test_an_unreadable_field_is_named_and_its_pod_still_counts(form, value, chunk, tmp_path, monkeypatch):
    monkeypatch.setattr(dump_parsers, "CHUNK", chunk)
    listed = json.loads(JSON)
    pod = next(item for item in listed["items"] if item["kind"] == "Pod" and item["spec"].get("nodeName"))
    pod["spec"]["extra"] = "placeholder"
    text = json.dumps(listed, indent=4) if form == "json" else yaml.safe_dump(listed)
    (tmp_path / "dump").write_text(re.sub('"?placeholder"?', lambda _: raw_values.UNREADABLE[value].decode(), text))
    found = runs.assess([tmp_path / "dump"])
    assert dumps.account(found) == {"partly_started": 16}
    assert any(pod["metadata"]["name"] in note and "the field spec.extra" in note for note in found.notes)
