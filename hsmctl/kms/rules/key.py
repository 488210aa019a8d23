"""Data classes for KMS keys, and the parsing of their ids and aliases.

`io/keys.py` fills a `KmsKey` from the responses of KMS, and the `kms key` commands list and change it. hsmctl manages
two kinds of KMS key: those in a CloudHSM key store, and those with imported material.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum

from hsmctl.base.command import Command
from hsmctl.base.errors import UsageError
from hsmctl.change.rules.inputs import Inputs

SYMMETRIC = "SYMMETRIC_DEFAULT"
ENCRYPTION = "ENCRYPT_DECRYPT"
_KEY_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|mrk-[0-9a-f]{32}")
_ALIAS = re.compile(r"alias/(?!aws/)[A-Za-z0-9/_-]{1,250}")


class KmsKeyState(StrEnum):
    """The states that hsmctl tells apart, in AWS's words."""

    ENABLED = "Enabled"
    DISABLED = "Disabled"
    UNAVAILABLE = "Unavailable"
    """The key's key store is disconnected."""
    PENDING_IMPORT = "PendingImport"
    PENDING_DELETION = "PendingDeletion"
    PENDING_REPLICA_DELETION = "PendingReplicaDeletion"
    """A primary key whose deletion is scheduled, and waits for that of its replicas."""


BEING_DELETED = (KmsKeyState.PENDING_DELETION, KmsKeyState.PENDING_REPLICA_DELETION)


class KmsOrigin(StrEnum):
    """Where the material of a key comes from."""

    KEY_STORE = "AWS_CLOUDHSM"
    IMPORTED = "EXTERNAL"


@dataclass(frozen=True, kw_only=True)
class KmsKeyInputs(Inputs):
    """The stored input that names the KMS key of a step or a precondition."""

    kms_key_id: str | None = None
    """The key's id or ARN; None if an earlier step creates the key."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KmsKey:
    """The metadata of a KMS key, as DescribeKey returns it, and its aliases."""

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
        """The name to show: the key's first alias, or else its id."""
        if self.aliases:
            return self.aliases[0]
        return self.key_id


@dataclass(frozen=True, slots=True, kw_only=True)
class NewKmsKey:
    """The settings of a KMS key to create. With a `store_id` it is in that key store; without, it is for import."""

    alias: str = ""
    description: str = ""
    policy: str = ""
    """The key policy as JSON; empty for AWS's default."""
    tags: Mapping[str, str] = field(default_factory=dict)
    store_id: str = ""
    spec: str = SYMMETRIC
    usage: str = ENCRYPTION


def key_reference(text: str) -> str:
    """Convert the operator's text to a key id, ARN or alias that KMS accepts; `alias/` may be left out.

    Raises UsageError if the text is none of these.
    """
    if _KEY_ID.fullmatch(text.lower()):
        return text.lower()
    if text.startswith(("arn:", "alias/aws/")):
        return text
    return alias_name(text)


def alias_name(text: str) -> str:
    """Return the alias with the prefix `alias/`; raise UsageError if KMS would not accept it."""
    alias = f"alias/{text.removeprefix('alias/')}"
    if not _ALIAS.fullmatch(alias):
        why = "it must have 1 to 250 letters, digits, '/', '_' and '-', and must not begin with aws/"
        raise UsageError(
            f"invalid alias '{text}'", why, "for example alias/orders; see " + Command("kms key list", cluster=None)
        )
    return alias
