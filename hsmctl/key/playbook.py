"""How to run the plans for keys."""

from __future__ import annotations

from hsmctl.change.operations import Playbook
from hsmctl.connection import Service
from hsmctl.key.change import KeyChange
from hsmctl.key.copy import KeyCopy
from hsmctl.key.replication import KeyReplication
from hsmctl.key.replication_check import ReplicationCheck
from hsmctl.key.rotation import KeyRotation
from hsmctl.key.share import KeyShare
from hsmctl.key.trust import KeyTrust


class KeyPlaybook(Service):
    """The steps of this area."""

    def playbook(self) -> Playbook:
        """The steps of all plans for keys."""
        use = self.use
        parts = (
            use(KeyChange),
            use(KeyCopy),
            use(ReplicationCheck),
            use(KeyReplication),
            use(KeyRotation),
            use(KeyShare),
            use(KeyTrust),
        )
        return Playbook(
            {action: runner for part in parts for action, runner in part.runners.items()},
            {**use(KeyChange).readers, **use(KeyRotation).readers},
        )
