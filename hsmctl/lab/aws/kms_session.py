"""The connection from the lab's emulated KMS to the HSMs behind a CloudHSM key store.

KMS connects and logs in as the crypto user `kmsuser` like any other client, so injected faults affect it too.
`kms_stores.py` keeps one `ClusterSession` for each connected key store.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from hsmctl.host.rules.user import KMS_USER, Role
from hsmctl.lab.aws.cloudhsm_state import ClusterRecord
from hsmctl.lab.client.answer import CommandError, SetupError
from hsmctl.lab.client.configuration_file import SdkClusterEntry
from hsmctl.lab.client.connection import HsmConnection
from hsmctl.lab.client.hsm_connections import ClusterConnections
from hsmctl.lab.client.key_commands import ask_one
from hsmctl.lab.client.key_generate_commands import identity_arguments
from hsmctl.lab.client.session import CONNECT_SECONDS
from hsmctl.lab.folder import write_private
from hsmctl.lab.hsm.object_file import CKO_SECRET_KEY

_PORT = 2223
_KEY_USAGE_ATTRIBUTES = {"secret-key": {"encrypt": "true", "decrypt": "true", "wrap": "false", "unwrap": "false"}}


class ConnectionFailed(Exception):
    """KMS cannot use the cluster. The exception's text is KMS's `ConnectionErrorCode`."""


class ClusterSession:
    """A login as `kmsuser` on the HSMs of one cluster. A failed request raises ConnectionFailed."""

    def __init__(self, anchor_file: Path, cluster: ClusterRecord, anchor: str, password: str) -> None:
        """Log in to every HSM that answers; the trust anchor is written to `anchor_file` for TLS."""
        write_private(anchor_file, anchor.encode())
        entry = SdkClusterEntry(
            cluster_id=cluster.cluster_id,
            addresses=tuple((hsm.address, _PORT) for hsm in cluster.active_hsms),
            ca=anchor_file,
            certificate=None,
            key=None,
            availability_check=False,
        )
        with _report_refusal_as("NETWORK_ERRORS"):
            self._hsms = ClusterConnections(entry, HsmConnection, CONNECT_SECONDS)
        try:
            self._log_in(password)
        except ConnectionFailed:
            self.close()
            raise

    def change_password(self, password: str) -> bool:
        """Change the password of `kmsuser`. Keep it and return False unless every HSM is connected."""
        if len(self._hsms.hsms) < len(self._hsms.cluster.addresses):
            return False
        with _report_refusal_as("INTERNAL_ERROR"):
            self._hsms.change("user password", {"username": KMS_USER, "role": Role.CRYPTO_USER, "password": password})
        return True

    def generate(self, label: str, key_id: str) -> str:
        """Create an AES key that is not extractable, and return its key-reference.

        One HSM generates the key, and replication copies it to the others. `key_id` is its CKA_ID in hex.
        """
        label_and_id = identity_arguments(label, {"id": key_id, "extractable": "false"})
        with _report_refusal_as("INTERNAL_ERROR"):
            answer = ask_one(
                self._hsms, "key generate", kind="aes", size="256", attributes=_KEY_USAGE_ATTRIBUTES, **label_and_id
            )
        return str(answer["references"]["secret-key"])

    def derive(self, label: str, key_id: str, salt: bytes) -> bytes:
        """Derive a key for one message by encrypting the 32-byte salt with a key in the cluster."""
        key = {"class": CKO_SECRET_KEY, "id": key_id, "label": label.encode().hex()}
        mechanism = {"name": "AES_CBC", "iv": bytes(16).hex()}
        with _report_refusal_as("INTERNAL_ERROR"):
            answer = ask_one(self._hsms, "use", how="encrypt", key=key, mechanism=mechanism, data=salt.hex())
        return bytes.fromhex(answer["data"])

    def delete(self, reference: str) -> None:
        """Delete the key with this key-reference on every connected HSM; some of them may lack it."""
        with _report_refusal_as("INTERNAL_ERROR"):
            self._hsms.change("key delete", {"reference": reference}, settled="missing")

    def close(self) -> None:
        """Log out."""
        with suppress(CommandError, SetupError):
            self._hsms.logout()
        self._hsms.close()

    def _log_in(self, password: str) -> None:
        """Log in, unless `kmsuser` is missing, locked or already logged in on some HSM."""
        with _report_refusal_as("INVALID_CREDENTIALS"):
            users = [user for answer in self._hsms.ask_all("users") for user in answer["users"]]
            kms_users = [user for user in users if (user["username"], user["role"]) == (KMS_USER, Role.CRYPTO_USER)]
            # Each connected HSM lists its own users, so there must be one entry for each HSM.
            if len(kms_users) < len(self._hsms.hsms):
                raise ConnectionFailed("USER_NOT_FOUND")
            if any(user["locked"] for user in kms_users):
                raise ConnectionFailed("USER_LOCKED_OUT")
            if any(user["logged_in"] for user in kms_users):
                raise ConnectionFailed("USER_LOGGED_IN")
            self._hsms.ask_all("login", user=KMS_USER, password=password, token={})


@contextmanager
def _report_refusal_as(code: str) -> Iterator[None]:
    """Turn an HSM's refusal into this ConnectionErrorCode, and the loss of all HSMs into NETWORK_ERRORS."""
    try:
        yield
    except SetupError as error:
        raise ConnectionFailed("NETWORK_ERRORS") from error
    except CommandError as error:
        raise ConnectionFailed(code) from error
