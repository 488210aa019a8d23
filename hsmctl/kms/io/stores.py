"""Changes key stores in KMS."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from hsmctl.aws.errors import translated
from hsmctl.base.secret import Secret


class AwsStoreChanges:
    """Implements StoreChanges; `client` returns a client that sends a change only once."""

    def __init__(self, client: Callable[[], Any]) -> None:
        self._client = client

    def create(self, name: str, cluster_id: str, trust_anchor: str, password: Secret) -> str:
        """Create a disconnected key store; returns its id."""
        with translated("kms:CreateCustomKeyStore"):
            answer = self._client().create_custom_key_store(
                CustomKeyStoreName=name,
                CloudHsmClusterId=cluster_id,
                TrustAnchorCertificate=trust_anchor,
                KeyStorePassword=password.reveal(),
            )
        return str(answer["CustomKeyStoreId"])

    def connect(self, store_id: str) -> None:
        """Start to connect."""
        with translated("kms:ConnectCustomKeyStore"):
            self._client().connect_custom_key_store(CustomKeyStoreId=store_id)

    def disconnect(self, store_id: str) -> None:
        """Start to disconnect."""
        with translated("kms:DisconnectCustomKeyStore"):
            self._client().disconnect_custom_key_store(CustomKeyStoreId=store_id)

    def give_password(self, store_id: str, password: Secret) -> None:
        """Give KMS the password of kmsuser."""
        with translated("kms:UpdateCustomKeyStore"):
            self._client().update_custom_key_store(CustomKeyStoreId=store_id, KeyStorePassword=password.reveal())

    def move(self, store_id: str, cluster_id: str) -> None:
        """Make the key store use a clone of its cluster."""
        with translated("kms:UpdateCustomKeyStore"):
            self._client().update_custom_key_store(CustomKeyStoreId=store_id, CloudHsmClusterId=cluster_id)

    def delete(self, store_id: str) -> None:
        """Delete a disconnected key store without keys."""
        with translated("kms:DeleteCustomKeyStore"):
            self._client().delete_custom_key_store(CustomKeyStoreId=store_id)
