"""Counts the logins that got no answer, because hsmctl was killed or gave up while a password was on its way.

The HSMs may have refused each of them, and five refusals lock a user. So a login is noted before its password is sent,
as an empty file, which a full disk still takes. Only passwords that are not known to be right are counted.
"""

import os
import secrets
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from urllib.parse import quote, unquote

from hsmctl.base.clock import Clock
from hsmctl.base.errors import HsmctlError, Interrupted, TimedOut, Unreachable, UsageError
from hsmctl.token.login import RefusedLogin
from hsmctl.token.rules.login_advice import MOST_UNANSWERED, NO_ANSWER, unanswered_error

_POLL_SECONDS = 0.05


class UnansweredLogins:
    """The notes of one state folder. A `login` stands for its cluster or token, its user and its fingerprint."""

    def __init__(self, folder: Path, clock: Clock) -> None:
        self._folder = folder
        self._clock = clock
        self._running: Counter[str] = Counter()

    @contextmanager
    def counting(self, login: RefusedLogin, deadline: float) -> Iterator[None]:
        """Count the login in the `with` block, unless it is answered.

        Raises Unreachable if too many had no answer. It first waits for those of this process.
        """
        name = _prefix(login)
        while len(self._notes(login)) >= MOST_UNANSWERED:
            if not self._running[name] or self._clock.monotonic() >= deadline:
                raise unanswered_error(login.user)
            self._clock.sleep(_POLL_SECONDS)
        note = self._folder / f"{name}{secrets.token_hex(4)}"
        note.touch(0o600)
        os.utime(note, (login.at.timestamp(),) * 2)
        self._running[name] += 1
        try:
            yield
        except HsmctlError as error:
            if is_answer(error):
                self.clear(login)
            elif not may_have_been_refused(error):
                note.unlink(missing_ok=True)
            raise
        else:
            self.clear(login)
        finally:
            self._running[name] -= 1

    def waiting(self) -> list[RefusedLogin]:
        """Return the passwords that wait for `login reset`."""
        notes: dict[tuple[str, ...], list[Path]] = {}
        for note in sorted(self._folder.glob("unanswered,*,*,*,*")):
            notes.setdefault(tuple(map(unquote, note.name.split(",")[1:4])), []).append(note)
        return [
            RefusedLogin(
                cluster_or_token=cluster_or_token,
                user=user,
                fingerprint=fingerprint,
                replica=NO_ANSWER,
                at=datetime.fromtimestamp(max(note.stat().st_mtime for note in own_notes), UTC),
                is_unanswered=True,
            )
            for (cluster_or_token, user, fingerprint), own_notes in notes.items()
            if len(own_notes) >= MOST_UNANSWERED
        ]

    def clear(self, login: RefusedLogin) -> None:
        """Forget the count of a password."""
        for note in self._notes(login):
            note.unlink(missing_ok=True)

    def _notes(self, login: RefusedLogin) -> list[Path]:
        return list(self._folder.glob(f"{_prefix(login)}*"))


def is_answer(error: HsmctlError) -> bool:
    """Return whether a login has ended with a reply of the HSMs."""
    return not isinstance(error, Unreachable | UsageError | Interrupted)


def may_have_been_refused(error: HsmctlError) -> bool:
    """Return whether the answer to a login was lost. The other failures say that it reached no HSM."""
    return isinstance(error, TimedOut | Interrupted) or error.is_answer_lost


def _prefix(login: RefusedLogin) -> str:
    parts = (login.cluster_or_token, login.user.lower(), login.fingerprint[:16])
    return ",".join(("unanswered", *(quote(part, safe="") for part in parts), ""))
