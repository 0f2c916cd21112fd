"""The pages about workloads and installation: examples are parts of files that are run, names exist, and commands work."""

import asyncio
import re
import shutil
import ssl
import subprocess
import textwrap
from pathlib import Path

import pytest
import yaml

from scheduler.common import bad_input, document
from scheduler.common.http import tls
from scheduler.core.model import names
from scheduler.core.model.annotations import LABELS, READ_ANNOTATIONS, WRITTEN_ANNOTATIONS
from scheduler.inputs.cluster import fabric_file
from scheduler.inputs.policies import quota_documents, tenant_documents
from scheduler.programs.service import config
from tests.patience import patient

ROOT = Path(__file__).parents[3]
GUIDES = ("topology", "teams", "kueue", "tuning", "reservations", "researchers")
REFERENCE = ("workloads", "other-schedulers", "failures", "devices", "topology", "queue", "kueue", "teams", "scoring")
PAGES = (
    *(ROOT / f"docs/guides/{name}.md" for name in GUIDES),
    *(ROOT / f"docs/reference/{name}.md" for name in REFERENCE),
    *ROOT.glob("docs/training.md"),
)
TEXT = "\n".join(page.read_text() for page in PAGES)
INSTALL = "\n".join((ROOT / f"docs/{page}.md").read_text() for page in ("guides/install", "reference/installation"))
EXAMPLES = ROOT / "deploy/scheduler/examples"
BLOCKS = re.findall(r"^```yaml\n(?!command:)(.*?)^```$", TEXT, re.M | re.S)
"""A container's commands are run from the page itself, by tests/driver/claims/test_nic_pairs.py."""


@pytest.mark.parametrize("block", BLOCKS, ids=lambda block: Path(block.splitlines()[0]).name)
def test_each_example_is_a_part_of_a_file(block: str) -> None:
    first, *lines = block.splitlines()
    file = ROOT / first.removeprefix("# ")
    folders = EXAMPLES, *map(EXAMPLES.with_name, ("notice", "nvl72")), ROOT / "deploy/driver/examples"
    assert file.parent in folders, f"{first}: the first line names the file"
    assert "\n".join(lines) in file.read_text(), f"{file.name} has it otherwise"


def test_each_file_is_shown() -> None:
    manual = "\n".join(page.read_text() for page in (ROOT / "docs").rglob("*.md"))
    shown = set(re.findall(r"scheduler/examples/([\w-]+\.yaml)", manual))
    assert shown == {path.name for path in EXAMPLES.iterdir()}


@pytest.mark.parametrize("name", sorted({*GUIDES} - {"tuning"}))  # which compares before it applies
def test_a_guide_begins_with_an_example_and_applies_it(name: str) -> None:
    _, *sections = (ROOT / f"docs/guides/{name}.md").read_text().split("\n## ")
    first = next(section for section in sections if not section.startswith(("Choose", "Before you begin")))
    [shown] = set(re.findall(r"^# deploy/scheduler/examples/(.+)$", first, re.M))
    [command] = re.findall(r"^kubectl apply .*", first, re.M)
    applied = {Path(path).name for path in re.findall(r"-f (\S+)", command)}
    assert shown in applied and all((EXAMPLES / file).exists() for file in applied)


@pytest.mark.parametrize("guide", ["inference", "small-cluster"])
def test_a_guide_shows_its_file(guide: str) -> None:
    blocks = re.findall(r"^```yaml\n# (\S+)\n(.*?)^```$", (ROOT / f"docs/guides/{guide}.md").read_text(), re.M | re.S)
    assert blocks
    for name, shown in blocks:
        assert (ROOT / name).read_text().endswith(shown)


def test_only_the_examples_about_claims_need_the_driver() -> None:
    files = (*EXAMPLES.iterdir(), *ROOT.glob("deploy/inference/examples/*"))
    claiming = {
        file.name for file in files if re.search(r"resourceClaims|deviceClassName|muster\.dev/gpu", file.read_text())
    }
    assert claiming == {"claims.yaml", "first-gang.yaml", "gpus-and-cpus.yaml"}


def test_every_word_of_ours_is_one() -> None:
    known = {*READ_ANNOTATIONS, *WRITTEN_ANNOTATIONS, *LABELS, names.GATE, names.MANAGED, names.OWNED, "muster.dev/gpu"}
    known |= {names.MACHINE_MODEL, names.RAILS, names.DEVICE_PLUGIN, names.WITHOUT_CAPACITY, names.BYPASSED_CHECKS}
    known |= {"muster.dev/rack", "muster.dev/block", names.DOMAIN, "muster.dev/v"}  # the last is of an apiVersion
    assert set(re.findall(r"(?<![a-z.])muster\.dev/[a-z-]*[a-z]", TEXT)) <= known
    keys = {names.GANG_NAME, names.GANG_SIZE, names.RANK, names.ROLE, names.MIN_MEMBER, names.EXPECTED_S}
    keys |= {names.REQUIRED_LEVEL, names.PREFERRED_LEVEL, names.SEGMENT_SIZE, names.SEGMENT_LEVEL}
    for key in keys | {names.SPREAD_LEVEL, names.SPREAD_MAX, names.PREEMPTIBLE, names.TENANT}:
        assert key in TEXT


def test_every_option_exists() -> None:
    options = {option.replace("-", "_") for option in re.findall(r"`--([a-z-]+)[ `]", TEXT)}
    options |= {name.lower() for name in re.findall(r"\bMUSTER_(\w+)=", INSTALL)}
    assert len(options) > 4 and options <= set(config.Config.model_fields)


def test_documents_on_the_page_are_read(tmp_path: Path) -> None:
    readers = {"FabricPaths": fabric_file.read, "Quotas": quota_documents.read}
    readers["Tenant"] = lambda path: tenant_documents.checked(document.read(path, bad_input.BadInput))
    blocks = re.findall(r"^    apiVersion: muster\.dev/.*\n(?:    .*\n)+", TEXT, re.M)
    documents = {yaml.safe_load(block)["kind"]: textwrap.dedent(block) for block in blocks}
    assert documents.keys() == readers.keys()
    for kind, text in documents.items():
        (tmp_path / kind).write_text(text)
        assert readers[kind](tmp_path / kind)


def test_what_is_applied_is_there() -> None:
    """Each file and folder that the steps apply, build or delete exists; installing and uninstalling name the same."""
    steps, leaving = INSTALL.split("## Uninstall")
    applied = set(re.findall(r"-[fk] (deploy/[\w/.-]+\w)", steps))
    assert applied and all((ROOT / path).exists() for path in applied)
    deleted = set(re.findall(r"-[fk] (deploy/[\w/.-]+\w)", leaving)) | {"deploy/scheduler/webhook-policy.yaml"}
    optional = {path for path in applied if path.endswith(".yaml") and not re.search("/(examples|chart)/", path)}
    assert optional - deleted <= {"deploy/scheduler/namespace.yaml", "deploy/scheduler/certificates.yaml"}


def test_every_webhook_gets_the_authority() -> None:
    [patched] = re.findall(r"^for webhook in ([\d ]+);", INSTALL, re.M)
    configuration = yaml.safe_load((ROOT / "deploy/scheduler/webhook.yaml").read_text())
    assert [int(index) for index in patched.split()] == list(range(len(configuration["webhooks"])))


@pytest.fixture
def made(tmp_path: Path) -> Path:
    """The folder in which the commands of the text were run."""
    if shutil.which("openssl") is None:
        pytest.skip("no openssl here")
    [commands] = re.findall(r"^```sh\n# certificates\n(.*?)^```$", INSTALL, re.M | re.S)
    done = subprocess.run(
        ["bash", "-euc", commands], cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 0, done.stderr
    return tmp_path


@pytest.mark.external
async def test_the_certificates_of_the_text_serve_the_extender(made: Path) -> None:
    """kube-scheduler's certificate is let in; the server's own, of the same authority, is not one of a client."""
    context = tls.Renewed(tls.Tls(made / "tls.crt", made / "tls.key", made / "ca.crt")).context()
    server = await asyncio.start_server(answer, "127.0.0.1", 0, ssl=context)
    async with server:
        port = server.sockets[0].getsockname()[1]
        assert await said(port, made, "client") == b"ok"
        assert await said(port, made, "client", "localhost") == b"ok"  # kubectl port-forward
        for stranger in ("tls", ""):
            assert await said(port, made, stranger) == b""


async def answer(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.write(b"ok")
    writer.close()


async def said(port: int, folder: Path, name: str, host: str = "muster-scheduler.muster-system.svc") -> bytes:
    """Return what the server says to whoever shows a certificate, b"" for a refusal; its name is checked."""
    trust = ssl.create_default_context(cafile=str(folder / "ca.crt"))
    if name:
        trust.load_cert_chain(folder / f"{name}.crt", folder / f"{name}.key")
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=trust, server_hostname=host)
    try:
        async with asyncio.timeout(patient(10)):
            return await reader.read(10)
    except ssl.SSLError, ConnectionError:
        return b""  # with TLS 1.3 the refusal comes after the client's part of the handshake
    finally:
        writer.close()
