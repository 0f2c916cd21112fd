"""Parses Slurm's trackable resources (TRES), such as ``cpu=224,gres/gpu:h100=16,mem=4000G,node=2`` or ``gpu:h100:8``."""

import re
from typing import NamedTuple

PARTITION = r"(?:[\w.-]*[_.-])?\d+g\.\d+gb[\w.+-]*"
PART = re.compile(
    r"(?:gres[/:])?gpu(?::\(null\))?(?::(?!no_consume)([^:=,()]+))??(?::no_consume)?(?:[=:](\d+)(?:\.0+)?)?(?:\(.*\))?$"
)
"""Type and count. A site may give a type any name, such as ``3090``: a number is a type only where a count follows."""

SHARES = re.compile(r"(?:^|[,/:])(?:shard|mps)[:=]")

OTHERS = re.compile(r"gres/(?!(?:gpu|gpumem|gpuutil|shard|mps)\b)[\w-]+")
"""Generic resources that may be accelerators under a name of the site."""

MOST_ON_A_NODE = 64
"""A larger count without a type is a type whose count was cut off."""


class Gpus(NamedTuple):
    """A job's number of GPUs, and Slurm's name of their model, or "" if it has none."""

    number: int
    model: str


def gpus(words: str) -> Gpus:
    """Return the whole GPUs that are in a list of resources; Slurm counts partitions such as ``1g.10gb`` among them.

    Examples
    --------
    >>> gpus("billing=224,cpu=224,gres/gpu:h100=16,gres/gpu=16,node=2"), gpus("gpu:a100:8(S:0-1)"), gpus("cpu=4")
    (Gpus(number=16, model='h100'), Gpus(number=8, model='a100'), Gpus(number=0, model=''))
    """
    plain, typed, cut, model = 0, 0, 0, ""
    for part in parts(words):
        if match := PART.match(part):
            count = int(match[2] or 1)
            if re.fullmatch(PARTITION, match[1] or ""):
                cut += count
            elif match[1]:
                typed, model = typed + count, match[1]
            else:
                plain += count
    return Gpus(max(plain - cut, typed), model)


def parts(words: str) -> list[str]:
    """Return the resources of a list one by one."""
    return [part.strip() for part in re.split(r",(?![^(]*\))", words)]


def models(words: str) -> list[str]:
    """Return the models of the whole GPUs in a list of resources."""
    named = [match[1] for part in parts(words) if (match := PART.match(part)) and match[1]]
    return [model for model in dict.fromkeys(named) if not re.fullmatch(PARTITION, model)]


def is_cut(words: str) -> bool:
    """Return whether a list of a node's resources ends within its GPUs: Slurm cuts cells without a sign.

    Examples
    --------
    >>> [is_cut(words) for words in ("gpu:nvidia_h100_80gb", "gpu:h100:8(S:", "gpu:h100:8(S:0-1)", "(null)")]
    [True, True, False, False]
    """
    matches = (PART.match(part) for part in parts(words) if re.match(r"gpu\b", part))
    return not all(match and match[2] and (match[1] or int(match[2]) <= MOST_ON_A_NODE) for match in matches)


def has_partitions(words: str) -> bool:
    """Return whether a list of resources has partitions of GPUs.

    Examples
    --------
    >>> has_partitions("gres/gpu:a100_1g.5gb=2,gres/gpu=2"), has_partitions("gpu:a100_80gb:8")
    (True, False)
    """
    return any((match := PART.match(part)) and re.fullmatch(PARTITION, match[1] or "") for part in parts(words))


def has_shares(words: str) -> bool:
    """Return whether a list of resources has shards or MPS shares, whose size only the nodes know.

    Examples
    --------
    >>> has_shares("cpu=2,gres/shard:a100=4"), has_shares("gres/mps=50"), has_shares("gres/gpu=1")
    (True, True, False)
    """
    return bool(SHARES.search(words))


def nodes(words: str) -> int:
    """Return the nodes in a list of resources, 0 if it does not say."""
    match = re.search(r"(?:^|,)node=(\d+)", words)
    return int(match[1]) if match else 0
