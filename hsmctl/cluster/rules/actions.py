"""Names the kinds of steps in plans that change clusters and HSMs.

The journal stores the values so that an operation can be resumed, so they must not change.
"""

from enum import StrEnum

from hsmctl.change.rules.shared_actions import SharedAction


class ClusterAction(StrEnum):
    """The steps that change clusters and HSMs, and initialize and activate clusters; the journal stores these words."""

    CREATE_CLUSTER = "create-cluster"
    WAIT_CLUSTER = SharedAction.WAIT_CLUSTER
    CREATE_HSM = SharedAction.CREATE_HSM
    WAIT_HSM = SharedAction.WAIT_HSM
    DELETE_HSM = SharedAction.DELETE_HSM
    CHECK_ADDRESSES = "check-client-addresses"
    """Check the HSM addresses in the configurations of client hosts."""
    WAIT_GONE = SharedAction.WAIT_GONE
    """Wait until a deleted HSM is gone; `WAIT_DELETED` waits for a deleted cluster."""
    WAIT_COUNTS = SharedAction.WAIT_COUNTS
    """Wait until CloudWatch's key counts show that a new HSM has the keys."""
    HOLD_FOR_REPAIR = "hold-for-repair"
    WAIT_KEY_COPY = SharedAction.WAIT_KEY_COPY
    """Give AWS time to copy a missing key."""
    WAIT_SUCCESSOR = SharedAction.WAIT_SUCCESSOR
    """Wait until the HSM with which AWS has replaced a faulty one works."""
    WAIT_MAINTENANCE = SharedAction.WAIT_MAINTENANCE
    """Wait until AWS has replaced an HSM of a cluster that is being parked."""
    FINISH_REPAIR = "finish-repair"
    """Check the cluster, and release the repair's hold."""
    WAIT_BACKUP = SharedAction.WAIT_BACKUP
    DELETE_CLUSTER = SharedAction.DELETE_CLUSTER
    MODIFY_CLUSTER = "modify-cluster"
    WAIT_DELETED = SharedAction.WAIT_DELETED
    TAG = "tag"
    UNTAG = "untag"
    WRITE_SECRET = "write-secret"  # noqa: S105 - a step's name
    """Save a generated password."""
    ACTIVATE = "activate"
    PROVE_LOGIN = "prove-login"
    """Log an admin in once, to test its password."""
    CREATE_ADMIN = "create-admin"
    CHECK_CA = "check-ca"
    WAIT_CSR = SharedAction.WAIT_CSR
    VERIFY_IDENTITY = "verify-identity"
    """Verify that the cluster's CSR comes from genuine HSM hardware."""
    SIGN_CSR = "sign-csr"
    INITIALIZE = "initialize-cluster"
