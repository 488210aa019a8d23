"""The history of checks in memory."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime

from hsmctl.base.errors import HsmctlError
from hsmctl.state.rules.past_check import KnownProblem, PastCheck
from hsmctl.token.rules.key import Identity


class MemoryHistory:
    """A history that can be made to fail."""

    def __init__(self) -> None:
        self.written: list[PastCheck] = []
        self.born: dict[tuple[str, Identity], datetime | None] = {}
        self.known: dict[str, tuple[KnownProblem, ...]] = {}
        self.error: HsmctlError | None = None
        """Raised by every method, if set."""

    def record(self, check: PastCheck, keys: frozenset[Identity]) -> None:
        self._fail()
        first = all(past.scope != check.scope or not past.replicas for past in self.written)
        self.written.append(check)
        if not check.replicas:
            return
        for name in keys:
            self.born.setdefault((check.scope, name), None if first else check.at)
        if all(replica.keys is not None for replica in check.replicas):
            gone = [place for place in self.born if place[0] == check.scope and place[1] not in keys]
            for place in gone:
                del self.born[place]

    def checks(self, scope: str | None, since: datetime) -> tuple[PastCheck, ...]:
        self._fail()
        return tuple(past for past in self.written if scope in (None, past.scope) and past.at >= since)

    def problems(self, cluster_id: str) -> tuple[KnownProblem, ...]:
        self._fail()
        return self.known.get(cluster_id, ())

    def replace_problems(self, cluster_id: str, subjects: Collection[str], problems: Sequence[KnownProblem]) -> None:
        kept = (each for each in self.problems(cluster_id) if each.subject not in subjects)
        self.known[cluster_id] = (*kept, *problems)

    def sighted(self, scope: str) -> Mapping[Identity, datetime]:
        self._fail()
        first = {past.scope: past.at for past in reversed(self.written)}
        return {name: at or first[where] for (where, name), at in self.born.items() if where == scope}

    def _fail(self) -> None:
        if self.error:
            raise self.error
