"""A training loop for torchrun that saves a checkpoint on Muster's notice of eviction, and resumes from it."""

import json
import os
import ssl
import time
import urllib.request
from pathlib import Path

import torch
from torch import distributed

NOTICE, CHECKPOINT, ACCOUNT = (Path(os.environ[name]) for name in ("NOTICE", "CHECKPOINT", "ACCOUNT"))


def report() -> None:
    """Annotate this pod, which ends the notice. If that fails, Muster waits for the whole period."""
    url, now = os.environ["POD_URL"], time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    body = json.dumps({"metadata": {"annotations": {"muster.dev/last-checkpoint": now}}}).encode()
    try:
        token = (ACCOUNT / "token").read_text()
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/merge-patch+json"}
        tls = ssl.create_default_context(cafile=ACCOUNT / "ca.crt") if url.startswith("https:") else None
        request = urllib.request.Request(url, body, headers, method="PATCH")
        urllib.request.urlopen(request, timeout=10, context=tls).close()
    except OSError as error:
        print(f"checkpoint not reported: {error}", flush=True)


def save(step: int) -> None:
    partial = CHECKPOINT.with_suffix(".partial")
    torch.save({"model": model.state_dict(), "optimizer": optimizer.state_dict(), "step": step}, partial)
    partial.replace(CHECKPOINT)  # an eviction during the write leaves the last checkpoint whole
    print(f"saved step {step}", flush=True)


def train_one_step() -> None:
    """Replace this with your own training step."""
    inputs = torch.randn(32, 8)
    model.zero_grad()
    (model(inputs) - inputs.sum(1, keepdim=True)).square().mean().backward()
    for weights in model.parameters():
        distributed.all_reduce(weights.grad)
        weights.grad /= distributed.get_world_size()
    optimizer.step()
    time.sleep(0.1)


distributed.init_process_group("gloo")
torch.manual_seed(0)
model = torch.nn.Linear(8, 1)
optimizer = torch.optim.AdamW(model.parameters())
first = 0
if CHECKPOINT.exists():
    state = torch.load(CHECKPOINT, map_location="cpu")
    model.load_state_dict(state["model"])
    optimizer.load_state_dict(state["optimizer"])
    first = state["step"] + 1
torch.manual_seed(first * distributed.get_world_size() + distributed.get_rank())
print(f"rank {distributed.get_rank()} starts at step {first}", flush=True)

saved = False
for step in range(first, int(os.environ["STEPS"])):
    train_one_step()
    noticed = torch.tensor(len(NOTICE.read_text()))  # the file is empty without a notice
    distributed.all_reduce(noticed)  # kubelets update it at different moments, so the ranks agree on a step
    if noticed and not saved and distributed.get_rank() == 0:
        save(step)
        report()
    saved = bool(noticed)  # keep training: the notice may be withdrawn
distributed.destroy_process_group()
