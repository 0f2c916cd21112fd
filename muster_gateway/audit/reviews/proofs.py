"""Proofs that need few hashes: that a record is in a log, and that a log begins with an older state of itself."""

import base64
import binascii
import functools
import hashlib
from collections.abc import Mapping
from typing import Any

import orjson
from cryptography.hazmat.primitives.asymmetric import ed25519

from muster_gateway.audit import checkpoints, logs, records, tiles, trees


def nodes(log: logs.Log) -> trees.Node:
    """Return the hashes of whole subtrees, from the log's tiles."""
    tile = functools.lru_cache(64)(log.tile)

    def node(height: int, number: int) -> bytes:
        level, above = divmod(height, 8)
        first = number << above
        hashes = tile(level, first // trees.TILE)
        return trees.full_hash(hashes[first % trees.TILE :][: 1 << above])

    return node


def prove(log: logs.Log, index: int) -> dict[str, Any]:
    """Return what proves to a reader with the log's key that the log has an entry."""
    hashes = trees.inclusion_proof(index, log.checkpoint.size, nodes(log))
    return {"checkpoint": log.note, "index": index, "hashes": [base64.b64encode(value).decode() for value in hashes]}


def is_proved(record: Mapping[str, Any], proof: Mapping[str, Any], key: ed25519.Ed25519PublicKey) -> bool:
    """Return whether a record is in a log that the key has signed."""
    entry = orjson.dumps(record, option=orjson.OPT_SORT_KEYS)
    if len(entry) > tiles.LARGEST:
        entry = records.stand_in(entry, hashlib.sha256(entry).hexdigest())
    try:
        checkpoint = checkpoints.verify(proof["checkpoint"], key)
        hashes = [base64.b64decode(text, validate=True) for text in proof["hashes"]]
        root = trees.included_root(trees.leaf_hash(entry), proof["index"], checkpoint.size, hashes)
    except ValueError, TypeError, KeyError, binascii.Error:
        return False
    return root == checkpoint.root


def begins_with(log: logs.Log, earlier: checkpoints.Checkpoint) -> bool:
    """Return whether a log has only grown since an earlier checkpoint; some tiles are read, and no entries."""
    size = log.checkpoint.size
    if earlier.size == 0:
        return earlier.root == trees.EMPTY
    if earlier.size > size:
        return False
    try:
        proof = trees.consistency_proof(earlier.size, size, nodes(log))
        return trees.consistent_roots(earlier.size, size, earlier.root, proof) == (earlier.root, log.checkpoint.root)
    except ValueError, FileNotFoundError, IndexError:
        return False
