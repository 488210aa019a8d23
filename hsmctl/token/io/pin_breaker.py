"""The PIN breaker: after an HSM refuses a PIN, no process on this machine tries that PIN again.

Refusals are kept in the state folder, under a keyed fingerprint instead of the PIN. Only `hsmctl login reset`
clears them: hsmctl cannot know when a refused PIN has become valid.
"""

from __future__ import annotations

import fcntl
import json
import os
import secrets
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime
from functools import cached_property
from hashlib import sha256
from pathlib import Path
from typing import Any
from urllib.parse import quote, unquote

from hsmctl.base.clock import Clock
from hsmctl.base.command import Command
from hsmctl.base.documents import json_document, reading_fault
from hsmctl.base.errors import Conflict, Denied, LoginBlocked, PinRefused, Unreachable
from hsmctl.base.private_files import private_folder, set_aside, write_private
from hsmctl.base.text_format import instant
from hsmctl.token.login import Login, RefusedLogin
from hsmctl.token.rules.replica import Replica

VERSION = 1
"""The file format that this version reads and writes."""

TURN_SECONDS = 2.0
"""How long a login without an answer blocks the user's other logins; one slow HSM must not delay all others."""

FRESH_SECONDS = 5.0
"""After an accepted login, this process may make further logins in parallel for this long: the password may change."""

_LOOK_SECONDS = 0.01
KEY_BYTES = 32


@dataclass(frozen=True, slots=True)
class _Attempt:
    """The login that a refusal is stored for."""

    cluster_or_token: str
    user: str
    fingerprint: str

    @property
    def lock(self) -> str:
        """The lock file for this user's logins, independent of the PIN."""
        return f"login-{sha256(f'{self.cluster_or_token}/{self.user}'.encode()).hexdigest()[:16]}.lock"


class FileBreaker:
    """The refused logins of this machine."""

    def __init__(self, folder: Path, clock: Clock, *, turn: float = TURN_SECONDS) -> None:
        self._folder = folder
        self._path = folder / "breaker.json"
        self._clock = clock
        self._turn_seconds = turn
        self._accepted: dict[_Attempt, float] = {}

    @contextmanager
    def gate(self, replica: Replica, login: Login, deadline: float) -> Iterator[None]:
        """Allow one login, which is made inside the context. Until one is accepted, a user's logins run one at a time.

        Raises:
            Denied: This PIN was refused before.
            Unreachable: Other logins of the user took until the deadline.
        """
        cluster_or_token = replica.cluster_id or replica.name
        attempt = _Attempt(cluster_or_token, login.user, login.password.fingerprint(self._key))
        with self._user_lock(attempt, deadline):
            self._check(attempt, login)
            try:
                yield
            except PinRefused:
                login.password.was_refused = True
                self._store_refusal(attempt, replica)
                raise
            self._accepted[attempt] = self._clock.monotonic()
            self.outdate_others(cluster_or_token, login)

    def refused(self) -> tuple[RefusedLogin, ...]:
        """The refused logins, oldest first.

        Raises:
            Conflict: A newer hsmctl wrote the file, or the file is damaged.
        """
        with _errors_translated(self._path):
            listed = _parse_refused(self._path.read_bytes(), self._path) if self._path.exists() else ()
            return tuple(dict.fromkeys((*listed, *map(_marked, self._markers()))))

    def reset(self, logins: Sequence[RefusedLogin]) -> None:
        """Forget these refusals: each PIN may be tried once more."""
        with self._files_lock():
            self._write(tuple(each for each in self.refused() if each not in logins))

    def has_refused(self, cluster_id: str, login: Login) -> bool:
        """Whether the cluster has refused this password of the user."""
        return bool(self._refusals_of(cluster_id, login))

    def forget(self, cluster_id: str, login: Login) -> None:
        """Allow a password again that hsmctl has made the user's since it was refused."""
        if refusals := self._refusals_of(cluster_id, login):
            self.reset(refusals)

    def outdate_others(self, cluster_or_token: str, login: Login) -> None:
        """Note that this is the user's PIN now. The refused ones stay blocked, and are no longer a problem."""
        own_refusals = self._refusals_of(cluster_or_token, login)
        others = [known for known in self._of_user(cluster_or_token, login.user) if known not in own_refusals]
        if all(known.is_outdated for known in others):
            return
        with suppress(Unreachable), self._files_lock():  # a full disk must not undo a login
            self._write([replace(known, is_outdated=True) if known in others else known for known in self.refused()])

    def _of_user(self, cluster_or_token: str, user: str) -> list[RefusedLogin]:
        whose = (cluster_or_token, user.lower())
        return [known for known in self.refused() if (known.cluster_or_token, known.user.lower()) == whose]

    def _refusals_of(self, cluster_id: str, login: Login) -> list[RefusedLogin]:
        refusals = self._of_user(cluster_id, login.user)
        return [known for known in refusals if known.fingerprint == login.password.fingerprint(self._key)]

    @cached_property
    def _key(self) -> bytes:
        """The key of the fingerprints, created on first use. Without it, the file reveals nothing about a PIN.

        Raises:
            Conflict: It is lost, and with a new one a refused PIN would be tried again.
        """
        path = self._folder / "breaker.key"
        with self._files_lock():
            if path.exists() and len(key := path.read_bytes()) == KEY_BYTES:
                return key
            if refused := self.refused():
                why = "it is missing or damaged, so hsmctl cannot tell which PINs failed before"
                raise Conflict(
                    str(path), why, "correct the PIN, then run " + Command("login reset", refused[0].user, cluster=None)
                )
            if path.exists():
                set_aside(path)
            write_private(path, key := secrets.token_bytes(KEY_BYTES))
            return key

    def _check(self, attempt: _Attempt, login: Login) -> None:
        """Raise Denied if this PIN was refused before."""
        for known in self.refused():
            if _Attempt(known.cluster_or_token, known.user, known.fingerprint) == attempt:
                login.password.was_refused = True
                raise LoginBlocked(
                    f"user {known.user}",
                    f"this PIN was rejected at {instant(known.at)} by {known.replica}; hsmctl does not retry it, "
                    "to avoid a lockout",
                    "correct the PIN, or allow a retry with " + Command("login reset", known.user, cluster=None),
                )

    def _store_refusal(self, attempt: _Attempt, replica: Replica) -> None:
        """Store a refusal; on a full disk in the name of an empty file, which needs no space."""
        now = RefusedLogin(
            cluster_or_token=attempt.cluster_or_token,
            user=attempt.user,
            fingerprint=attempt.fingerprint,
            replica=replica.name,
            at=self._clock.now(),
        )
        with self._files_lock():
            try:
                self._write((*self.refused(), now))
            except OSError:
                parts = (
                    quote(part, safe="") for part in (now.cluster_or_token, now.user, now.fingerprint, now.replica)
                )
                (self._folder / "locks" / ",".join(("refused", *parts))).touch(0o600)

    def _markers(self) -> list[Path]:
        """The empty files that stand for refusals."""
        return sorted(self._folder.glob("locks/refused,*,*,*,*"))

    def _write(self, logins: Sequence[RefusedLogin]) -> None:
        rows = [_stored(each) for each in logins]
        document = {"v": VERSION, "refused": rows}
        if outdated := [position for position, login in enumerate(logins) if login.is_outdated]:
            document["outdated"] = outdated  # beside the rows, in which earlier releases allow no other field
        write_private(self._path, json.dumps(document, indent=1).encode())
        for marker in self._markers():
            marker.unlink()

    @contextmanager
    def _user_lock(self, attempt: _Attempt, deadline: float) -> Iterator[None]:
        """Lock the user's logins, unless this process has just seen the same login accepted."""
        with self._lock_file(attempt.lock) as descriptor:
            while not self._is_accepted(attempt) and not _locked(descriptor):
                if self._clock.monotonic() >= deadline:
                    raise Unreachable(
                        f"user {attempt.user}", "earlier logins of this user are still running", "try again"
                    )
                self._clock.sleep(_LOOK_SECONDS)
            with _unlocking_after(self._turn_seconds, descriptor):
                yield

    def _is_accepted(self, attempt: _Attempt) -> bool:
        then = self._accepted.get(attempt)
        return then is not None and self._clock.monotonic() - then < FRESH_SECONDS

    @contextmanager
    def _files_lock(self) -> Iterator[None]:
        """Lock the breaker's files for a short change."""
        with self._lock_file("breaker.lock") as descriptor, _errors_translated(self._path):
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            yield

    @contextmanager
    def _lock_file(self, name: str) -> Iterator[int]:
        with _errors_translated(self._path):
            path = private_folder(self._folder / "locks") / name
            descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            yield descriptor
        finally:
            os.close(descriptor)


def _locked(descriptor: int) -> bool:
    """Whether the lock was free; it is held afterwards."""
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


@contextmanager
def _unlocking_after(seconds: float, descriptor: int) -> Iterator[None]:
    """Release the lock after this many seconds, even if the work inside still runs."""
    timer = threading.Timer(seconds, fcntl.flock, (descriptor, fcntl.LOCK_UN))
    timer.daemon = True
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
        # The number of a closed descriptor is soon reused for another file.
        timer.join()


def _marked(marker: Path) -> RefusedLogin:
    """The refusal that an empty file stands for."""
    _, cluster_or_token, user, fingerprint, replica = map(unquote, marker.name.split(",", 4))
    at = datetime.fromtimestamp(marker.stat().st_mtime, UTC)
    return RefusedLogin(cluster_or_token=cluster_or_token, user=user, fingerprint=fingerprint, replica=replica, at=at)


def _stored(login: RefusedLogin) -> dict[str, str]:
    """A refusal as the file has it."""
    row = {**asdict(login), "at": login.at.isoformat()}
    del row["source"], row["is_outdated"]
    return {"realm": row.pop("cluster_or_token"), **row}


def _restored(stored: Mapping[str, Any], *, is_outdated: bool) -> RefusedLogin:
    row = {**stored, "is_outdated": is_outdated}
    return RefusedLogin(cluster_or_token=row.pop("realm"), at=datetime.fromisoformat(row.pop("at")), **row)


def _parse_refused(data: bytes, path: Path) -> tuple[RefusedLogin, ...]:
    """The refused logins in the file."""
    try:
        document = json_document(data)
        if document["v"] > VERSION:
            raise Conflict(
                str(path),
                f"its format is {document['v']}; this version of hsmctl supports up to {VERSION}",
                "update hsmctl",
            )
        outdated = document.get("outdated", ())
        return tuple(_restored(row, is_outdated=place in outdated) for place, row in enumerate(document["refused"]))
    except (KeyError, TypeError, ValueError) as error:
        raise Conflict(
            str(path),
            f"it is damaged, so failed logins are unknown: {reading_fault(error)}",
            Command("doctor", cluster=None),
        ) from error


@contextmanager
def _errors_translated(path: Path) -> Iterator[None]:
    """Raise Denied or Unreachable if the state folder cannot be used: without it, a refusal could not be stored."""
    try:
        yield
    except PermissionError as error:
        raise Denied(str(path), "no permission to read and write it", Command("doctor", cluster=None)) from error
    except OSError as error:
        raise Unreachable(str(path), error.strerror or str(error), Command("doctor", cluster=None)) from error
