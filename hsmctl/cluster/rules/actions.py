"""Names the kinds of steps in plans that change clusters and HSMs.

The journal stores the values so that an operation can be resumed, so they must not change.
"""

from enum import StrEnum


class ClusterAction(StrEnum):
    """The steps that change clusters and HSMs, and initialize and activate clusters; the journal stores these words."""

    CREATE_CLUSTER = "create-cluster"
    WAIT_CLUSTER = "wait-cluster"
    CREATE_HSM = "create-hsm"
    WAIT_HSM = "wait-hsm"
    DELETE_HSM = "delete-hsm"
    CHECK_ADDRESSES = "check-client-addresses"
    """Check the HSM addresses in the configurations of client hosts."""
    WAIT_GONE = "wait-gone"
    """Wait until a deleted HSM is gone; `WAIT_DELETED` waits for a deleted cluster."""
    WAIT_COUNTS = "wait-counts"
    """Wait until CloudWatch's key counts show that a new HSM has the keys."""
    HOLD_FOR_REPAIR = "hold-for-repair"
    WAIT_KEY_COPY = "wait-key-copy"
    """Give AWS time to copy a missing key."""
    WAIT_SUCCESSOR = "wait-successor"
    """Wait until the HSM with which AWS has replaced a faulty one works."""
    WAIT_MAINTENANCE = "wait-maintenance"
    """Wait until AWS has replaced an HSM of a cluster that is being parked."""
    FINISH_REPAIR = "finish-repair"
    """Check the cluster, and release the repair's hold."""
    WAIT_BACKUP = "wait-backup"
    DELETE_CLUSTER = "delete-cluster"
    MODIFY_CLUSTER = "modify-cluster"
    WAIT_DELETED = "wait-deleted"
    TAG = "tag"
    UNTAG = "untag"
    WRITE_SECRET = "write-secret"  # noqa: S105 - a step's name
    """Save a generated password."""
    ACTIVATE = "activate"
    PROVE_LOGIN = "prove-login"
    """Log an admin in once, to test its password."""
    CREATE_ADMIN = "create-admin"
    CHECK_CA = "check-ca"
    WAIT_CSR = "wait-csr"
    VERIFY_IDENTITY = "verify-identity"
    """Verify that the cluster's CSR comes from genuine HSM hardware."""
    SIGN_CSR = "sign-csr"
    INITIALIZE = "initialize-cluster"
