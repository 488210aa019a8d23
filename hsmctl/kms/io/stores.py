"""Wraps the AWS KMS API calls that create, connect, update and delete CloudHSM key stores.

The steps of the plans in `kms/stores.py` call these methods. `aws_errors` converts boto3's errors to hsmctl's.
`client_for_changes` never retries, because a change without a response may still have happened.
"""

from hsmctl.aws.errors import aws_errors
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
        with aws_errors("kms:CreateCustomKeyStore"):
            answer = self.aws.client_for_changes("kms").create_custom_key_store(
                CustomKeyStoreName=name,
                CloudHsmClusterId=cluster_id,
                TrustAnchorCertificate=trust_anchor,
                KeyStorePassword=password.reveal(),
            )
        return str(answer["CustomKeyStoreId"])

    def connect(self, store_id: str) -> None:
        """Ask KMS to connect the key store to its cluster, without waiting for the result."""
        with aws_errors("kms:ConnectCustomKeyStore"):
            self.aws.client_for_changes("kms").connect_custom_key_store(CustomKeyStoreId=store_id)

    def disconnect(self, store_id: str) -> None:
        """Ask KMS to disconnect the key store, without waiting for the result."""
        with aws_errors("kms:DisconnectCustomKeyStore"):
            self.aws.client_for_changes("kms").disconnect_custom_key_store(CustomKeyStoreId=store_id)

    def give_password(self, store_id: str, password: Secret) -> None:
        """Tell KMS the password of kmsuser. This does not change the password in the cluster."""
        with aws_errors("kms:UpdateCustomKeyStore"):
            self.aws.client_for_changes("kms").update_custom_key_store(
                CustomKeyStoreId=store_id, KeyStorePassword=password.reveal()
            )

    def move(self, store_id: str, cluster_id: str) -> None:
        """Make the key store use a clone of its cluster."""
        with aws_errors("kms:UpdateCustomKeyStore"):
            self.aws.client_for_changes("kms").update_custom_key_store(
                CustomKeyStoreId=store_id, CloudHsmClusterId=cluster_id
            )

    def delete(self, store_id: str) -> None:
        """Delete a disconnected key store without keys."""
        with aws_errors("kms:DeleteCustomKeyStore"):
            self.aws.client_for_changes("kms").delete_custom_key_store(CustomKeyStoreId=store_id)
