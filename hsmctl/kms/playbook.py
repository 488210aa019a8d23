"""Collects what is needed to run the plans of the `kms` commands."""

from hsmctl.change.action import served_by
from hsmctl.change.operations import Playbook
from hsmctl.connection import Service
from hsmctl.kms.key_import import CheckPublicKey, ImportKey
from hsmctl.kms.keys import KmsKeys
from hsmctl.kms.rules.store import STATE_CHECK
from hsmctl.kms.stores import KeyStores


class KmsSteps(Service):
    """Provides the playbook for key stores, KMS keys and key imports."""

    def playbook(self) -> Playbook:
        """Return a new playbook for one operation. A password that it sets for kmsuser is forgotten with it."""
        stores = self.use(KeyStores)
        keys = self.use(KmsKeys)

        return Playbook(
            actions={**stores.actions(), **keys.actions(), **served_by(keys, ImportKey, CheckPublicKey)},
            readers={**keys.readers(), STATE_CHECK: stores.read_state},
        )
