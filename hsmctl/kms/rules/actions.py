"""Names the kinds of steps in the plans of the `kms` commands."""

from enum import StrEnum


class KmsAction(StrEnum):
    """The actions on key stores and KMS keys. The journal stores the values, so they must not change."""

    SET_KMS_USER = "set-kmsuser-password"
    CREATE_STORE = "create-key-store"
    GIVE_PASSWORD = "update-key-store-password"  # noqa: S105 - an action, not a password
    MOVE_STORE = "move-key-store"
    CONNECT_STORE = "connect-key-store"
    DISCONNECT_STORE = "disconnect-key-store"
    WAIT_STORE = "wait-key-store"
    DELETE_STORE = "delete-key-store"
    CREATE_KMS_KEY = "create-kms-key"
    WAIT_KMS_KEY = "wait-kms-key"
    NAME_KMS_KEY = "create-kms-alias"
    ENABLE_KMS_KEY = "enable-kms-key"
    DISABLE_KMS_KEY = "disable-kms-key"
    DELETE_KMS_KEY = "delete-kms-key"
    UNDELETE_KMS_KEY = "undelete-kms-key"
    IMPORT_KMS_KEY = "import-kms-key"
    CHECK_KMS_KEY = "check-kms-key"
