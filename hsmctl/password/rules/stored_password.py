"""Advises what to do about a stored password that may be outdated, for example after a refused login.

`PasswordPlaces` fills in a `StoredPassword`, whose `history` and `fix` go into the message for the operator.

The advice is never to set the stored password on the HSMs: it may have been replaced because it leaked, and
applications that have the new one would lock the user. Nor does the advice change a place that another cluster reads.
"""

from dataclasses import dataclass
from datetime import datetime

from hsmctl.base.command import Command, fill_blank
from hsmctl.base.fix import Fix
from hsmctl.base.settings.hints import PASSWORD_SOURCE
from hsmctl.base.text_format import list_names


@dataclass(frozen=True, slots=True, kw_only=True)
class LastChange:
    """The last time that hsmctl set a user's password, according to the journal."""

    at: datetime
    place: str
    """The place where that password was stored; empty if hsmctl did not store it."""
    left_in: str = ""
    """The context's place that still has the old password; empty if there is none."""
    open_operation: str = ""
    """The id of the change, if it is unfinished and can be resumed; otherwise empty."""
    is_pending: bool = False
    """Whether the new password still waits beside the place, which holds the old one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredPassword:
    """Where the context reads a user's password, who else reads it there, and when it was last set."""

    user: str
    place: str = ""
    """The place that the context reads; empty for a prompt or a command."""
    is_typed: bool = False
    name_place: str = ""
    """The command that sets another place for this cluster alone; empty if the readers are unknown."""
    shared_with: tuple[str, ...] = ()
    """The other clusters, and contexts, that read the same source."""
    is_restored: bool = False
    """Whether the cluster was made from a backup."""
    change: LastChange | None = None
    """The last change by hsmctl; None if the journal has none."""

    @property
    def moved_to(self) -> str:
        """Return where hsmctl last stored the password, if the context reads another place; else empty."""
        if self.change and self.change.place != self.place:
            return self.change.place
        return ""

    @property
    def history(self) -> str:
        """Return a sentence on when the password was last set, according to the journal."""
        if self.change is None and self.is_restored:
            return "This cluster has the password of the time of its backup, unless someone has changed it."
        if self.change is None:
            return "Someone may have changed this password."
        changed = f"hsmctl set this password on {self.change.at:%Y-%m-%d at %H:%M} UTC"
        if self.change.open_operation or self.change.is_pending:
            return f"{changed}, or began to: that operation did not finish."
        if self.moved_to:
            return f"{changed}, and it is in {self.moved_to}. The context reads {self.place or 'another source'}."
        if self.change.place:
            return f"{changed} from {self.place}; it may have been changed since."
        return f"{changed}, and did not store it."

    @property
    def fix(self) -> Fix:
        """Return the next step after which the context reads the current password.

        The first case that applies decides. An unfinished change is resumed. A pending password is put in place. If
        hsmctl stored the password elsewhere, the context is pointed there. Otherwise the operator must store the
        current password where the context reads it.

        Where the advice is to store a password, it names a new place if other clusters read the present one, or if the
        readers are unknown and no password is pending.
        """
        if self.change and self.change.open_operation:
            return Fix(command=Command("operation resume", self.change.open_operation, cluster=None))
        if self.change and self.change.is_pending:
            if self.shared_with:
                return self._own_place_fix(f"the pending password beside {self.change.place}")
            return Fix(says=f"replace the password in {self.change.place} with the pending one beside it")
        if self.moved_to:
            return Fix(command=fill_blank(self.name_place, PASSWORD_SOURCE, self.moved_to))
        if self.is_typed:
            return Fix(says=f"type the current password of {self.user} at the next check")
        if self.shared_with:
            return self._own_place_fix(f"the current password of {self.user}")
        if not self.name_place:
            return Fix(says=f"store the current password of {self.user} in a place that only this cluster reads")
        if self.place:
            return Fix(says=f"store the current password of {self.user} in {self.place}")
        return Fix(says=f"enter the current password of {self.user} in the source that the context names")

    def _own_place_fix(self, password: str) -> Fix:
        """Return the advice to give the cluster its own place; `password` describes what to store there."""
        says = (
            f"store {password} in a new place, because the present one is also read for {list_names(self.shared_with)}"
        )
        return Fix(says=says, command=self.name_place)
