"""Names the kinds of steps in plans that change clusters and HSMs.

Each step of a plan has one of these values as its `action`, which selects the function that performs it. The journal
stores the values so that an operation can be resumed, so they must not change.
"""

from __future__ import annotations

from enum import StrEnum


class ClusterAction(StrEnum):
    """The steps that change clusters and HSMs, and initialize and activate clusters; the journal stores these words."""

    CREATE_CLUSTER = "create-cluster"
    WAIT_CLUSTER = "wait-cluster"
    CREATE_HSM = "create-hsm"
    WAIT_HSM = "wait-hsm"
    DELETE_HSM = "delete-hsm"
    CHECK_ADDRESSES = "check-client-addresses"
    WAIT_GONE = "wait-gone"
    WAIT_COUNTS = "wait-counts"
    WAIT_BACKUP = "wait-backup"
    DELETE_CLUSTER = "delete-cluster"
    MODIFY_CLUSTER = "modify-cluster"
    WAIT_DELETED = "wait-deleted"
    TAG = "tag"
    UNTAG = "untag"
    WRITE_SECRET = "write-secret"  # noqa: S105 - a step's name
    ACTIVATE = "activate"
    PROVE_LOGIN = "prove-login"
    CREATE_ADMIN = "create-admin"
    CHECK_CA = "check-ca"
    WAIT_CSR = "wait-csr"
    VERIFY_IDENTITY = "verify-identity"
    SIGN_CSR = "sign-csr"
    INITIALIZE = "initialize-cluster"
