"""Finds the key store or KMS key that a command with --if-missing would create."""

from collections.abc import Iterable
from datetime import datetime

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import Command
from hsmctl.base.errors import AlreadyExists, UsageError
from hsmctl.base.text_format import instant
from hsmctl.change.rules.fulfilled import Fulfilled
from hsmctl.connection import Service
from hsmctl.key.rules.kms_keys import IMPORT_RECORD
from hsmctl.kms.io.keys import AwsKmsKeys
from hsmctl.kms.key_import import ImportSource
from hsmctl.kms.keys import KEY_ID
from hsmctl.kms.rules.importable import key_spec, key_usage
from hsmctl.kms.rules.key import KmsKey, KmsKeyState, NewKmsKey
from hsmctl.kms.rules.store import store_command
from hsmctl.kms.store_checks import StoreChecks
from hsmctl.token.rules.key_record import key_inputs


class ExistingInKms(Service):
    """The searches return None if the name is free, and raise AlreadyExists for a difference."""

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
        """Find a key of this key store."""
        key = self._key_with_alias(new)
        if key is None:
            return None
        store = self.use(StoreChecks).find(store_name)
        differences = [] if key.store_id == store.store_id else [f"it is not in key store {store.name}"]
        warnings = self._compare_key(key, new, differences)
        title = f"create {new.alias} in key store {store.name}"
        plan = self.connection.plan("kms", title, None, (), subject=store.store_id, warnings=warnings)
        return Fulfilled(plan, {KEY_ID: key.key_id, "arn": key.arn})

    def find_imported(
        self, source: ImportSource, new: NewKmsKey, purpose: str | None, expires: datetime | None
    ) -> Fulfilled | None:
        """Find a key with the source's material. It may expire earlier, because `90d` means a later day each day."""
        key = self._key_with_alias(new)
        if key is None:
            return None
        expiry = instant(key.expires) if key.expires else "never"
        differences = []
        if key.usage != key_usage(source.key, purpose):
            differences.append(f"it is for {key.usage}")
        elif not self._has_material(key, source):
            differences.append(f"neither its public key nor the journal shows that it is {source.key.identity}")
        is_expiry_right = key.expires <= expires if key.expires and expires else key.expires == expires
        if not is_expiry_right:
            differences.append(f"its expiry is {expiry}")
        warnings = self._compare_key(key, new, differences)
        if key.expires:
            warnings += (f"KMS deletes its copy on {expiry}; before that, import it again with --into",)
        title = f"import {source.key.identity} into {new.alias}"
        plan = self.connection.plan("kms", title, None, (), subject="kms-import", warnings=warnings)
        return Fulfilled(plan, {KEY_ID: key.key_id, "arn": key.arn, "expires": expiry})

    def _has_material(self, key: KmsKey, source: ImportSource) -> bool:
        if source.public and key.spec == key_spec(source.key) and key.state == KmsKeyState.ENABLED:
            return self.use(AwsKmsKeys).public_key(key.key_id) == source.public
        wanted = {**key_inputs(source.key), KEY_ID: key.key_id}
        return any(wanted.items() <= record.items() for record in self.journal.summary().records_of(IMPORT_RECORD))

    def _key_with_alias(self, new: NewKmsKey) -> KmsKey | None:
        if not new.alias:
            raise UsageError("--if-missing", "a KMS key is recognized by its alias", "add --alias NAME")
        return self.use(AwsKmsKeys).describe(new.alias)

    def _compare_key(self, key: KmsKey, new: NewKmsKey, known_differences: Iterable[str]) -> tuple[str, ...]:
        """Refuse a key that differs or is not enabled, and return warnings. It may have further tags."""
        tags = self.use(AwsKmsKeys).tags(key.key_id) if new.tags else {}
        differences = [f"it lacks the tag {tag}={value}" for tag, value in new.tags.items() if tags.get(tag) != value]
        differences += known_differences
        if key.state != KmsKeyState.ENABLED:
            differences.append(f"its state is {key.state}")
        if new.description not in ("", key.description):
            differences.append(f"its description is '{key.description}'")
        if differences:
            fix = "choose another alias, or see " + Command("kms key list", cluster=None)
            raise AlreadyExists(f"{new.alias} exists, but not as requested", "; ".join(differences), fix)
        return ("the key policy was not compared with --policy",) if new.policy else ()
