"""The parts of cert-manager that the chart needs: its controllers for self-signed and CA issuers, and its CA injector."""

from tests.testbed import versions
from tests.testbed.controllers import copied_modules

NAME = "cert-manager"
MAIN = versions.HARNESS / NAME / "main.go"
MODULE = copied_modules.Module(
    NAME, "github.com/cert-manager/cert-manager", (NAME,), "deploy/crds", main=MAIN, shared="operators"
)
