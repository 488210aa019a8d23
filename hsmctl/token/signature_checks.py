"""Verifies the signatures of one run of proofs, each only once and as soon as its replica has answered.

Faster replicas are verified while slower ones still use their keys; work left at the end delays the result.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import cache, partial
from typing import TYPE_CHECKING

from hsmctl.base.evidence import Ok
from hsmctl.token.rules.key import Key, ProofKind
from hsmctl.token.rules.proof import verify_ahead, verify_signatures
from hsmctl.token.rules.replica import Inventory, Reading

if TYPE_CHECKING:
    from hsmctl.token.io.ecdsa import SignatureVerifier


class Signatures:
    """Verifies the signatures of the run with one nonce."""

    def __init__(self, verifier: SignatureVerifier, nonce: bytes) -> None:
        self._fits = cache(verifier.fits)
        self._certify = cache(verifier.certify)
        self._nonce = nonce

    def foresee(self, reading: Reading) -> None:
        """Verify a reading's signatures with its own public keys, on all processors: each takes a millisecond."""
        if isinstance(reading.outcome, Ok):
            verify = partial(verify_ahead, nonce=self._nonce, fits=self._fits, certify=self._certify)
            with ThreadPoolExecutor() as pool:
                list(pool.map(verify, _shares(reading.outcome.value, os.cpu_count() or 1)))

    def settled(self, readings: Iterable[Reading]) -> tuple[Reading, ...]:
        """The readings with all signatures verified, when every replica has answered."""
        with ThreadPoolExecutor() as pool:
            return verify_signatures(readings, self._nonce, self._fits, self._certify, pool.map)


def _shares(inventory: Inventory, count: int) -> list[Inventory]:
    """The inventory without finished proofs, in so many parts; the halves of a pair stay together."""
    shares: list[list[Key]] = [[] for _ in range(count)]
    for key in inventory.keys:
        if key.proof and key.proof.kind is not ProofKind.DIGEST:
            shares[hash(key.identity.key_id or key.identity.label) % count].append(key)
    return [replace(inventory, keys=tuple(keys)) for keys in shares if keys]
