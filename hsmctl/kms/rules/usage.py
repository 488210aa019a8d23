"""Works out who has used a KMS key, from CloudTrail's events and from KMS's own record of the last use.

`key_reading.py` fetches both. `kms key usage` prints the resulting `KmsKeyUsage`, and `kms key delete` refuses a key
that was used recently.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta

from hsmctl.base.command import Command, waive
from hsmctl.base.evidence import Failed, Outcome
from hsmctl.base.text_format import instant
from hsmctl.change.rules.plan import Precondition
from hsmctl.cluster.rules.cloudtrail_event import CloudTrailEvent
from hsmctl.kms.rules.key import KmsKey

UNUSED = timedelta(days=30)
"""How long a key must have been unused before it is deleted. Thirty days cover jobs that run monthly."""
_CRYPTO_OPERATION_PREFIXES = (
    "Encrypt",
    "Decrypt",
    "ReEncrypt",
    "GenerateDataKey",
    "GenerateMac",
    "Sign",
    "Verify",
    "DeriveSharedSecret",
)
"""The prefixes of the names of cryptographic operations in CloudTrail."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LastUse:
    """The last successful cryptographic operation with a key, as KMS recorded it."""

    at: datetime | None
    """Null if there was none since `recorded_since`."""
    operation: str | None
    recorded_since: datetime

    def __str__(self) -> str:
        if self.at:
            return f"{self.operation} on {instant(self.at)}"
        return f"none since {instant(self.recorded_since)}"


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyCaller:
    """The calls of one operation by one caller."""

    who: str
    through: str | None
    """The AWS service that made the calls for the caller."""
    operation: str
    calls: int
    refused: int
    last: datetime


@dataclass(frozen=True, slots=True, kw_only=True)
class KmsKeyUsage:
    """The use of a KMS key."""

    key: KmsKey
    last_use: LastUse | None
    """Null if it could not be read."""
    since: datetime | None
    """The beginning of the CloudTrail events that were read; null if there was no access to them."""
    callers: tuple[KeyCaller, ...]
    unknown: tuple[str, ...]
    """What could not be read."""


def callers(arn: str, events: Iterable[CloudTrailEvent]) -> tuple[KeyCaller, ...]:
    """Group the cryptographic operations with a key by caller, service and operation, latest first."""
    groups: dict[tuple[str, str, str], list[CloudTrailEvent]] = {}
    for event in sorted(events, key=lambda event: event.at, reverse=True):
        if arn in event.mentions and event.name.startswith(_CRYPTO_OPERATION_PREFIXES):
            groups.setdefault((event.who, event.invoked_by, event.name), []).append(event)
    return tuple(
        KeyCaller(
            who=who,
            through=through or None,
            operation=name,
            calls=len(group),
            refused=sum(bool(event.error) for event in group),
            last=group[0].at,
        )
        for (who, through, name), group in groups.items()
    )


def check_not_recently_used(key: KmsKey, last_use: Outcome[LastUse], now: datetime) -> Precondition:
    """Return the precondition that the key has not been used for 30 days.

    It is unknown if the last use could not be read, or if KMS has not tracked the key for that long or since its
    creation.
    """
    if isinstance(last_use, Failed):
        why = str(last_use.error)
        unknown = True
        recent = False
    else:
        recent = last_use.value.at is not None and now - last_use.value.at < UNUSED
        why = f"last use: {last_use.value}"
        unknown = not recent and last_use.value.recorded_since > max(key.created, now - UNUSED)
    return Precondition(
        what=f"{key.name} has not been used for {UNUSED.days} days",
        problem=f"{key.name} was used in the last {UNUSED.days} days",
        holds=not (unknown or recent),
        unknown=unknown,
        why=why,
        fix=Command("kms key usage", key.name, cluster=None) + "; then wait, or " + waive("--allow-recent-use", "add"),
        waiver="--allow-recent-use",
    )
