"""The history of checks in memory."""

from collections.abc import Callable, Mapping
from datetime import datetime
from threading import Lock

from hsmctl.base.errors import HsmctlError
from hsmctl.state.rules.earlier_releases import ProblemRow
from hsmctl.state.rules.observation import Memory
from hsmctl.state.rules.past_check import PastCheck
from hsmctl.token.rules.key import Identity

_TRANSACTION = Lock()


class MemoryHistory:
    """A history that can be made to fail."""

    def __init__(self) -> None:
        self.written: list[PastCheck] = []
        self.born: dict[tuple[str, Identity], datetime | None] = {}
        self.rows: dict[str, tuple[ProblemRow, ...]] = {}
        self.memories: dict[str, Memory] = {}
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
            gone = [place for place in self.born.copy() if place[0] == check.scope and place[1] not in keys]
            for place in gone:
                del self.born[place]

    def checks(self, scope: str | None, since: datetime) -> tuple[PastCheck, ...]:
        self._fail()
        return tuple(past for past in self.written if scope in (None, past.scope) and past.at >= since)

    def problem_rows(self, cluster_id: str) -> tuple[ProblemRow, ...]:
        self._fail()
        return self.rows.get(cluster_id, ())

    def memory(self, cluster_id: str) -> Memory:
        self._fail()
        return self.memories.get(cluster_id, Memory())

    def change_memory(self, cluster_id: str, change: Callable[[Memory], Memory]) -> Memory:
        with _TRANSACTION:
            self.memories[cluster_id] = change(self.memory(cluster_id))
            return self.memories[cluster_id]

    def sighted(self, scope: str) -> Mapping[Identity, datetime]:
        self._fail()
        first = {past.scope: past.at for past in reversed(self.written)}
        return {name: at or first[where] for (where, name), at in self.born.copy().items() if where == scope}

    def _fail(self) -> None:
        if self.error:
            raise self.error
