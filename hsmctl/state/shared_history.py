"""The sync checks of all machines of a team."""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from datetime import datetime
from fnmatch import filter as matching
from threading import Lock

from hsmctl.base.errors import Unreachable
from hsmctl.state.io.history_file import History
from hsmctl.state.io.state_copy import StateCopy
from hsmctl.state.rules.check_file import CHECKS, check_line, day_folder, packed, parse_check, scope_file, unpacked
from hsmctl.state.rules.past_check import KnownProblem, PastCheck
from hsmctl.state.shared_journal import NOT_SENT, OUT_OF_DATE, SharedJournal
from hsmctl.token.rules.key import Identity

_TRIES = 10
_LISTING_SECONDS = 5.0
"""How long one listing serves: `status` asks for the checks of every cluster."""

_logger = logging.getLogger("hsmctl.team")


class SharedHistory:
    """The checks of a team. A check is stored on this machine first, so a failing bucket fails no check."""

    def __init__(self, journal: SharedJournal, copy: StateCopy, local: History) -> None:
        self._journal = journal
        self._bucket = journal.bucket
        self._copy = copy
        self._local = local
        self._lock = Lock()
        self._listed: tuple[float, str, Mapping[str, str]] | None = None

    def record(self, check: PastCheck, keys: frozenset[Identity]) -> None:
        """Record a check for all machines, and for this one the keys that it found."""
        self._local.record(check, keys)
        self.queue([check])
        with self._bucket.optional(NOT_SENT):
            self.flush()

    def checks(self, scope: str | None, since: datetime) -> tuple[PastCheck, ...]:
        """The checks of a scope, or of all scopes, oldest first."""
        pattern = f"{CHECKS}*/{scope_file(scope)}"
        first = day_folder(since)
        with self._bucket.optional(OUT_OF_DATE):
            self._pull(pattern, first)
        shared = [check for key, body in self._copy.bodies(pattern, first).items() for check in _readable(key, body)]
        found = {(check.at, check.scope): check for check in (*shared, *self._local.checks(scope, since))}
        return tuple(found[name] for name in sorted(found) if found[name].at >= since)

    def sighted(self, scope: str) -> Mapping[Identity, datetime]:
        """When this machine first found the keys that still exist."""
        return self._local.sighted(scope)

    def problems(self, cluster_id: str) -> tuple[KnownProblem, ...]:
        """The problems of a cluster that this machine found and has not yet seen to be gone."""
        return self._local.problems(cluster_id)

    def replace_problems(self, cluster_id: str, subjects: Collection[str], problems: Sequence[KnownProblem]) -> None:
        """Replace this machine's problems of these subjects."""
        self._local.replace_problems(cluster_id, subjects, problems)

    def queue(self, checks: Iterable[PastCheck]) -> None:
        """Store checks on this machine until `flush` has sent them."""
        self._copy.queue(CHECKS, map(check_line, checks))

    def flush(self) -> None:
        """Send the queued checks, newest day first."""
        files: dict[str, dict[int, bytes]] = defaultdict(dict)
        for place, line in self._copy.unsent(CHECKS).items():
            if check := parse_check(line):
                files[day_folder(check.at) + scope_file(check.scope)][place] = line
        for key in sorted(files, reverse=True):
            self._add(key, set(files[key].values()))
            self._copy.mark_sent(files[key])

    def _add(self, key: str, lines: set[bytes]) -> None:
        for _ in range(_TRIES):
            found = self._bucket.get(key)
            there = set(unpacked(found.body)) if found else set()
            if lines <= there or self._bucket.put(key, packed(there | lines), found.version if found else None):
                return
        raise Unreachable(f"{self._bucket.url}/{key}", "too many machines are writing to it", "try again")

    def _pull(self, pattern: str, first: str) -> None:
        listed = self._listing(first)
        copied = self._copy.versions(pattern)
        for batch in self._bucket.batches([key for key in matching(listed, pattern) if listed[key] != copied.get(key)]):
            self._copy.keep(batch)

    def _listing(self, first: str) -> Mapping[str, str]:
        with self._lock:
            now = self._journal.clock.monotonic()
            if self._listed is None or now - self._listed[0] > _LISTING_SECONDS or first != self._listed[1]:
                self._listed = now, first, self._bucket.versions(CHECKS, first)
                self._journal.refresh()
                with self._bucket.optional(NOT_SENT):
                    self.flush()
            return self._listed[2]


def _readable(key: str, body: bytes) -> list[PastCheck]:
    checks = [parse_check(line) for line in unpacked(body)]
    if None in checks:
        _logger.warning("checks are missing: %s of the shared state is damaged", key)
    return [check for check in checks if check]
