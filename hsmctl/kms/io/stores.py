"""Wraps the AWS KMS API calls that create, connect, update and delete CloudHSM key stores.

The steps of the plans in `kms/stores.py` call these methods. `translated` converts boto3's errors to hsmctl's.
`changing_client` never retries, because a change without a response may still have happened.
"""

from __future__ import annotations

from hsmctl.aws.errors import translated
from hsmctl.base.secret import Secret
from hsmctl.connection import Service


class AwsStoreChanges(Service):
    """Changes key stores in KMS. Each request is sent only once."""

    def create(self, name: str, cluster_id: str, trust_anchor: str, password: Secret) -> str:
        """Create a key store, which starts out disconnected, and return its id.

        Args:
            trust_anchor: The certificate of the cluster's customer CA, as PEM.
            password: The password of kmsuser, the crypto user that KMS logs in as.
        """
        with translated("kms:CreateCustomKeyStore"):
            answer = self.aws.changing_client("kms").create_custom_key_store(
                CustomKeyStoreName=name,
                CloudHsmClusterId=cluster_id,
                TrustAnchorCertificate=trust_anchor,
                KeyStorePassword=password.reveal(),
            )
        return str(answer["CustomKeyStoreId"])

    def connect(self, store_id: str) -> None:
        """Ask KMS to connect the key store to its cluster, without waiting for the result."""
        with translated("kms:ConnectCustomKeyStore"):
            self.aws.changing_client("kms").connect_custom_key_store(CustomKeyStoreId=store_id)

    def disconnect(self, store_id: str) -> None:
        """Ask KMS to disconnect the key store, without waiting for the result."""
        with translated("kms:DisconnectCustomKeyStore"):
            self.aws.changing_client("kms").disconnect_custom_key_store(CustomKeyStoreId=store_id)

    def give_password(self, store_id: str, password: Secret) -> None:
        """Tell KMS the password of kmsuser. This does not change the password in the cluster."""
        with translated("kms:UpdateCustomKeyStore"):
            self.aws.changing_client("kms").update_custom_key_store(
                CustomKeyStoreId=store_id, KeyStorePassword=password.reveal()
            )

    def move(self, store_id: str, cluster_id: str) -> None:
        """Make the key store use a clone of its cluster."""
        with translated("kms:UpdateCustomKeyStore"):
            self.aws.changing_client("kms").update_custom_key_store(
                CustomKeyStoreId=store_id, CloudHsmClusterId=cluster_id
            )

    def delete(self, store_id: str) -> None:
        """Delete a disconnected key store without keys."""
        with translated("kms:DeleteCustomKeyStore"):
            self.aws.changing_client("kms").delete_custom_key_store(CustomKeyStoreId=store_id)
