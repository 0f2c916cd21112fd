"""A real Envoy that verifies client certificates: agents are known by them, whichever way it asks."""

import json
import ssl
import time
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization

from muster_gateway.endpoints.envoy_configs import ClientCertificates
from tests.gateway import chains
from tests.gateway.principals import authorities, certificate_files
from tests.gateway.principals.setups import GATEWAY
from tests.patience import patient

pytestmark = pytest.mark.testbed

SALES = "spiffe://example.org/ns/sales/sa/bot"


@pytest.mark.parametrize("over_http", [False, True])
def test_an_agent_is_known_by_its_certificate(tmp_path: Path, over_http: bool) -> None:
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
        forged = {"x-forwarded-client-cert": f"URI={chains.PLANNER}"}
        request = urllib.request.Request(f"https://127.0.0.1:{port}/v1/chat", headers=forged)
        try:
            with urllib.request.urlopen(request, timeout=patient(10), context=context) as answer:
                return answer.status, json.load(answer)["headers"]
        except urllib.error.HTTPError as error:
            with error:
                return error.code, json.load(error)

    with chains.running(tmp_path / "chain", over_http=over_http, tls=files) as chain:
        status, seen = ask(chain.port, agent)
        assert (status, seen["x-muster-principal"], seen["x-muster-tenant"]) == (200, SALES, "sales")
        status, refusal = ask(chain.port, strange)
        assert status == 401 and "names 2 URIs" in refusal["message"]
