"""Collects what is needed to run the plans of the `kms` commands.

A *plan* is the stored list of steps of a change, which the operator confirms; an *operation* is one run of it. A
playbook maps each action of a plan to the runner that performs it. It also supplies readers, the functions that check a
precondition again just before its step. hsmctl asks for the playbook when it starts or resumes an operation on a key
store or a KMS key.
"""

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
    """Provides the playbook for key stores, KMS keys and key imports."""

    def playbook(self) -> Playbook:
        """Return a new playbook for one operation. A password that it sets for kmsuser is forgotten with it."""
        stores = self.use(KeyStores)
        keys = self.use(KmsKeys)

        @contextmanager
        def open_readers() -> Iterator[Mapping[str, Reader]]:
            """Yield the readers for one round of checks, by the id of their precondition.

            They check the cluster, the KMS keys and the key store's state. Those that need cloudhsm-cli share one
            process on each client host until the round ends.
            """
            with self.use(ChangePreconditions).shared_readers() as readers:
                yield {**readers, **keys.readers(), STATE_CHECK: stores.read_state}

        return Playbook({**stores.runners(), **keys.runners(), **self.use(KmsImport).runners()}, looking=open_readers)
