"""Lists the KMS custom key stores that use CloudHSM clusters, to tell whether KMS depends on a cluster."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from hsmctl.aws.control_plane import pages
from hsmctl.aws.errors import aws_errors
from hsmctl.aws.key_store import KeyStore

if TYPE_CHECKING:
    from hsmctl.aws.session import Aws


class AwsKeyStores:
    """KMS custom key stores of the account in this region."""

    def __init__(self, aws: Callable[[], Aws]) -> None:
        self._aws = aws

    def all(self) -> tuple[KeyStore, ...]:
        """Return all key stores that use a CloudHSM cluster. External key stores are left out.

        Raises Denied if IAM does not allow kms:DescribeCustomKeyStores, and Unreachable if KMS does not answer.
        """
        with aws_errors("kms:DescribeCustomKeyStores"):
            answers = pages(self._aws().client("kms").describe_custom_key_stores)
            stores = [raw for answer in answers for raw in answer["CustomKeyStores"]]
            return tuple(_parse_store(raw) for raw in stores if raw.get("CloudHsmClusterId"))


def _parse_store(raw: dict[str, Any]) -> KeyStore:
    return KeyStore(
        store_id=raw["CustomKeyStoreId"],
        name=raw.get("CustomKeyStoreName", raw["CustomKeyStoreId"]),
        cluster_id=raw["CloudHsmClusterId"],
        state=raw.get("ConnectionState", "unknown").lower(),
        error=raw.get("ConnectionErrorCode", ""),
    )
