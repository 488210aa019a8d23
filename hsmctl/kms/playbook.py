"""How to run the plans for key stores and KMS keys."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from hsmctl.change.operations import Playbook, Reader
from hsmctl.cluster.change_preconditions import ChangePreconditions
from hsmctl.connection import Service
from hsmctl.kms.key_import import KmsImport
from hsmctl.kms.keys import KmsKeys
from hsmctl.kms.rules.store import STATE_CHECK
from hsmctl.kms.stores import KeyStores


class KmsSteps(Service):
    """The steps of this area."""

    def playbook(self) -> Playbook:
        """The steps of one plan; the password of kmsuser that they set is forgotten with them."""
        stores = self.use(KeyStores)
        keys = self.use(KmsKeys)

        @contextmanager
        def looking() -> Iterator[Mapping[str, Reader]]:
            with self.use(ChangePreconditions).looking() as readers:
                yield {**readers, **keys.readers(), STATE_CHECK: stores.read_state}

        return Playbook({**stores.runners(), **keys.runners(), **self.use(KmsImport).runners()}, looking=looking)
