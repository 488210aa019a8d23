"""Names of transport keys, the temporary keys that wrap other keys; each is unique, and so safe to delete."""

from __future__ import annotations

import secrets
from typing import NamedTuple

from hsmctl.token.rules.mechanism import TokenFacts

_SOFTWARE = frozenset({"soft", "softtok", "sw", "nss", "kryoptic"})
"""Words that identify openCryptoki's soft token (model Soft or SoftTok), swtpm (model SW TPM), NSS and Kryoptic."""
PREFIX = b"hsmctl-transport-"
"""The prefix of transport keys' labels."""


class TransportName(NamedTuple):
    """The name of a transport key or key pair."""

    label: bytes
    key_id: bytes

    @classmethod
    def fresh(cls) -> TransportName:
        """A new unique name."""
        return cls.of(secrets.token_bytes(16))

    @classmethod
    def of(cls, key_id: bytes) -> TransportName:
        """The name with this id."""
        return cls(PREFIX + key_id.hex().encode(), key_id)


def oaep_hash(*tokens: TokenFacts) -> str:
    """The hash for RSA-OAEP that all of these tokens support; SoftHSM supports only SHA-1."""
    return "sha1" if any(is_software(facts) for facts in tokens) else "sha256"


def is_software(facts: TokenFacts) -> bool:
    """Whether the token describes itself as software."""
    said = f"{facts.manufacturer} {facts.model} {facts.library}".lower()
    return "softhsm" in said or not _SOFTWARE.isdisjoint(said.split())
