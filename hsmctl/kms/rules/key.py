"""KMS keys: their states and names, and what needs attention."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from enum import StrEnum

from hsmctl.base.command import Command
from hsmctl.base.errors import UsageError

SYMMETRIC = "SYMMETRIC_DEFAULT"
ENCRYPTION = "ENCRYPT_DECRYPT"
EXPIRY_WARNING = timedelta(days=14)
"""How long before imported material expires it needs attention."""
_KEY_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|mrk-[0-9a-f]{32}")
_ALIAS = re.compile(r"alias/(?!aws/)[A-Za-z0-9/_-]{1,250}")


class KmsKeyState(StrEnum):
    """The states that hsmctl tells apart, in AWS's words."""

    ENABLED = "Enabled"
    DISABLED = "Disabled"
    UNAVAILABLE = "Unavailable"
    """Its key store is disconnected."""
    PENDING_IMPORT = "PendingImport"
    PENDING_DELETION = "PendingDeletion"


class KmsOrigin(StrEnum):
    """Where the material of a key comes from."""

    KEY_STORE = "AWS_CLOUDHSM"
    IMPORTED = "EXTERNAL"


@dataclass(frozen=True, slots=True, kw_only=True)
class KmsKey:
    """A KMS key."""

    key_id: str
    arn: str
    state: str
    origin: str
    spec: str
    usage: str
    created: datetime
    description: str = ""
    aliases: tuple[str, ...] = ()
    store_id: str | None = None
    cluster_id: str | None = None
    deletion: datetime | None = None
    """When KMS deletes the key."""
    expires: datetime | None = None
    """When KMS deletes its imported material."""

    @property
    def name(self) -> str:
        """Its first alias, else its id."""
        if self.aliases:
            return self.aliases[0]
        return self.key_id


@dataclass(frozen=True, slots=True, kw_only=True)
class NewKmsKey:
    """A KMS key to create: in a key store, or without one for imported material."""

    alias: str = ""
    description: str = ""
    policy: str = ""
    """The key policy as JSON; empty for AWS's default."""
    tags: Mapping[str, str] = field(default_factory=dict)
    store_id: str = ""
    spec: str = SYMMETRIC
    usage: str = ENCRYPTION


def key_reference(text: str) -> str:
    """The id, ARN or alias as KMS takes it; `alias/` may be left out.

    Raises:
        UsageError: the text is none of these.
    """
    if _KEY_ID.fullmatch(text.lower()):
        return text.lower()
    if text.startswith(("arn:", "alias/aws/")):
        return text
    return alias_name(text)


def alias_name(text: str) -> str:
    """The alias with its prefix `alias/`.

    Raises:
        UsageError: KMS does not accept it.
    """
    alias = f"alias/{text.removeprefix('alias/')}"
    if not _ALIAS.fullmatch(alias):
        why = "it must have 1 to 250 letters, digits, '/', '_' and '-', and must not begin with aws/"
        raise UsageError(
            f"invalid alias '{text}'", why, "for example alias/orders; see " + Command("kms key list", cluster=None)
        )
    return alias
