"""A real Envoy that verifies client certificates: agents are known by them, whichever way it asks."""

import json
import ssl
import time
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization

from muster_gateway.endpoints.envoy_configs import KEY_HEADER, KEY_VARIABLE, ClientCertificates
from muster_gateway.principals import api_keys
from tests.gateway import chains
from tests.gateway.principals import authorities, certificate_files
from tests.gateway.principals.setups import GATEWAY
from tests.patience import patient

pytestmark = pytest.mark.testbed

SALES = "spiffe://example.org/ns/sales/sa/bot"
KEY = api_keys.new()
TRUSTED = f"""  trust:
    apiKeys: [{{{{name: envoy, sha256: "{api_keys.digest(KEY)}"}}}}]
    gateways: ["api-key:envoy"]
"""


@pytest.mark.parametrize("over_http", [False, True])
@pytest.mark.parametrize("has_key", [pytest.param(True, id="key"), pytest.param(False, marks=pytest.mark.regression)])
def test_an_agent_is_known_by_its_certificate_if_envoy_has_its_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, over_http: bool, has_key: bool
) -> None:
    if has_key:
        monkeypatch.setenv(KEY_VARIABLE, KEY)
    domain = authorities.Domain("example.org", now=time.time())
    (tmp_path / "roots.pem").write_bytes(domain.root.public_bytes(serialization.Encoding.PEM))
    own, agent, strange = (
        certificate_files.write(tmp_path, name, domain, uris)
        for name, uris in (("own", [GATEWAY]), ("agent", [SALES]), ("two", [SALES, SALES + "2"]))
    )
    files = ClientCertificates(str(own[0]), str(own[1]), str(tmp_path / "roots.pem"))

    def ask(port: int, pair: tuple[Path, Path]) -> tuple[int, dict[str, str]]:
        context = ssl.create_default_context(cafile=tmp_path / "roots.pem")
        context.check_hostname = False
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # these certificates have no key identifiers
        context.load_cert_chain(*pair)
        forged = {"x-forwarded-client-cert": f"URI={chains.PLANNER}", KEY_HEADER: "sk-muster-client"}
        request = urllib.request.Request(f"https://127.0.0.1:{port}/v1/chat", headers=forged)
        try:
            with urllib.request.urlopen(request, timeout=patient(10), context=context) as answer:
                return answer.status, json.load(answer)["headers"]
        except urllib.error.HTTPError as error:
            with error:
                return error.code, json.load(error)

    policy = chains.POLICY.replace("  trust:\n", TRUSTED)
    with chains.running(tmp_path / "chain", policy=policy, over_http=over_http, tls=files) as chain:
        status, seen = ask(chain.port, agent)
        if not has_key:
            assert status == 503 and KEY_VARIABLE in seen["message"]
            return
        assert KEY_HEADER not in seen
        assert (status, seen["x-muster-principal"], seen["x-muster-tenant"]) == (200, SALES, "sales")
        status, refusal = ask(chain.port, strange)
        assert status == 401 and "names 2 URIs" in refusal["message"]
        with urllib.request.urlopen(f"{chain.envoy.admin}/config_dump", timeout=patient(10)) as dump:
            assert KEY.encode() not in dump.read()
    assert not [path for path in tmp_path.rglob("*") if path.is_file() and KEY.encode() in path.read_bytes()]
