"""Names the steps that code outside their own area must recognize, such as the rows of a plan and the summary.

Each area's own enum takes these members from here. The journal stores the values, so they must not change.
"""

from enum import StrEnum


class SharedAction(StrEnum):
    """The steps of several areas, for code that cannot import those areas."""

    CREATE_HSM = "create-hsm"
    WAIT_HSM = "wait-hsm"
    DELETE_HSM = "delete-hsm"
    WAIT_GONE = "wait-gone"
    WAIT_CLUSTER = "wait-cluster"
    DELETE_CLUSTER = "delete-cluster"
    WAIT_DELETED = "wait-deleted"
    WAIT_BACKUP = "wait-backup"
    WAIT_COUNTS = "wait-counts"
    WAIT_CSR = "wait-csr"
    WAIT_KEY_COPY = "wait-key-copy"
    WAIT_MAINTENANCE = "wait-maintenance"
    WAIT_SUCCESSOR = "wait-successor"
    COPY_BACKUP = "copy-backup"
    WAIT_COPY = "wait-copy"
    CREATE_USER = "create-user"
    DELETE_USER = "delete-user"
    CHANGE_PASSWORD = "change-password"  # noqa: S105 - an action, not a password
    REMOVE_MFA = "remove-mfa"
    WAIT_STORE = "wait-key-store"
    WAIT_KMS_KEY = "wait-kms-key"
