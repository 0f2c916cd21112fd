"""Writes a file of quotas."""

from pathlib import Path


def give(path: Path, gpus: int) -> str:
    tenant = f"{{name: default, nominal: {gpus}}}"
    path.write_text(f"apiVersion: muster.dev/v1alpha1\nkind: Quotas\nspec: {{tenants: [{tenant}]}}\n")
    return str(path)
