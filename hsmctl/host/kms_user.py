"""Refuses logins as `kmsuser`, and changes to it, while AWS KMS may be using it.

KMS logs in as this crypto user while a custom key store is connected to the cluster. Five wrong passwords would lock
the user, and so lock KMS out of its keys. If the key stores cannot be listed, the checks refuse too.
"""

from hsmctl.aws.key_store_listing import AwsKeyStores
from hsmctl.base.command import Command
from hsmctl.base.errors import Denied, Unreachable
from hsmctl.host.rules.user import KMS_USER, check_may_touch


def check_unused_by_kms(key_stores: AwsKeyStores, cluster_id: str) -> None:
    """Refuse work with kmsuser unless the cluster's key store, if it has one, is disconnected.

    `check_may_touch` builds and raises the error; for kmsuser it always does so when it is given a `key_store`.

    Raises Denied if a key store uses the user, or the key stores are unknown.
    """
    try:
        stores = key_stores.all()
    except Denied, Unreachable:
        # For kmsuser this raises Denied; the empty name stands for a key store that is unknown.
        check_may_touch(KMS_USER, key_store="")
        return
    for store in stores:
        if store.cluster_id == cluster_id and store.state != "disconnected":
            fix = Command("kms store disconnect", store.store_id, cluster=None)
            check_may_touch(KMS_USER, key_store=store.name, fix=fix)


def check_kms_user_may_log_in(key_stores: AwsKeyStores, cluster_id: str) -> None:
    """Refuse a login as `check_unused_by_kms` does, but without advising to disconnect the key store."""
    try:
        check_unused_by_kms(key_stores, cluster_id)
    except Denied as error:
        fix = f"do not name {KMS_USER} in --user or in the settings user and crypto_users; checks count its keys"
        raise Denied(error.what, error.why, fix) from error
