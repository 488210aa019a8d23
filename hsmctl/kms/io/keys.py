"""Reads and changes KMS keys.

Every method raises Denied if IAM or a key policy refuses, Conflict if the service refuses, and Unreachable without an
answer. A change without an answer may have happened.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, cast

from hsmctl.aws.errors import translated
from hsmctl.connection import Service
from hsmctl.kms.rules.key import KmsKey, KmsOrigin, NewKmsKey
from hsmctl.kms.rules.usage import LastUse

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey


@dataclass(frozen=True, slots=True, kw_only=True)
class ImportParameters:
    """The RSA public key of KMS for one import, and the token that belongs to it."""

    modulus: bytes
    exponent: bytes
    token: bytes = field(repr=False)


_WRAPPING_KEY = "RSA_4096"


class AwsKmsKeys(Service):
    """The KMS keys of the account; each change is sent only once."""

    def ids(self) -> Sequence[str]:
        """The ids of all keys."""
        with translated("kms:ListKeys"):
            return [row["KeyId"] for row in self._rows("list_keys", "Keys", Limit=1000)]

    def aliases(self) -> Mapping[str, str]:
        """The id of the key of each alias."""
        with translated("kms:ListAliases"):
            rows = self._rows("list_aliases", "Aliases", Limit=100)
        return {row["AliasName"]: row["TargetKeyId"] for row in rows if row.get("TargetKeyId")}

    def describe(self, name: str) -> KmsKey | None:
        """The key with this id, ARN or alias, without its aliases; None if KMS says that it does not exist."""
        with translated("kms:DescribeKey"):
            try:
                return _key(self.aws.client("kms").describe_key(KeyId=name)["KeyMetadata"])
            except self.aws.client("kms").exceptions.NotFoundException:
                return None

    def tags(self, key_id: str) -> Mapping[str, str]:
        """The tags of a key."""
        with translated("kms:ListResourceTags"):
            return {row["TagKey"]: row["TagValue"] for row in self._rows("list_resource_tags", "Tags", KeyId=key_id)}

    def last_use(self, key_id: str) -> LastUse:
        """The last successful cryptographic operation."""
        with translated("kms:GetKeyLastUsage"):
            answer = self.aws.client("kms").get_key_last_usage(KeyId=key_id)
        last = answer.get("KeyLastUsage", {})
        since = answer["TrackingStartDate"].astimezone(UTC)
        return LastUse(at=_time(last, "Timestamp"), operation=last.get("Operation"), recorded_since=since)

    def public_key(self, key_id: str) -> bytes:
        """The public key, DER."""
        with translated("kms:GetPublicKey"):
            return bytes(self.aws.client("kms").get_public_key(KeyId=key_id)["PublicKey"])

    def create(self, new: NewKmsKey) -> str:
        """Create a key without its alias; returns its id."""
        optional = {"Description": new.description, "Policy": new.policy, "CustomKeyStoreId": new.store_id}
        with translated("kms:CreateKey"):
            answer = self.aws.changing_client("kms").create_key(
                Origin=str(KmsOrigin.KEY_STORE if new.store_id else KmsOrigin.IMPORTED),
                KeySpec=new.spec,
                KeyUsage=new.usage,
                Tags=[{"TagKey": name, "TagValue": value} for name, value in new.tags.items()],
                **{name: value for name, value in optional.items() if value},
            )
        return str(answer["KeyMetadata"]["KeyId"])

    def create_alias(self, alias: str, key_id: str) -> None:
        """Add an alias."""
        with translated("kms:CreateAlias"):
            self.aws.changing_client("kms").create_alias(AliasName=alias, TargetKeyId=key_id)

    def enable(self, key_id: str) -> None:
        """Enable a key."""
        with translated("kms:EnableKey"):
            self.aws.changing_client("kms").enable_key(KeyId=key_id)

    def disable(self, key_id: str) -> None:
        """Disable a key."""
        with translated("kms:DisableKey"):
            self.aws.changing_client("kms").disable_key(KeyId=key_id)

    def schedule_deletion(self, key_id: str, days: int) -> datetime | None:
        """Have a key deleted after a waiting period; returns its end, if KMS knows it."""
        with translated("kms:ScheduleKeyDeletion"):
            return _time(
                self.aws.changing_client("kms").schedule_key_deletion(KeyId=key_id, PendingWindowInDays=days),
                "DeletionDate",
            )

    def cancel_deletion(self, key_id: str) -> None:
        """End the waiting period; the key is then disabled."""
        with translated("kms:CancelKeyDeletion"):
            self.aws.changing_client("kms").cancel_key_deletion(KeyId=key_id)

    def import_parameters(self, key_id: str, algorithm: str) -> ImportParameters:
        """A new wrapping key of KMS for this WrappingAlgorithm."""
        from cryptography.hazmat.primitives.serialization import load_der_public_key

        with translated("kms:GetParametersForImport"):
            answer = self.aws.changing_client("kms").get_parameters_for_import(
                KeyId=key_id, WrappingAlgorithm=algorithm, WrappingKeySpec=_WRAPPING_KEY
            )
        numbers = cast("RSAPublicKey", load_der_public_key(answer["PublicKey"])).public_numbers()
        modulus, exponent = (number.to_bytes((number.bit_length() + 7) // 8) for number in (numbers.n, numbers.e))
        return ImportParameters(modulus=modulus, exponent=exponent, token=answer["ImportToken"])

    def import_material(self, key_id: str, token: bytes, wrapped: bytes, expires: datetime | None) -> None:
        """Import wrapped key material."""
        with translated("kms:ImportKeyMaterial"):
            self.aws.changing_client("kms").import_key_material(
                KeyId=key_id,
                ImportToken=token,
                EncryptedKeyMaterial=wrapped,
                ExpirationModel="KEY_MATERIAL_EXPIRES" if expires else "KEY_MATERIAL_DOES_NOT_EXPIRE",
                **({"ValidTo": expires} if expires else {}),
            )

    def _rows(self, operation: str, member: str, **asked: object) -> list[dict[str, str]]:
        return [
            row for page in self.aws.client("kms").get_paginator(operation).paginate(**asked) for row in page[member]
        ]


def _key(raw: Mapping[str, Any]) -> KmsKey:
    return KmsKey(
        key_id=raw["KeyId"],
        arn=raw["Arn"],
        state=raw.get("KeyState", ""),
        origin=raw.get("Origin", ""),
        spec=raw.get("KeySpec", ""),
        usage=raw.get("KeyUsage", ""),
        created=raw["CreationDate"].astimezone(UTC),
        description=raw.get("Description", ""),
        store_id=raw.get("CustomKeyStoreId"),
        cluster_id=raw.get("CloudHsmClusterId"),
        deletion=_time(raw, "DeletionDate"),
        expires=_time(raw, "ValidTo"),
    )


def _time(raw: Mapping[str, Any], member: str) -> datetime | None:
    if member not in raw:
        return None
    moment: datetime = raw[member]
    return moment.astimezone(UTC)
