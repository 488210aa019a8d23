"""Names the kinds of steps in plans that change users, quorum, mutual TLS and client hosts.

The journal stores the values so that an operation can be resumed, so they must not change.
"""

from enum import StrEnum

from hsmctl.change.rules.shared_actions import SharedAction


class AccessAction(StrEnum):
    """The steps that change users, quorum values, mutual TLS and client hosts; the journal stores these words."""

    CREATE_USER = SharedAction.CREATE_USER
    DELETE_USER = SharedAction.DELETE_USER
    CHANGE_PASSWORD = SharedAction.CHANGE_PASSWORD
    CHECK_PASSWORD = "check-password"  # noqa: S105
    KEEP_PASSWORD = "keep-password"  # noqa: S105
    """Copy the old stored password, because backups and other clusters may still need it."""
    STAGE_PASSWORD = "stage-password"  # noqa: S105
    """Save a new password beside the old one, before it is set on the HSMs."""
    PROMOTE_PASSWORD = "promote-password"  # noqa: S105
    """Replace the old stored password with the new one, once the HSMs have it."""
    ENROL_MFA = "enrol-mfa"
    REMOVE_MFA = SharedAction.REMOVE_MFA
    CHECK_USER = "check-user"
    REGISTER_APPROVER = "register-approver"
    RENEW_REGISTRATION = "renew-registration"
    SET_QUORUM = "set-quorum-value"
    DELETE_TOKENS = "delete-quorum-tokens"
    REGISTER_ANCHOR = "register-trust-anchor"
    DEREGISTER_ANCHOR = "deregister-trust-anchor"
    CHECK_ANCHOR = "check-trust-anchor"
    SET_ENFORCEMENT = "set-mtls-enforcement"
    CONFIGURE_CLIENT = "configure-client"
    INSTALL_CA = "install-customer-ca"
    INSTALL_PACKAGES = "install-key-packages"
    CLOSE_FILE = "close-client-file"
    """Make a file on a client host writable by its owner only."""
    CHECK_CLIENT = "check-client"
    EDIT_ADDRESSES = "edit-client-addresses"
    UPDATE_CLIENTS = "update-clients"
    ADMIT_HOST = "admit-host"
    REVOKE_HOST = "revoke-host"
    CONNECT_HOST = "connect-host"
