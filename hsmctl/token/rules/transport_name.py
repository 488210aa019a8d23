"""Names transport keys, and chooses the OAEP hash that is used with them.

Each key gets a random id and a label made from it, so that deleting it afterwards cannot hit any other key.
"""

import secrets
from typing import NamedTuple

from hsmctl.token.rules.mechanism import TokenFacts

_SOFTWARE_WORDS = frozenset({"soft", "softtok", "sw", "nss", "kryoptic"})
"""Words that identify openCryptoki's soft token (model Soft or SoftTok), swtpm (model SW TPM), NSS and Kryoptic."""
PREFIX = b"hsmctl-transport-"
"""The prefix of transport keys' labels."""


class TransportName(NamedTuple):
    """The name of a transport key or key pair."""

    label: bytes
    key_id: bytes

    @classmethod
    def fresh(cls) -> TransportName:
        """Return a new unique name."""
        return cls.from_id(secrets.token_bytes(16))

    @classmethod
    def from_id(cls, key_id: bytes) -> TransportName:
        """Return the name of the transport key with this id."""
        return cls(PREFIX + key_id.hex().encode(), key_id)


def oaep_hash(*tokens: TokenFacts) -> str:
    """Return a hash for RSA-OAEP that all these tokens support.

    That is SHA-1 if one is a software token, because SoftHSM supports no other.
    """
    return "sha1" if any(is_software(facts) for facts in tokens) else "sha256"


def is_software(facts: TokenFacts) -> bool:
    """Return whether the token describes itself as a software token."""
    description = f"{facts.manufacturer} {facts.model} {facts.library}".lower()
    return "softhsm" in description or not _SOFTWARE_WORDS.isdisjoint(description.split())
