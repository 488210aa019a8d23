"""The service behind the commands `team` and `journal`.

`Team` shows the shared state, breaks a lock, allows changes while the bucket is down, and verifies the journal, also a
local one.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.settings.hints import STATE_URL, config_set
from hsmctl.base.text_format import instant, pluralize
from hsmctl.connection import Service
from hsmctl.state.io.journal_lines import DAMAGE_ACCEPTED
from hsmctl.state.local_state import LocalState
from hsmctl.state.rules.chain import ACCEPTED, MachineChain
from hsmctl.state.rules.check_file import CHECKS
from hsmctl.state.shared_locks import TeamLock
from hsmctl.state.shared_state import SharedState
from hsmctl.sync.removing.holds import check_reason

OFFLINE_FOR = timedelta(hours=1)


@dataclass(frozen=True, slots=True, kw_only=True)
class TeamStatus:
    """A shared state as this machine sees it."""

    state: str
    """The S3 URL of the shared state."""
    machine: str
    """The name of this machine in the shared state."""
    kms_key: str | None
    """The key that encrypts the bucket; null if the bucket was not found to be private and encrypted."""
    locks: tuple[TeamLock, ...] | None
    """The locks, including expired ones; null if they could not be read."""
    machines: tuple[MachineChain, ...]
    """The machines that write to the journal."""
    unsent: int
    """The number of journal entries and checks that have not been uploaded yet."""
    offline_until: datetime | None
    """Until when this machine makes changes although the bucket fails."""

    def facts(self) -> list[tuple[str, str]]:
        """Return the status as pairs of label and text for display, without empty values."""
        facts = {
            "state": self.state,
            "bucket": f"private, encrypted with {self.kms_key}" if self.kms_key else "cannot be used",
            "this machine": self.machine,
            "locks": "unknown" if self.locks is None else f"{sum(not lock.expired for lock in self.locks)} held",
            "not sent": pluralize(self.unsent, "record") if self.unsent else "",
            "offline": f"allowed until {instant(self.offline_until)}" if self.offline_until else "",
        }
        return [(name, value) for name, value in facts.items() if value]


@dataclass(frozen=True, slots=True, kw_only=True)
class JournalVerification:
    """The result of checking the hashes of a journal."""

    journal: str
    records: int
    machines: tuple[MachineChain, ...]
    """Empty without a shared state."""
    problems: tuple[str, ...]
    accepted: tuple[str, ...]
    """When and why operators accepted earlier damage."""


class Team(Service):
    """Inspects and repairs the shared state of one context."""

    def status(self) -> tuple[TeamStatus, HsmctlError | None]:
        """Synchronize the shared state, and return its status and the error that blocks changes, if any."""
        shared = self._shared_state
        key = None
        locks = None
        try:
            key = shared.bucket.encryption_key()
            locks = shared.locks.all()
            shared.journal.synchronize()
            shared.history.flush()
        except HsmctlError as error:
            return self._status(key, locks), error
        return self._status(key, locks), None

    def unlock(self, target: str, reason: str) -> TeamLock:
        """Break the lock on a target, such as a cluster id, and return the lock.

        A holder that is still running stops before its next step. Raises Conflict if there is no such lock.
        """
        check_reason(reason)
        self.connection.check_may_write()
        return self._shared_state.locks.unlock(target, reason)

    def go_offline(self, reason: str) -> datetime:
        """Allow this machine to make changes while the bucket fails, and return when that expires.

        The journal's record is written on this machine, and uploaded when the bucket works again.
        """
        check_reason(reason)
        fields = {"reason": reason, "break_glass": self.connection.check_may_write()}
        self._shared_state.journal.append_later("offline", fields)
        until = self._shared_state.journal.clock.now() + OFFLINE_FOR
        self._shared_state.bucket.set_offline(until)
        return until

    def go_online(self) -> None:
        """Refuse changes again while the bucket fails."""
        self._shared_state.bucket.set_offline(None)

    def verify(self) -> JournalVerification:
        """Read the whole journal and check its hashes."""
        if isinstance(self.connection.state, LocalState):
            return _verify_file(self.connection.state)
        chain, records = self.connection.state.log.verify()
        return JournalVerification(
            journal=self.connection.state.bucket.url,
            records=len(records),
            machines=tuple(chain.machines.values()),
            problems=tuple(chain.problems[number] for number in sorted(chain.problems)),
            accepted=_describe_acceptances(records),
        )

    def accept(self, reason: str) -> JournalVerification:
        """Record that the damage of the shared journal is known, so that changes are possible again."""
        check_reason(reason)
        self.connection.check_may_write()
        shared = self._shared_state
        problems = self.verify().problems
        if not problems:
            raise Conflict("nothing to accept", "the journal is not damaged", Command("team status", cluster=None))
        shared.journal.accept(problems, reason)
        return self.verify()

    @property
    def _shared_state(self) -> SharedState:
        """The context's shared state; raises Conflict if the context has none."""
        if isinstance(self.connection.state, LocalState):
            hint = "name an S3 bucket (see hsmctl help team): " + config_set({"state": STATE_URL})
            raise Conflict(
                "no shared state is configured", "locks, holds and the journal exist only on this machine", hint
            )
        return self.connection.state

    def _status(self, key: str | None, locks: tuple[TeamLock, ...] | None) -> TeamStatus:
        shared = self._shared_state
        return TeamStatus(
            state=shared.bucket.url,
            machine=shared.machine,
            kms_key=key,
            locks=locks,
            machines=shared.log.machines(),
            unsent=len(shared.log.unsent()) + len(shared.copy.unsent(CHECKS)),
            offline_until=shared.bucket.offline_until(),
        )


def _verify_file(state: LocalState) -> JournalVerification:
    """Verify the journal file of a machine without a shared state.

    The cached summary is discarded first, so that every record is read again. `problems` is keyed by line number.
    """
    journal = state.journal
    journal.discard_summary()
    problems = {line: f"a line before line {line} was changed or deleted" for line in journal.broken()}
    problems |= {line: f"line {line} cannot be read" for line in journal.unreadable()}
    return JournalVerification(
        journal=str(journal.path),
        records=journal.summary().record_count,
        machines=(),
        problems=tuple(problems[line] for line in sorted(problems)),
        accepted=_describe_acceptances(journal.records()),
    )


def _describe_acceptances(records: Iterable[Mapping[str, object]]) -> tuple[str, ...]:
    """Return when, by whom and why damage was accepted, for each such record of the journal.

    A shared journal records that with the kind `ACCEPTED`, and a local one with `DAMAGE_ACCEPTED`. A record without a
    reason is attributed to `doctor --repair`.
    """
    return tuple(
        f"on {str(record['at'])[:10]} by {record.get('os_user')}: {record.get('reason', 'doctor --repair')}"
        for record in records
        if record["kind"] in (ACCEPTED, DAMAGE_ACCEPTED)
    )
