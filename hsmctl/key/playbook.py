"""Collects the kinds of step of all key plans."""

from hsmctl.change.action import served_by
from hsmctl.change.operations import Playbook
from hsmctl.connection import Service
from hsmctl.key.changing.attribute_step import ChangeKey
from hsmctl.key.changing.delete import DeleteKey, KeyDeletion
from hsmctl.key.changing.rotate import KeyRotation, MakeKey, MakeQuorumKey, RenameNewKey
from hsmctl.key.changing.share import KeyShare, ShareKey, UnshareKey
from hsmctl.key.changing.trust import TrustKey
from hsmctl.key.copying.copy import CopyKey
from hsmctl.key.copying.replicate import CompareClone, KeyReplication, ReplicateKeys, ReplicateUsers
from hsmctl.key.creating.wait_step import WaitForKeys


class KeyPlaybook(Service):
    """Provides the playbook for the `key` commands."""

    def playbook(self) -> Playbook:
        """Return the kinds of step and the readers of all key plans."""
        actions = {
            **served_by(self, ChangeKey, MakeKey, MakeQuorumKey, RenameNewKey, CopyKey, WaitForKeys, TrustKey),
            **served_by(self.use(KeyDeletion), DeleteKey),
            **served_by(self.use(KeyReplication), ReplicateUsers, ReplicateKeys, CompareClone),
            **served_by(self.use(KeyShare), ShareKey, UnshareKey),
        }
        return Playbook(actions=actions, readers=self.use(KeyRotation).readers)
