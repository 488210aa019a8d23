"""Verifies the ECDSA signatures of a deep sync check early and in parallel, so that its result is not delayed.

Each replica signs a challenge with its EC keys, and `rules/proof.py` judges the signatures once all replicas have
answered. Here the signatures of a fast replica are verified while slower ones are still signing. The results are
cached, so none is verified twice.

`fits` verifies one signature, and `certify` extracts the public point from a certificate.
"""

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
    """Verifies the signatures of one check, whose challenges were derived from `nonce`."""

    def __init__(self, verifier: SignatureVerifier, nonce: bytes) -> None:
        self._fits = cache(verifier.fits)
        self._certify = cache(verifier.certify)
        self._nonce = nonce

    def verify_early(self, reading: Reading) -> None:
        """Verify one replica's signatures with its own public keys, and cache the results.

        All processors are used, because each signature takes a millisecond.
        """
        if isinstance(reading.outcome, Ok):
            verify = partial(verify_ahead, nonce=self._nonce, fits=self._fits, certify=self._certify)
            with ThreadPoolExecutor() as pool:
                list(pool.map(verify, _split_inventory(reading.outcome.value, os.cpu_count() or 1)))

    def verify_all(self, readings: Iterable[Reading]) -> tuple[Reading, ...]:
        """Return the readings with all signatures verified. Call it when every replica has answered."""
        with ThreadPoolExecutor() as pool:
            return verify_signatures(readings, self._nonce, self._fits, self._certify, pool.map)


def _split_inventory(inventory: Inventory, count: int) -> list[Inventory]:
    """Split the keys whose proofs are not yet digests into at most `count` inventories.

    Keys with the same id, or without an id the same label, stay together, so that pairs are not separated.
    """
    shares: list[list[Key]] = [[] for _ in range(count)]
    for key in inventory.keys:
        if key.proof and key.proof.kind is not ProofKind.DIGEST:
            shares[hash(key.identity.key_id or key.identity.label) % count].append(key)
    return [replace(inventory, keys=tuple(keys)) for keys in shares if keys]
