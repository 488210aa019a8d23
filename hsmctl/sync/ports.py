"""The interface to the history of checks."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from typing import Protocol

from hsmctl.sync.rules.history import PastCheck
from hsmctl.sync.rules.known_problems import KnownProblem
from hsmctl.token.rules.key import Identity


class History(Protocol):
    """The checks made on this machine."""

    def record(self, check: PastCheck, keys: frozenset[Identity]) -> None:
        """Record a check and the keys that it found.

        Raises:
            Unreachable: the history cannot be written now.
            Conflict: a newer hsmctl wrote the history.
        """
        ...

    def checks(self, scope: str | None, since: datetime) -> tuple[PastCheck, ...]:
        """The checks of a scope, or of all scopes, oldest first.

        Raises:
            Unreachable: the history cannot be read now.
            Conflict: a newer hsmctl wrote the history.
        """
        ...

    def problems(self, cluster_id: str) -> tuple[KnownProblem, ...]:
        """The problems of a cluster that were found and not yet seen to be gone.

        Raises:
            Unreachable: the history cannot be read now.
            Conflict: a newer hsmctl wrote the history.
        """
        ...

    def replace_problems(self, cluster_id: str, subjects: Collection[str], problems: Sequence[KnownProblem]) -> None:
        """Replace the problems of these subjects.

        Raises:
            Unreachable: the history cannot be written now.
            Conflict: a newer hsmctl wrote the history.
        """
        ...

    def appeared(self, scope: str) -> Mapping[Identity, datetime]:
        """When keys appeared that an earlier check of this scope did not find. Older keys are left out.

        Raises:
            Unreachable: the history cannot be read now.
            Conflict: a newer hsmctl wrote the history.
        """
        ...

    def sighted(self, scope: str) -> Mapping[Identity, datetime]:
        """When the keys that still exist in this scope were first found. They can be older than that.

        Raises:
            Unreachable: the history cannot be read now.
            Conflict: a newer hsmctl wrote the history.
        """
        ...
