"""Collects the functions that run the steps of all key plans."""

from __future__ import annotations

from hsmctl.change.operations import Playbook
from hsmctl.connection import Service
from hsmctl.key.changing.attribute_step import AttributeSteps
from hsmctl.key.changing.delete import KeyDeletion
from hsmctl.key.changing.rotate import KeyRotation
from hsmctl.key.changing.share import KeyShare
from hsmctl.key.changing.trust import KeyTrust
from hsmctl.key.copying.copy import KeyCopy
from hsmctl.key.copying.replicate import KeyReplication
from hsmctl.key.creating.wait_step import ReplicationCheck


class KeyPlaybook(Service):
    """Provides the playbook for the `key` commands."""

    def playbook(self) -> Playbook:
        """Return the runners and readers of all services that make key plans."""
        use = self.use
        services = (
            use(AttributeSteps),
            use(KeyDeletion),
            use(KeyCopy),
            use(ReplicationCheck),
            use(KeyReplication),
            use(KeyRotation),
            use(KeyShare),
            use(KeyTrust),
        )
        return Playbook(
            {action: runner for service in services for action, runner in service.runners.items()},
            use(KeyRotation).readers,
        )
