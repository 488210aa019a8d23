"""The session of the emulated KMS in a cluster: it connects to the HSMs and logs in like any other client."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from hsmctl.host.rules.user import KMS_USER, Role
from hsmctl.lab.aws.cloudhsm_state import ClusterRecord
from hsmctl.lab.client.answer import CommandError, SetupError
from hsmctl.lab.client.configuration_file import ClusterEntry
from hsmctl.lab.client.connection import HsmConnection
from hsmctl.lab.client.hsm_connections import ClusterConnections
from hsmctl.lab.client.key_commands import ask_one
from hsmctl.lab.client.key_generate_commands import description
from hsmctl.lab.client.session import CONNECT_SECONDS
from hsmctl.lab.folder import write_private
from hsmctl.lab.hsm.object_file import CKO_SECRET_KEY

_PORT = 2223
_USES = {"secret-key": {"encrypt": "true", "decrypt": "true", "wrap": "false", "unwrap": "false"}}


class ConnectionFailed(Exception):
    """KMS cannot work in the cluster; the text is the ConnectionErrorCode."""


class ClusterSession:
    """KMS, logged in to a cluster as kmsuser."""

    def __init__(self, anchor_file: Path, cluster: ClusterRecord, anchor: str, password: str) -> None:
        """Log in to every HSM that answers; the trust anchor is written to `anchor_file` for TLS."""
        write_private(anchor_file, anchor.encode())
        entry = ClusterEntry(
            cluster_id=cluster.cluster_id,
            addresses=tuple((hsm.address, _PORT) for hsm in cluster.active_hsms),
            ca=anchor_file,
            certificate=None,
            key=None,
            availability_check=False,
        )
        with _refused_as("NETWORK_ERRORS"):
            self._hsms = ClusterConnections(entry, HsmConnection, CONNECT_SECONDS)
        try:
            self._log_in(password)
        except ConnectionFailed:
            self.close()
            raise

    def change_password(self, password: str) -> bool:
        """Set a new password; False if it was kept because an HSM would have missed the change."""
        if len(self._hsms.hsms) < len(self._hsms.cluster.addresses):
            return False
        with _refused_as("INTERNAL_ERROR"):
            self._hsms.change("user password", {"username": KMS_USER, "role": Role.CRYPTO_USER, "password": password})
        return True

    def generate(self, label: str, key_id: str) -> str:
        """Create an AES key that is not extractable; returns its key-reference."""
        names = description(label, {"id": key_id, "extractable": "false"})
        with _refused_as("INTERNAL_ERROR"):
            made = ask_one(self._hsms, "key generate", kind="aes", size="256", attributes=_USES, **names)
        return str(made["references"]["secret-key"])

    def derive(self, label: str, key_id: str, salt: bytes) -> bytes:
        """Encrypt 32 bytes with a key."""
        key = {"class": CKO_SECRET_KEY, "id": key_id, "label": label.encode().hex()}
        mechanism = {"name": "AES_CBC", "iv": bytes(16).hex()}
        with _refused_as("INTERNAL_ERROR"):
            answer = ask_one(self._hsms, "use", how="encrypt", key=key, mechanism=mechanism, data=salt.hex())
        return bytes.fromhex(answer["data"])

    def delete(self, reference: str) -> None:
        """Delete a key."""
        with _refused_as("INTERNAL_ERROR"):
            self._hsms.change("key delete", {"reference": reference}, settled="missing")

    def close(self) -> None:
        """Log out."""
        with suppress(CommandError, SetupError):
            self._hsms.logout()
        self._hsms.close()

    def _log_in(self, password: str) -> None:
        with _refused_as("INVALID_CREDENTIALS"):
            users = [user for answer in self._hsms.ask_all("users") for user in answer["users"]]
            own = [user for user in users if (user["username"], user["role"]) == (KMS_USER, Role.CRYPTO_USER)]
            if len(own) < len(self._hsms.hsms):
                raise ConnectionFailed("USER_NOT_FOUND")
            if any(user["locked"] for user in own):
                raise ConnectionFailed("USER_LOCKED_OUT")
            if any(user["logged_in"] for user in own):
                raise ConnectionFailed("USER_LOGGED_IN")
            self._hsms.ask_all("login", user=KMS_USER, password=password, token={})


@contextmanager
def _refused_as(code: str) -> Iterator[None]:
    """Turn an HSM's refusal into this ConnectionErrorCode, and the loss of all HSMs into NETWORK_ERRORS."""
    try:
        yield
    except SetupError as error:
        raise ConnectionFailed("NETWORK_ERRORS") from error
    except CommandError as error:
        raise ConnectionFailed(code) from error
