"""Changes key stores in KMS."""

from __future__ import annotations

from hsmctl.aws.errors import translated
from hsmctl.base.secret import Secret
from hsmctl.connection import Service


class AwsStoreChanges(Service):
    """Each change is sent only once."""

    def create(self, name: str, cluster_id: str, trust_anchor: str, password: Secret) -> str:
        """Create a disconnected key store; returns its id."""
        with translated("kms:CreateCustomKeyStore"):
            answer = self.aws.changing_client("kms").create_custom_key_store(
                CustomKeyStoreName=name,
                CloudHsmClusterId=cluster_id,
                TrustAnchorCertificate=trust_anchor,
                KeyStorePassword=password.reveal(),
            )
        return str(answer["CustomKeyStoreId"])

    def connect(self, store_id: str) -> None:
        """Start to connect."""
        with translated("kms:ConnectCustomKeyStore"):
            self.aws.changing_client("kms").connect_custom_key_store(CustomKeyStoreId=store_id)

    def disconnect(self, store_id: str) -> None:
        """Start to disconnect."""
        with translated("kms:DisconnectCustomKeyStore"):
            self.aws.changing_client("kms").disconnect_custom_key_store(CustomKeyStoreId=store_id)

    def give_password(self, store_id: str, password: Secret) -> None:
        """Give KMS the password of kmsuser; it is not changed in the cluster."""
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
