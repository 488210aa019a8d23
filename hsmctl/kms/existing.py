"""Finds the key store or KMS key that a command with --if-missing would create."""

from __future__ import annotations

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import Command
from hsmctl.base.errors import AlreadyExists, UsageError
from hsmctl.change.rules.fulfilled import Fulfilled
from hsmctl.connection import Service
from hsmctl.kms.io.keys import AwsKmsKeys
from hsmctl.kms.keys import KEY_ID
from hsmctl.kms.rules.key import KmsKeyState, NewKmsKey
from hsmctl.kms.rules.store import store_command
from hsmctl.kms.store_checks import StoreChecks


class ExistingInKms(Service):
    """Both searches return None if the name is free, and raise AlreadyExists for a difference."""

    def find_store(self, name: str, cluster: Cluster, ca: str) -> Fulfilled | None:
        """Find a key store on this cluster, whether or not it is connected."""
        store = next((store for store in self.connection.key_stores.all() if store.name == name), None)
        if store is None:
            return None
        if store.cluster_id != cluster.cluster_id:
            why = f"it uses {store.cluster_id}, not {cluster.cluster_id}"
            raise AlreadyExists(f"key store {name} exists, but not as requested", why, store_command("show", store))
        if ca:
            _, anchor_check = self.use(StoreChecks).trust_anchor(cluster, ca)
            anchor_check.check()
        plan = self.connection.plan("kms", f"create key store {name}", cluster, ())
        return Fulfilled(plan, {"key_store_id": store.store_id, "state": store.state})

    def find_key(self, store_name: str | None, new: NewKmsKey) -> Fulfilled | None:
        """Find an enabled key by its alias. It may have further tags."""
        if not new.alias:
            raise UsageError("--if-missing", "a KMS key is recognized by its alias", "add --alias NAME")
        kms = self.use(AwsKmsKeys)
        key = kms.describe(new.alias)
        if key is None:
            return None
        store = self.use(StoreChecks).find(store_name)
        tags = kms.tags(key.key_id) if new.tags else {}
        differences = [f"it lacks the tag {tag}={value}" for tag, value in new.tags.items() if tags.get(tag) != value]
        if key.store_id != store.store_id:
            differences.append(f"it is not in key store {store.name}")
        if key.state != KmsKeyState.ENABLED:
            differences.append(f"its state is {key.state}")
        if new.description not in ("", key.description):
            differences.append(f"its description is '{key.description}'")
        if differences:
            fix = "choose another alias, or see " + Command("kms key list", cluster=None)
            raise AlreadyExists(f"{new.alias} exists, but not as requested", "; ".join(differences), fix)
        warnings = ("the key policy was not compared with --policy",) if new.policy else ()
        title = f"create {new.alias} in key store {store.name}"
        plan = self.connection.plan("kms", title, None, (), subject=store.store_id, warnings=warnings)
        return Fulfilled(plan, {KEY_ID: key.key_id})
