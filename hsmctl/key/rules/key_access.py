"""Describes who can use a new key of a cluster, and with how many approvals.

`parse_access` turns --share-with, --use-quorum and --manage-quorum into a `KeyAccess`, which `NewKeyAccess` applies.
The use quorum guards operations such as signing; the manage quorum guards sharing, wrapping and changes. Quorum values
can be set only when a key is generated or unwrapped, and only by cloudhsm-cli (user guide, key-quorum-auth-chsm-cli).
"""

from collections.abc import Sequence
from dataclasses import dataclass

from hsmctl.base.errors import UsageError
from hsmctl.base.text_format import pluralize
from hsmctl.host.rules.user import check_name
from hsmctl.key.rules.share_checks import MOST_USERS


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyAccess:
    """The users of a new key beside its owner, and its quorum values: both 0, or both at least 2."""

    users: tuple[str, ...] = ()
    use_quorum: int = 0
    manage_quorum: int = 0

    @property
    def has_quorum(self) -> bool:
        """Whether the key needs approvals."""
        return bool(self.use_quorum)


OWNER_ONLY = KeyAccess()


def parse_access(names: Sequence[str], use_quorum: int | None, manage_quorum: int | None) -> KeyAccess:
    """Return the access that the options request; a quorum value that is not given equals the other.

    Raises UsageError if there are too many users, or fewer users than approvals.
    """
    users = tuple(dict.fromkeys(map(check_name, names)))
    if len(users) > MOST_USERS:
        why = f"CloudHSM shares a key with at most {MOST_USERS} users beside its owner"
        raise UsageError(f"cannot share a key with {len(users)} users", why, "name fewer users")
    use = use_quorum or manage_quorum or 0
    manage = manage_quorum or use
    highest = max(use, manage)
    if highest > 1 + len(users):
        why = f"its approvers are its owner and the users it is shared with: {pluralize(1 + len(users), 'user')}"
        raise UsageError(f"the key cannot have a quorum of {highest}", why, "add --share-with USER for each approver")
    return KeyAccess(users=users, use_quorum=use, manage_quorum=manage)
