"""The kinds of steps in the plans of this area."""

from __future__ import annotations

from enum import StrEnum


class AccessAction(StrEnum):
    """The steps that change users, quorum values, mutual TLS and client hosts; the journal stores these words."""

    CREATE_USER = "create-user"
    DELETE_USER = "delete-user"
    CHANGE_PASSWORD = "change-password"  # noqa: S105 - an action, not a password
    CHECK_PASSWORD = "check-password"  # noqa: S105
    KEEP_PASSWORD = "keep-password"  # noqa: S105
    STAGE_PASSWORD = "stage-password"  # noqa: S105
    PROMOTE_PASSWORD = "promote-password"  # noqa: S105
    ENROL_MFA = "enrol-mfa"
    REMOVE_MFA = "remove-mfa"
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
    CHECK_CLIENT = "check-client"
    EDIT_ADDRESSES = "edit-client-addresses"
    UPDATE_CLIENTS = "update-clients"
    ADMIT_HOST = "admit-host"
    REVOKE_HOST = "revoke-host"
    CONNECT_HOST = "connect-host"
