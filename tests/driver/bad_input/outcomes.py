"""What a refused prepare call returns and leaves behind."""

from dra_driver.claims import allocated_claims
from tests.driver import kubelet_client
from tests.driver.conftest import Node

PARTITION = "gpu-7-mig-1g10gb-19-6"


async def errors_of(calls: kubelet_client.Kubelet, *references: allocated_claims.Reference) -> dict[str, str]:
    """Prepare, and return the errors by the name of the claim."""
    answers = await calls.prepare(*references)
    return {reference.name: answers[reference.uid].error for reference in references}


def untouched(node: Node, *references: allocated_claims.Reference) -> bool:
    """Return whether nothing at all is left of claims that were refused."""
    files = {path.name for path in node.cdi.glob("*")} | {path.name for path in (node.plugins / "metadata").glob("*")}
    path = node.plugins / "checkpoint.json"
    record = path.read_text() if path.exists() else ""
    return not any(reference.uid in record or any(reference.uid in name for name in files) for reference in references)
