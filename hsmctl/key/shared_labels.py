"""Whether a shared key's label is free for its other users, whose keys the owner does not see. No key is used."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import partial
from typing import NamedTuple

from hsmctl.base.command import joined
from hsmctl.base.errors import HsmctlError, Interrupted
from hsmctl.base.fanout import within
from hsmctl.base.text_format import printable, some
from hsmctl.base.time_limit import end_of_limit
from hsmctl.change.rules.plan import Precondition
from hsmctl.connection import Service
from hsmctl.sync.key_listing import KeyListings
from hsmctl.sync.rules.key_listing import ClusterKeyListing
from hsmctl.token.rules.key import ObjectClass

_CLOSING_SECONDS = 1.0
"""The time after its deadline in which a search hands over what it has."""


class LabelClashes(NamedTuple):
    """What was found among the keys of other users."""

    failures: tuple[Precondition, ...] = ()
    """One for each user and label that is in use."""
    warnings: tuple[str, ...] = ()
    """About the users whose keys were not listed."""


class SharedLabels(Service):
    """Looks for labels as the crypto users whose passwords are stored."""

    def clashes(
        self, cluster_id: str, labels: Mapping[str, Collection[str]], fix: str, own: Collection[str] = ()
    ) -> LabelClashes:
        """Look for private and secret keys with the `labels` that each user is to get; `own` references are skipped."""
        wanted = {user: sorted(filter(None, of_user)) for user, of_user in labels.items() if any(of_user)}
        if not wanted:
            return LabelClashes()
        deadline = end_of_limit(self.clock)
        list_keys = partial(self._list_keys, cluster_id, wanted, deadline)
        try:
            listing = within(list_keys, "the client host", clock=self.clock, deadline=deadline + _CLOSING_SECONDS)
        except Interrupted:
            raise
        except HsmctlError as error:
            return LabelClashes(warnings=tuple(_not_checked(user, wanted[user], str(error), "") for user in wanted))
        taken = {
            (user, key.label)
            for key in listing.keys
            if key.object_class != ObjectClass.PUBLIC and key.reference not in own
            for user in (*key.owners, *key.shared, listing.lister[key.reference])
        }
        failures = (_in_use(user, label, fix) for user in wanted for label in wanted[user] if (user, label) in taken)
        unlisted = (other for other in listing.unlisted if other.user in wanted)
        warnings = (_not_checked(other.user, wanted[other.user], other.why, other.fix) for other in unlisted)
        return LabelClashes(tuple(failures), tuple(warnings))

    def _list_keys(self, cluster_id: str, wanted: Mapping[str, Collection[str]], deadline: float) -> ClusterKeyListing:
        labels = {label for of_user in wanted.values() for label in of_user}
        having = None
        if len(labels) == 1:
            having = {"label": labels.pop()}
        listings = self.use(KeyListings)
        with self.connection.console.open(cluster_id) as console:
            logins = listings.logins(cluster_id, console.users(), only=wanted)
            return listings.through(console, logins, deadline=deadline, having=having)


def _in_use(user: str, label: str, fix: str) -> Precondition:
    name = printable(label)
    return Precondition(
        what=f"the label {name} is free for {user}",
        problem=f"{user} already has a key with the label {name}",
        holds=False,
        why=f"applications of {user} that find a key by this label may get the wrong one",
        fix=fix,
        group=f"{user} already has a key with the label",
        key_label=name,
    )


def _not_checked(user: str, labels: list[str], why: str, fix: str) -> str:
    return joined("; ", (f"not checked whether {user} already has a key with the label {some(labels)}: {why}", fix))
