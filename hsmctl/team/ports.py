"""The interface to the bucket with the shared state."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Protocol

LARGEST_OBJECT = 32 << 20
"""Bytes that an object may have."""


@dataclass(frozen=True, slots=True)
class BucketObject:
    """One object of the bucket."""

    body: bytes
    version: str
    """Changes whenever the content does."""
    age: timedelta
    """Time since it was written, by the bucket's clock."""


class Bucket(Protocol):
    """Objects by key. Every write is conditional, and nothing is deleted.

    All methods raise an HsmctlError if the bucket does not answer or refuses.
    """

    def encryption_key(self) -> str:
        """The KMS key that encrypts new objects.

        Raises:
            Denied: the bucket is public, or has no KMS key.
        """
        ...

    def versions(self, folder: str, after: str = "") -> Mapping[str, str]:
        """The version of each object in a folder whose key sorts after `after`."""
        ...

    def get(self, key: str) -> BucketObject | None:
        """The object; None if there is none."""
        ...

    def put(self, key: str, body: bytes, replaces: str | None) -> str | None:
        """Write an object if its version is `replaces`, or with None if it does not exist.

        Returns the new version, or None if another writer was first.
        """
        ...
