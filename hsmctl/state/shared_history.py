"""Shares the results of checks between the machines of a team, through its S3 bucket.

`SharedHistory` implements `History` for two kinds of data. Sync checks are queued locally and added to one file for
each day and *scope* (what was compared, usually a cluster). A cluster's observations are its `Memory`, which is one
object in the bucket. A machine merges its unsent ones into it with a conditional write.

Everything is stored on this machine first. While the bucket fails, commands warn and use the local data, and what is
unsent goes out with a later command. `with self._bucket.optional(...)` turns an error in its block into that warning.
"""

import logging
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import datetime, timedelta
from fnmatch import filter as matching
from functools import partial
from threading import Lock

from hsmctl.base.errors import Unreachable
from hsmctl.state.bucket_access import BucketFailed
from hsmctl.state.io.history_file import History
from hsmctl.state.io.state_copy import StateCopy
from hsmctl.state.rules.check_file import (
    CHECKS,
    check_line,
    compress_lines,
    day_folder,
    decompress_lines,
    parse_check,
    scope_file,
)
from hsmctl.state.rules.earlier_releases import ProblemRow
from hsmctl.state.rules.memory_file import memory_key, pack_memory, unpack_memory
from hsmctl.state.rules.notes import HOSTS_OF, without_notes
from hsmctl.state.rules.observation import NEVER, Memory, Observation, Topic
from hsmctl.state.rules.ownership import as_received, back_from_team, for_team, own_findings
from hsmctl.state.rules.past_check import PastCheck
from hsmctl.state.shared_journal import NOT_SENT, OUT_OF_DATE, SharedJournal
from hsmctl.token.rules.key import Identity

JOINED_AT = "joined at"
"""The note with the time at which this state folder was first used in the team; an earlier release's has none."""
_NEW_FOR = timedelta(hours=1)
_TRIES = 10
_LISTING_SECONDS = 5.0
"""How long a listing of the bucket is reused, because `status` asks for the checks of every cluster."""

_logger = logging.getLogger("hsmctl.team")


class SharedHistory:
    """The checks of a team. A check is stored on this machine first, so a failing bucket fails no check."""

    def __init__(self, journal: SharedJournal, copy: StateCopy, local: History, machine: Callable[[], str]) -> None:
        """Prepare the history; nothing is read yet.

        Args:
            journal: The team's journal, whose bucket and clock are used.
            copy: This machine's cache of the bucket's files, with the queue of unsent checks.
            local: This machine's own history.
            machine: Returns this machine's name in the team.
        """
        self._journal = journal
        self._bucket = journal.bucket
        self._copy = copy
        self._local = local
        self._machine = machine
        self._lock = Lock()
        self._cached_listing: tuple[float, str, Mapping[str, str]] | None = None

    def record(self, check: PastCheck, keys: frozenset[Identity]) -> None:
        """Store a check for the whole team. The keys that it found are stored on this machine only."""
        self._local.record(check, keys)
        self.queue([check])
        with self._bucket.optional(NOT_SENT):
            self.flush()

    def checks(self, scope: str | None, since: datetime) -> tuple[PastCheck, ...]:
        """Return the team's and this machine's checks of a scope, or of all scopes for None, oldest first."""
        pattern = f"{CHECKS}*/{scope_file(scope)}"
        first_folder = day_folder(since)
        with self._bucket.optional(OUT_OF_DATE):
            self._pull(pattern, first_folder)
        shared = [
            check
            for key, body in self._copy.bodies(pattern, first_folder).items()
            for check in _parse_checks(key, body)
        ]
        unique_checks = {(check.at, check.scope): check for check in (*shared, *self._local.checks(scope, since))}
        return tuple(
            unique_checks[time_and_scope]
            for time_and_scope in sorted(unique_checks)
            if unique_checks[time_and_scope].at >= since
        )

    def sighted(self, scope: str) -> Mapping[Identity, datetime]:
        """Return, for each key that still exists, when this machine first found it."""
        return self._local.sighted(scope)

    def problem_rows(self, cluster_id: str) -> tuple[ProblemRow, ...]:
        """Return the problems that earlier releases have stored on this machine."""
        return self._local.problem_rows(cluster_id)

    def memory(self, cluster_id: str) -> Memory:
        """Return the team's observations of a cluster with this machine's unsent ones, and try to send those.

        While the bucket fails, this machine's copy is returned.
        """
        local_memory = self._local.memory(cluster_id)
        # This id stands for a context's hosts and not for a cluster; that data is not shared.
        if cluster_id.startswith(HOSTS_OF):
            return local_memory
        try:
            team_memory, version = self._fetch(cluster_id)
        except BucketFailed as error:
            self._bucket.warn(OUT_OF_DATE, error)
            return local_memory
        memory = self._merge(team_memory, local_memory)
        if memory != local_memory:
            self._keep_copy(cluster_id, team_memory)
        self._send(cluster_id, memory, version)
        return memory

    def change_memory(self, cluster_id: str, change: Callable[[Memory], Memory]) -> Memory:
        """Apply `change` to the merged observations, store the result on this machine, and send the new ones."""
        if cluster_id.startswith(HOSTS_OF):
            return self._local.change_memory(cluster_id, change)
        try:
            team_memory, version = self._fetch(cluster_id)
        except BucketFailed as error:
            self._bucket.warn(NOT_SENT, error)
            return self._local.change_memory(cluster_id, change)
        memory = self._local.change_memory(cluster_id, lambda own: change(self._merge(team_memory, own)))
        if any(map(_has_connected, memory.observations)):
            self._copy.set_note_if_absent(_connected_note(cluster_id), "yes")
        self._send(cluster_id, memory, version)
        return memory

    def _new_until(self, cluster_id: str) -> datetime:
        """Return until when this machine's observations of a cluster come from a new state folder."""
        joined_at = self._copy.note(JOINED_AT)
        if not joined_at or self._copy.note(_connected_note(cluster_id)):
            return NEVER
        return datetime.fromisoformat(joined_at) + _NEW_FOR

    def _fetch(self, cluster_id: str) -> tuple[Memory | None, str | None]:
        """Return the team's observations (None if missing or damaged) and their object's version (None if missing)."""
        stored = self._bucket.get(memory_key(cluster_id))
        if stored is None:
            return None, None
        try:
            return unpack_memory(stored.body), stored.version
        except ValueError:
            _logger.warning("problems may be missing: %s of the shared state is damaged", memory_key(cluster_id))
            return None, stored.version

    def _send(self, cluster_id: str, memory: Memory, version: str | None) -> None:
        """Write the observations to the bucket if some are unsent; what is private to this machine stays here.

        If the object no longer has `version`, another machine was first, and its observations are merged in before the
        next try.
        """
        if all(observation.is_sent or observation.is_private for observation in memory.observations):
            return
        key = memory_key(cluster_id)
        with self._bucket.optional(NOT_SENT):
            machine = self._machine()
            new_until = self._new_until(cluster_id)
            for _ in range(_TRIES):
                shared = tuple(
                    replace(
                        for_team(observation, machine, is_new=observation.at < new_until),
                        is_sent=True,
                        is_received=False,
                    )
                    for observation in memory.observations
                    if not observation.is_private
                )
                # `rows_until` says how far this machine's old data is converted, so the team's copy has none.
                sent = replace(memory, observations=shared, rows_until=NEVER)
                if self._bucket.put(key, pack_memory(sent), version):
                    self._keep_copy(cluster_id, sent)
                    return
                team, version = self._fetch(cluster_id)
                memory = self._merge(team, memory)
            raise Unreachable(f"{self._bucket.url}/{key}", "too many machines are writing to it", "try again")

    def _keep_copy(self, cluster_id: str, team: Memory | None) -> None:
        with suppress(Unreachable):  # the bucket has them
            self._local.change_memory(cluster_id, partial(self._merge, team))

    def _merge(self, team: Memory | None, local_memory: Memory) -> Memory:
        return _merge_memories(team, local_memory, self._machine)

    def queue(self, checks: Iterable[PastCheck]) -> None:
        """Store checks on this machine until `flush` has sent them."""
        self._copy.queue(CHECKS, map(check_line, checks))

    def flush(self) -> None:
        """Send the queued checks, newest day first."""
        files: dict[str, dict[int, bytes]] = defaultdict(dict)
        for queue_id, line in self._copy.unsent(CHECKS).items():
            if check := parse_check(line):
                files[day_folder(check.at) + scope_file(check.scope)][queue_id] = line
        for key in sorted(files, reverse=True):
            self._add_lines(key, set(files[key].values()))
            self._copy.mark_sent(files[key])

    def _add_lines(self, key: str, lines: set[bytes]) -> None:
        """Add lines to a file of checks in the bucket, and retry if another machine writes it at the same time."""
        for _ in range(_TRIES):
            stored = self._bucket.get(key)
            stored_lines = set(decompress_lines(stored.body)) if stored else set()
            if lines <= stored_lines or self._bucket.put(
                key, compress_lines(stored_lines | lines), stored.version if stored else None
            ):
                return
        raise Unreachable(f"{self._bucket.url}/{key}", "too many machines are writing to it", "try again")

    def _pull(self, pattern: str, first: str) -> None:
        """Download the files of checks that match `pattern` and have changed, from the day folder `first` on."""
        listed = self._listing(first)
        copied = self._copy.versions(pattern)
        for batch in self._bucket.batches([key for key in matching(listed, pattern) if listed[key] != copied.get(key)]):
            self._copy.keep(batch)

    def _listing(self, first: str) -> Mapping[str, str]:
        """Return the versions of the bucket's files of checks, from the day folder `first` on.

        Each new listing is also an occasion to synchronize the journal and send the queued checks.
        """
        with self._lock:
            now = self._journal.clock.monotonic()
            if (
                self._cached_listing is None
                or now - self._cached_listing[0] > _LISTING_SECONDS
                or first != self._cached_listing[1]
            ):
                self._cached_listing = now, first, self._bucket.versions(CHECKS, first)
                self._journal.refresh()
                with self._bucket.optional(NOT_SENT):
                    self.flush()
            return self._cached_listing[2]


def _merge_memories(team: Memory | None, local_memory: Memory, machine: Callable[[], str]) -> Memory:
    """Return the team's observations with this machine's unsent ones, and with the findings that it keeps to itself.

    They are sorted by `position`, an observation's time moved past all that were stored before it, because the
    machines' clocks differ.

    If `team` is None, because its object is missing or damaged, all local observations are marked to be sent again.
    """
    if team is None:
        return replace(
            local_memory,
            observations=tuple(replace(observation, is_sent=False) for observation in local_memory.observations),
        )
    arrived = set(map(_identity, team.observations))
    made_here = {
        _identity(observation): observation for observation in local_memory.observations if not observation.is_received
    }
    merged = []
    for observation in team.observations:
        if own := made_here.get(_identity(observation)):
            merged.append(back_from_team(observation, own))
        else:
            merged.append(as_received(observation, machine))
    for observation in local_memory.observations:
        if _identity(observation) in arrived:
            continue
        if not observation.is_sent:
            merged.append(observation)
        elif not observation.is_received and (findings := own_findings(observation)):  # a colleague has dropped it
            merged.append(replace(without_notes(observation), findings=findings, is_private=True))
    observations = tuple(sorted(merged, key=lambda observation: observation.position))
    return replace(local_memory, observations=observations, check_times=team.check_times | local_memory.check_times)


def _connected_note(cluster_id: str) -> str:
    return f"connected to {cluster_id}"


def _has_connected(observation: Observation) -> bool:
    """Return whether this machine has read the users of every HSM, or has passed a connection test."""
    topics = {subject.topic for subject in observation.scope.subjects}
    has_passed_probe = Topic.PROBE in topics and not observation.findings
    return not observation.is_received and (Topic.USERS in topics or has_passed_probe)


def _identity(observation: Observation) -> Hashable:
    return observation.position, observation.at, observation.scope


def _parse_checks(key: str, body: bytes) -> list[PastCheck]:
    """Return the checks in a file, and warn if some of its lines are damaged."""
    checks = [parse_check(line) for line in decompress_lines(body)]
    if None in checks:
        _logger.warning("checks are missing: %s of the shared state is damaged", key)
    return [check for check in checks if check]
