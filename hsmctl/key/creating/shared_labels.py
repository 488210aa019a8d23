"""Checks whether the users who are to share a key already have another key with its label.

Their applications could then find the wrong key. The owner cannot see those users' keys, so this service logs in to
cloudhsm-cli as each of them whose password is stored; the others only cause a warning. It is called before a key is
shared, or a shared key is created, rotated or renamed. No key is used.
"""

from collections.abc import Collection, Mapping
from functools import partial
from typing import NamedTuple

from hsmctl.base.command import join_text
from hsmctl.base.errors import HsmctlError, Interrupted
from hsmctl.base.fanout import run_within
from hsmctl.base.text_format import list_names, printable
from hsmctl.base.time_limit import end_of_limit
from hsmctl.change.rules.plan import Precondition
from hsmctl.change.rules.precondition import CheckMarks
from hsmctl.connection import Service
from hsmctl.sync.listing.key_listing import KeyListings
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing
from hsmctl.token.rules.key import ObjectClass

_GRACE_SECONDS = 1.0
"""Extra seconds after the deadline in which a search can still return its partial result."""


class LabelClashes(NamedTuple):
    """What was found among the keys of other users."""

    failures: tuple[Precondition, ...] = ()
    """A failed precondition for each user and label that is in use."""
    warnings: tuple[str, ...] = ()
    """Warnings about the users whose keys could not be listed."""


class SharedLabels(Service):
    """Looks for labels as the crypto users whose passwords are stored."""

    def clashes(
        self, cluster_id: str, labels: Mapping[str, Collection[str]], fix: str, own: Collection[str] = ()
    ) -> LabelClashes:
        """Search each user's private and secret keys for the labels that the user is about to get.

        A label is taken for every user who can see a key with it: the key's owner, the users with whom it is shared,
        and the user whose login listed it (`listing.lister`). Each such clash is a failed precondition. A user whose
        keys could not be listed gets only a warning, and so do all users if the search fails as a whole.

        Args:
            labels: The new labels, by user.
            fix: The advice to put in each failure.
            own: The references of keys that do not count, such as the key that is being renamed.
        """
        labels_by_user = {
            user: sorted(filter(None, user_labels)) for user, user_labels in labels.items() if any(user_labels)
        }
        if not labels_by_user:
            return LabelClashes()
        deadline = end_of_limit(self.clock)
        list_keys = partial(self._list_keys, cluster_id, labels_by_user, deadline)
        try:
            listing = run_within(list_keys, "the client host", clock=self.clock, deadline=deadline + _GRACE_SECONDS)
        except Interrupted:
            raise
        except HsmctlError as error:
            return LabelClashes(
                warnings=tuple(
                    _not_checked_warning(user, labels_by_user[user], str(error), "") for user in labels_by_user
                )
            )
        taken = {
            (user, key.label)
            for key in listing.keys
            if key.object_class != ObjectClass.PUBLIC and key.reference not in own
            for user in (*key.owners, *key.shared, listing.lister[key.reference])
        }
        failures = (
            _label_in_use_failure(user, label, fix)
            for user in labels_by_user
            for label in labels_by_user[user]
            if (user, label) in taken
        )
        unlisted = (other for other in listing.unlisted if other.user in labels_by_user)
        warnings = (
            _not_checked_warning(other.user, labels_by_user[other.user], other.why, other.fix) for other in unlisted
        )
        return LabelClashes(tuple(failures), tuple(warnings))

    def _list_keys(self, cluster_id: str, wanted: Mapping[str, Collection[str]], deadline: float) -> ClusterKeyListing:
        """List the keys of the users in `wanted`. cloudhsm-cli filters by label if only one label is searched for."""
        labels = {label for user_labels in wanted.values() for label in user_labels}
        cli_filter = None
        if len(labels) == 1:
            cli_filter = {"label": labels.pop()}
        listings = self.use(KeyListings)
        with self.connection.console.open(cluster_id) as console:
            logins = listings.logins(cluster_id, console.users(), only=wanted)
            return listings.list_on_console(console, logins, deadline=deadline, having=cli_filter)


def _label_in_use_failure(user: str, label: str, fix: str) -> Precondition:
    name = printable(label)
    return Precondition(
        what=f"the label {name} is free for {user}",
        problem=f"{user} already has a key with the label {name}",
        inputs=CheckMarks(name_taken=True).stored(),
        holds=False,
        why=f"applications of {user} that find a key by this label may get the wrong one",
        fix=fix,
        group=f"{user} already has a key with the label",
        key_label=name,
    )


def _not_checked_warning(user: str, labels: list[str], why: str, fix: str) -> str:
    return join_text(
        "; ", (f"not checked whether {user} already has a key with the label {list_names(labels)}: {why}", fix)
    )
