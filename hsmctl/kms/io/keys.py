"""Wraps the AWS KMS API calls that read and change keys, for the `kms key` commands.

`aws_errors` converts boto3's errors: every method raises Denied if IAM or a key policy refuses, Conflict if the service
refuses, and Unreachable if no response arrives. Changes go through `client_for_changes`, which never retries, because a
change without a response may still have happened.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, cast

from hsmctl.aws.control_plane import pages
from hsmctl.aws.errors import aws_errors
from hsmctl.connection import Service
from hsmctl.kms.rules.key import KmsKey, KmsOrigin, NewKmsKey
from hsmctl.kms.rules.usage import LastUse

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey


@dataclass(frozen=True, slots=True, kw_only=True)
class ImportParameters:
    """The RSA public key with which KMS wants the material wrapped, and the import token that goes with it."""

    modulus: bytes
    exponent: bytes
    token: bytes = field(repr=False)


_WRAPPING_KEY_SPEC = "RSA_4096"


class AwsKmsKeys(Service):
    """Reads and changes the KMS keys of the account. Each change is sent only once."""

    def ids(self) -> Sequence[str]:
        """Return the ids of all keys in the region."""
        with aws_errors("kms:ListKeys"):
            return [row["KeyId"] for row in self._list_all("list_keys", "Keys", Limit=1000)]

    def aliases(self) -> Mapping[str, str]:
        """Return the id of the target key of each alias, by alias name."""
        with aws_errors("kms:ListAliases"):
            rows = self._list_all("list_aliases", "Aliases", Limit=100)
        return {row["AliasName"]: row["TargetKeyId"] for row in rows if row.get("TargetKeyId")}

    def describe(self, name: str) -> KmsKey | None:
        """Return the key with this id, ARN or alias, or None if it does not exist. Its `aliases` stay empty."""
        with aws_errors("kms:DescribeKey"):
            try:
                return _parse_key(self.aws.client("kms").describe_key(KeyId=name)["KeyMetadata"])
            except self.aws.client("kms").exceptions.NotFoundException:
                return None

    def tags(self, key_id: str) -> Mapping[str, str]:
        """Return the tags of a key."""
        with aws_errors("kms:ListResourceTags"):
            return {
                row["TagKey"]: row["TagValue"] for row in self._list_all("list_resource_tags", "Tags", KeyId=key_id)
            }

    def last_use(self, key_id: str) -> LastUse:
        """Return the last successful cryptographic operation with the key, as KMS has recorded it."""
        with aws_errors("kms:GetKeyLastUsage"):
            response = self.aws.client("kms").get_key_last_usage(KeyId=key_id)
        last_usage = response.get("KeyLastUsage", {})
        since = response["TrackingStartDate"].astimezone(UTC)
        return LastUse(
            at=_optional_time(last_usage, "Timestamp"), operation=last_usage.get("Operation"), recorded_since=since
        )

    def public_key(self, key_id: str) -> bytes:
        """Return the public key of an asymmetric key, as DER."""
        with aws_errors("kms:GetPublicKey"):
            return bytes(self.aws.client("kms").get_public_key(KeyId=key_id)["PublicKey"])

    def create(self, new: NewKmsKey) -> str:
        """Create a key, but not its alias, and return its id."""
        optional = {"Description": new.description, "Policy": new.policy, "CustomKeyStoreId": new.store_id}
        with aws_errors("kms:CreateKey"):
            answer = self.aws.client_for_changes("kms").create_key(
                Origin=str(KmsOrigin.KEY_STORE if new.store_id else KmsOrigin.IMPORTED),
                KeySpec=new.spec,
                KeyUsage=new.usage,
                Tags=[{"TagKey": name, "TagValue": value} for name, value in new.tags.items()],
                **{name: value for name, value in optional.items() if value},
            )
        return str(answer["KeyMetadata"]["KeyId"])

    def create_alias(self, alias: str, key_id: str) -> None:
        """Add an alias."""
        with aws_errors("kms:CreateAlias"):
            self.aws.client_for_changes("kms").create_alias(AliasName=alias, TargetKeyId=key_id)

    def enable(self, key_id: str) -> None:
        """Enable a key."""
        with aws_errors("kms:EnableKey"):
            self.aws.client_for_changes("kms").enable_key(KeyId=key_id)

    def disable(self, key_id: str) -> None:
        """Disable a key."""
        with aws_errors("kms:DisableKey"):
            self.aws.client_for_changes("kms").disable_key(KeyId=key_id)

    def schedule_deletion(self, key_id: str, days: int) -> datetime | None:
        """Schedule the key's deletion after a waiting period, and return the deletion date if KMS reports one."""
        with aws_errors("kms:ScheduleKeyDeletion"):
            return _optional_time(
                self.aws.client_for_changes("kms").schedule_key_deletion(KeyId=key_id, PendingWindowInDays=days),
                "DeletionDate",
            )

    def cancel_deletion(self, key_id: str) -> None:
        """Cancel a scheduled deletion; the key is then disabled."""
        with aws_errors("kms:CancelKeyDeletion"):
            self.aws.client_for_changes("kms").cancel_key_deletion(KeyId=key_id)

    def import_parameters(self, key_id: str, algorithm: str) -> ImportParameters:
        """Request a new wrapping key and import token from KMS for this WrappingAlgorithm."""
        from cryptography.hazmat.primitives.serialization import load_der_public_key

        with aws_errors("kms:GetParametersForImport"):
            answer = self.aws.client_for_changes("kms").get_parameters_for_import(
                KeyId=key_id, WrappingAlgorithm=algorithm, WrappingKeySpec=_WRAPPING_KEY_SPEC
            )
        numbers = cast("RSAPublicKey", load_der_public_key(answer["PublicKey"])).public_numbers()
        modulus, exponent = (number.to_bytes((number.bit_length() + 7) // 8) for number in (numbers.n, numbers.e))
        return ImportParameters(modulus=modulus, exponent=exponent, token=answer["ImportToken"])

    def import_material(self, key_id: str, token: bytes, wrapped: bytes, expires: datetime | None) -> None:
        """Import wrapped key material, which never expires if `expires` is None."""
        with aws_errors("kms:ImportKeyMaterial"):
            self.aws.client_for_changes("kms").import_key_material(
                KeyId=key_id,
                ImportToken=token,
                EncryptedKeyMaterial=wrapped,
                ExpirationModel="KEY_MATERIAL_EXPIRES" if expires else "KEY_MATERIAL_DOES_NOT_EXPIRE",
                **({"ValidTo": expires} if expires else {}),
            )

    def _list_all(self, operation: str, member: str, **parameters: object) -> list[dict[str, str]]:
        """Call a paginated operation, and return the items under `member` from all its pages."""
        return [row for page in pages(getattr(self.aws.client("kms"), operation), **parameters) for row in page[member]]


def _parse_key(metadata: Mapping[str, Any]) -> KmsKey:
    return KmsKey(
        key_id=metadata["KeyId"],
        arn=metadata["Arn"],
        state=metadata.get("KeyState", ""),
        origin=metadata.get("Origin", ""),
        spec=metadata.get("KeySpec", ""),
        usage=metadata.get("KeyUsage", ""),
        created=metadata["CreationDate"].astimezone(UTC),
        description=metadata.get("Description", ""),
        store_id=metadata.get("CustomKeyStoreId"),
        cluster_id=metadata.get("CloudHsmClusterId"),
        deletion=_optional_time(metadata, "DeletionDate"),
        expires=_optional_time(metadata, "ValidTo"),
    )


def _optional_time(raw: Mapping[str, Any], member: str) -> datetime | None:
    if member not in raw:
        return None
    moment: datetime = raw[member]
    return moment.astimezone(UTC)
