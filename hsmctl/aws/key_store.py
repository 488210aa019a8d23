"""Describes KMS custom key stores, which keep KMS keys in a CloudHSM cluster, and their connection errors.

For each ConnectionErrorCode, `KEY_STORE_ERRORS` has the cause and the repair that findings and hints show. The source
is the KMS developer guide, fix-keystore.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState, OpenScale


class KeyStoreState(OpenScale):
    """The state of a key store's connection to its cluster."""

    CONNECTED = "connected", Mark.REPORTED
    CONNECTING = "connecting", Mark.PENDING
    DISCONNECTING = "disconnecting", Mark.PENDING
    DISCONNECTED = "disconnected", Mark.ATTENTION, NagiosState.WARNING, ExitCode.NO
    FAILED = "failed", Mark.BAD, NagiosState.CRITICAL, ExitCode.NO


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyStore:
    """A KMS custom key store that is linked to a cluster."""

    store_id: str
    name: str
    cluster_id: str
    state: str
    """State of its connection, in lower case: connected, disconnected, failed, ..."""
    error: str = ""
    """AWS's code for why it could not be connected, such as USER_NOT_FOUND."""


@dataclass(frozen=True, slots=True)
class KeyStoreError:
    """The meaning of a ConnectionErrorCode."""

    means: str
    """The cause, as a sentence for the operator."""
    repair: str
    """What to do between disconnecting the key store and connecting it again."""

    @property
    def next(self) -> str:
        """All steps of the repair."""
        return "disconnect the key store, " + self.repair + ", then connect it again"


KEY_STORE_ERRORS: Mapping[str, KeyStoreError] = {
    "CLUSTER_NOT_FOUND": KeyStoreError(
        "the cluster was deleted", "restore a backup to a new cluster with HSMs and give KMS its id"
    ),
    "INSUFFICIENT_CLOUDHSM_HSMS": KeyStoreError(
        "the cluster has no ACTIVE HSM", "run " + Command("hsm add", cluster=SAME_CLUSTER)
    ),
    "INSUFFICIENT_FREE_ADDRESSES_IN_SUBNET": KeyStoreError(
        "a private subnet of the cluster has no free IP address", "free some addresses"
    ),
    "INTERNAL_ERROR": KeyStoreError("KMS failed", "wait a few minutes; if it fails again, contact AWS Support"),
    "INVALID_CREDENTIALS": KeyStoreError(
        "KMS does not have the password of the user kmsuser", "give KMS the password, or set a new one as admin first"
    ),
    "NETWORK_ERRORS": KeyStoreError(
        "KMS cannot connect to the HSMs", "wait a few minutes and check security groups and network ACLs"
    ),
    "SUBNET_NOT_FOUND": KeyStoreError(
        "a subnet of the cluster was deleted", "restore the newest backup to a new cluster and give KMS its id"
    ),
    "USER_LOCKED_OUT": KeyStoreError(
        "the user kmsuser is locked after wrong passwords", "set a new password for it as admin and give it to KMS"
    ),
    "USER_LOGGED_IN": KeyStoreError("another program is logged in as kmsuser", "log that session out"),
    "USER_NOT_FOUND": KeyStoreError(
        "the user kmsuser does not exist on every HSM", "create or repair it as admin and give KMS its password"
    ),
}
"""The meaning of each ConnectionErrorCode. Those of external key stores (XKS_*) do not concern CloudHSM."""
