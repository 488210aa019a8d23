"""The sync checks and observations of all machines of a team."""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from fnmatch import filter as matching
from functools import partial
from threading import Lock

from hsmctl.base.errors import Unreachable
from hsmctl.state.bucket_access import BucketFailed
from hsmctl.state.host_targets import HOSTS_OF
from hsmctl.state.io.history_file import History
from hsmctl.state.io.state_copy import StateCopy
from hsmctl.state.rules.check_file import CHECKS, check_line, day_folder, packed, parse_check, scope_file, unpacked
from hsmctl.state.rules.earlier_releases import ProblemRow
from hsmctl.state.rules.memory_file import memory_key, pack_memory, unpack_memory
from hsmctl.state.rules.observation import NEVER, Memory
from hsmctl.state.rules.past_check import PastCheck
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

    def problem_rows(self, cluster_id: str) -> tuple[ProblemRow, ...]:
        """The problems that earlier releases have stored on this machine."""
        return self._local.problem_rows(cluster_id)

    def memory(self, cluster_id: str) -> Memory:
        """The team's observations and those not sent yet; while the bucket fails, this machine's copy."""
        own = self._local.memory(cluster_id)
        if cluster_id.startswith(HOSTS_OF):
            return own
        try:
            team, version = self._fetch(cluster_id)
        except BucketFailed as error:
            self._bucket.warn(OUT_OF_DATE, error)
            return own
        memory = _merged(team, own)
        if memory != own:
            self._keep_copy(cluster_id, team)
        self._send(cluster_id, memory, version)
        return memory

    def change_memory(self, cluster_id: str, change: Callable[[Memory], Memory]) -> Memory:
        """Change the observations on this machine, and send the new ones."""
        if cluster_id.startswith(HOSTS_OF):
            return self._local.change_memory(cluster_id, change)
        try:
            team, version = self._fetch(cluster_id)
        except BucketFailed as error:
            self._bucket.warn(NOT_SENT, error)
            return self._local.change_memory(cluster_id, change)
        memory = self._local.change_memory(cluster_id, lambda own: change(_merged(team, own)))
        self._send(cluster_id, memory, version)
        return memory

    def _fetch(self, cluster_id: str) -> tuple[Memory | None, str | None]:
        """The team's observations, unless they are missing or damaged, and the version of their object."""
        stored = self._bucket.get(memory_key(cluster_id))
        if stored is None:
            return None, None
        try:
            return unpack_memory(stored.body), stored.version
        except ValueError:
            _logger.warning("problems may be missing: %s of the shared state is damaged", memory_key(cluster_id))
            return None, stored.version

    def _send(self, cluster_id: str, memory: Memory, version: str | None) -> None:
        if all(look.is_sent or look.is_private for look in memory.observations):
            return
        key = memory_key(cluster_id)
        with self._bucket.optional(NOT_SENT):
            for _ in range(_TRIES):
                shared = tuple(replace(look, is_sent=True) for look in memory.observations if not look.is_private)
                sent = replace(memory, observations=shared, rows_until=NEVER)
                if self._bucket.put(key, pack_memory(sent), version):
                    self._keep_copy(cluster_id, sent)
                    return
                team, version = self._fetch(cluster_id)
                memory = _merged(team, memory)
            raise Unreachable(f"{self._bucket.url}/{key}", "too many machines are writing to it", "try again")

    def _keep_copy(self, cluster_id: str, team: Memory | None) -> None:
        with suppress(Unreachable):  # the bucket has them
            self._local.change_memory(cluster_id, partial(_merged, team))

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


def _merged(team: Memory | None, own: Memory) -> Memory:
    """The team's observations with this machine's unsent ones. If the team has none, all are sent again."""
    if team is None:
        return replace(own, observations=tuple(replace(look, is_sent=False) for look in own.observations))
    arrived = {(look.position, look.at, look.scope) for look in team.observations}
    unsent = [
        look for look in own.observations if not look.is_sent and (look.position, look.at, look.scope) not in arrived
    ]
    observations = tuple(sorted((*team.observations, *unsent), key=lambda look: look.position))
    return replace(own, observations=observations, check_times=team.check_times | own.check_times)


def _readable(key: str, body: bytes) -> list[PastCheck]:
    checks = [parse_check(line) for line in unpacked(body)]
    if None in checks:
        _logger.warning("checks are missing: %s of the shared state is damaged", key)
    return [check for check in checks if check]
