"""Names the kinds of steps in the plans of the `kms` commands."""

from enum import StrEnum

from hsmctl.change.rules.shared_actions import SharedAction


class KmsAction(StrEnum):
    """The actions on key stores and KMS keys. The journal stores the values, so they must not change."""

    SET_KMS_USER = "set-kmsuser-password"
    CREATE_STORE = "create-key-store"
    GIVE_PASSWORD = "update-key-store-password"  # noqa: S105 - an action, not a password
    MOVE_STORE = "move-key-store"
    CONNECT_STORE = "connect-key-store"
    DISCONNECT_STORE = "disconnect-key-store"
    WAIT_STORE = SharedAction.WAIT_STORE
    DELETE_STORE = "delete-key-store"
    CREATE_KMS_KEY = "create-kms-key"
    WAIT_KMS_KEY = SharedAction.WAIT_KMS_KEY
    NAME_KMS_KEY = "create-kms-alias"
    ENABLE_KMS_KEY = "enable-kms-key"
    DISABLE_KMS_KEY = "disable-kms-key"
    DELETE_KMS_KEY = "delete-kms-key"
    UNDELETE_KMS_KEY = "undelete-kms-key"
    IMPORT_KMS_KEY = "import-kms-key"
    CHECK_KMS_KEY = "check-kms-key"


KMS_KEY_ACTIONS = frozenset(
    {
        KmsAction.CREATE_KMS_KEY,
        KmsAction.WAIT_KMS_KEY,
        KmsAction.ENABLE_KMS_KEY,
        KmsAction.DISABLE_KMS_KEY,
        KmsAction.DELETE_KMS_KEY,
        KmsAction.UNDELETE_KMS_KEY,
        KmsAction.IMPORT_KMS_KEY,
        KmsAction.CHECK_KMS_KEY,
    }
)
"""The steps on a KMS key itself, not on its alias or key store."""
