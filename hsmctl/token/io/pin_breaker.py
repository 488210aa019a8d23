"""A circuit breaker for PINs: after an HSM refuses a PIN, no process on this machine tries that PIN again.

Five wrong logins lock a CloudHSM user, so every login to a token runs inside `FileBreaker.gate`. A user's logins also
take turns until one is accepted, or parallel logins would use up all attempts at once.

Refusals are kept in the state folder, under a keyed fingerprint instead of the PIN. hsmctl cannot know when a refused
PIN has become valid, so a refusal stays until `hsmctl login reset`, or until hsmctl itself sets that password.
"""

import fcntl
import json
import os
import secrets
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime
from functools import cached_property
from hashlib import sha256
from pathlib import Path
from urllib.parse import quote, unquote

from hsmctl.base.clock import Clock
from hsmctl.base.command import Command
from hsmctl.base.documents import json_document
from hsmctl.base.errors import Conflict, Denied, LoginBlocked, PinRefused, Unreachable
from hsmctl.base.private_files import is_present, private_folder, set_aside, write_private
from hsmctl.base.secret import Secret
from hsmctl.base.text_format import instant
from hsmctl.base.typed_json import StoredForm, read_member
from hsmctl.token.io.unanswered_logins import UnansweredLogins
from hsmctl.token.login import Login, RefusedLogin
from hsmctl.token.rules.login_advice import unknown_refusal
from hsmctl.token.rules.replica import Replica

VERSION = 1
"""The file format that this version reads and writes."""

TURN_SECONDS = 2.0
"""How long a login without an answer blocks the user's other logins; one slow HSM must not delay all others."""

FRESH_SECONDS = 5.0
"""For this long after an accepted login, the process may repeat it in parallel. The time is short because the password
may change."""

_POLL_SECONDS = 0.01
KEY_BYTES = 32
_REFUSAL = StoredForm(RefusedLogin, names={"cluster_or_token": "realm"}, is_closed=True)


@dataclass(frozen=True, slots=True)
class _LoginIdentity:
    """Identifies a login: where, as which user, and with which PIN."""

    cluster_or_token: str
    user: str
    fingerprint: str

    @property
    def lock(self) -> str:
        """The name of the lock file for this user's logins, whatever the PIN."""
        return f"login-{sha256(f'{self.cluster_or_token}/{self.user}'.encode()).hexdigest()[:16]}.lock"

    @property
    def accepted(self) -> str:
        """The name of the empty file whose time is that of the last accepted login with this PIN."""
        owner = sha256(f"{self.cluster_or_token}/{self.user.lower()}".encode()).hexdigest()[:16]
        return f"accepted-{owner}-{self.fingerprint[:16]}"


class FileBreaker:
    """Records refused logins in the state folder of this machine, and blocks their repetition."""

    def __init__(self, folder: Path, clock: Clock, *, turn: float = TURN_SECONDS) -> None:
        """Prepare the breaker in the state folder.

        Args:
            turn: The seconds after which a login without an answer no longer blocks the user's other logins.
        """
        self._folder = folder
        self._path = folder / "breaker.json"
        self._clock = clock
        self._turn_seconds = turn
        self._accepted: dict[_LoginIdentity, float] = {}
        self._unanswered = UnansweredLogins(folder / "locks", clock)

    @contextmanager
    def gate(self, replica: Replica, login: Login, deadline: float) -> Iterator[None]:
        """Wrap one login, and record its result. Until one is accepted, a user's logins run one at a time.

        If the `with` block raises PinRefused, the PIN is stored as refused. A refusal applies to the whole cluster,
        whose HSMs share their users, or to the token if that has no cluster.

        Raises LoginBlocked if this PIN was refused before, and Unreachable if other logins of the user take until the
        deadline.

        Args:
            replica: The HSM or token that is logged in to.
        """
        cluster_or_token = replica.cluster_id or replica.name
        attempt = _LoginIdentity(cluster_or_token, login.user, login.password.fingerprint(self._fingerprint_key))
        with self._user_lock(attempt, deadline):
            self._raise_if_refused(attempt, login)
            try:
                yield
            except PinRefused as error:
                login.password.was_refused = True
                self._store_refusal(attempt, replica, error.unknown_message)
                raise
            self._accepted[attempt] = self._clock.monotonic()
            self._note_accepted(attempt, login.password)
            self.outdate_others(cluster_or_token, login)

    @contextmanager
    def counting(
        self, cluster_or_token: str, login: Login, deadline: float, *, has_worked_elsewhere: bool = False
    ) -> Iterator[None]:
        """Inside `gate`, count a login until it is answered, unless its password is typed or known to be right.

        Raises Unreachable if too many in a row have had no answer.
        """
        if login.password.source is None or has_worked_elsewhere or self.knows_password(cluster_or_token, login):
            yield
            return
        with ExitStack() as stack:
            with _state_errors(self._path):
                stack.enter_context(self._unanswered.counting(self._record_of(cluster_or_token, login), deadline))
            yield

    def knows_password(self, cluster_or_token: str, login: Login) -> bool:
        """Return whether this password was accepted from this machine, or hsmctl has set it here."""
        return bool(self.accepted_at(cluster_or_token, login)) or self._set_note(cluster_or_token, login).exists()

    def _set_note(self, cluster_or_token: str, login: Login) -> Path:
        attempt = _LoginIdentity(cluster_or_token, login.user, login.password.fingerprint(self._fingerprint_key))
        return self._folder / "locks" / attempt.accepted.replace("accepted", "set", 1)

    def _record_of(self, cluster_or_token: str, login: Login) -> RefusedLogin:
        fingerprint = login.password.fingerprint(self._fingerprint_key)
        return RefusedLogin(
            cluster_or_token=cluster_or_token,
            user=login.user,
            fingerprint=fingerprint,
            replica="",
            at=self._clock.now(),
        )

    def unanswered_logins(self) -> list[RefusedLogin]:
        """Return the passwords that wait because their logins got no answer."""
        with _state_errors(self._path):
            return self._unanswered.waiting()

    def refused_logins(self) -> tuple[RefusedLogin, ...]:
        """Return the refused logins, oldest first.

        Raises Conflict if a newer hsmctl wrote the file, or if it is damaged.
        """
        with _state_errors(self._path):
            listed = _parse_refused(self._path.read_bytes(), self._path) if is_present(self._path) else ()
            return tuple(dict.fromkeys((*listed, *map(_parse_marker, self._markers()))))

    def reset(self, logins: Sequence[RefusedLogin]) -> None:
        """Forget these refusals: each PIN may be tried once more."""
        with self._files_lock():
            for login in logins:
                self._unanswered.clear(login)
            self._write(tuple(refusal for refusal in self.refused_logins() if refusal not in logins))

    def has_refused(self, cluster_id: str, login: Login) -> bool:
        """Return whether the cluster has refused this password of the user."""
        return bool(self._refusals_of_pin(cluster_id, login))

    def last_accepted(self, cluster_id: str, user: str) -> datetime | None:
        """Return when the cluster last accepted any password of a user from this machine; None if that is not known."""
        with _state_errors(self._path):
            notes = (self._folder / "locks").glob(_LoginIdentity(cluster_id, user, "").accepted + "*")
            return max((datetime.fromtimestamp(note.stat().st_mtime, UTC) for note in notes), default=None)

    def accepted_at(self, cluster_id: str, login: Login) -> datetime | None:
        """Return when the cluster last accepted this password from this machine; None if that is not known."""
        attempt = _LoginIdentity(cluster_id, login.user, login.password.fingerprint(self._fingerprint_key))
        with suppress(OSError):
            return datetime.fromtimestamp((self._folder / "locks" / attempt.accepted).stat().st_mtime, UTC)
        return None

    def _note_accepted(self, attempt: _LoginIdentity, password: Secret) -> None:
        """Note the time of a login. A typed password gets no fingerprint, against which guesses could be tested."""
        path = self._folder / "locks" / attempt.accepted
        now = self._clock.now().timestamp()
        with suppress(OSError):  # a full disk must not undo a login
            if password.source is None and not password.is_generated:
                path.unlink(missing_ok=True)  # earlier releases noted it
                path = path.with_name(replace(attempt, fingerprint="typed").accepted)
            path.touch(0o600)
            os.utime(path, (now, now))

    def forget(self, cluster_id: str, login: Login) -> None:
        """Unblock a refused password, after hsmctl has set it as the user's password."""
        if refusals := self._refusals_of_pin(cluster_id, login):
            self.reset(refusals)

    def note_set(self, cluster_id: str, login: Login) -> None:
        """Note that hsmctl has set a password. A typed one gets no fingerprint, and is never counted."""
        if login.password.source or login.password.is_generated:
            with suppress(OSError, Unreachable, Denied, Conflict):  # it is then counted like any other
                self._set_note(cluster_id, login).touch(0o600)
                self._unanswered.clear(self._record_of(cluster_id, login))

    def outdate_others(self, cluster_or_token: str, login: Login) -> None:
        """Mark the user's other refused PINs as outdated, because `login` has the current one.

        They stay blocked, but are no longer reported as a problem.
        """
        own_refusals = self._refusals_of_pin(cluster_or_token, login)
        others = [
            refusal for refusal in self._refusals_of_user(cluster_or_token, login.user) if refusal not in own_refusals
        ]
        if all(refusal.is_outdated for refusal in others):
            return
        with suppress(Unreachable), self._files_lock():  # a full disk must not undo a login
            self._write(
                [
                    replace(refusal, is_outdated=True) if refusal in others else refusal
                    for refusal in self.refused_logins()
                ]
            )

    def _refusals_of_user(self, cluster_or_token: str, user: str) -> list[RefusedLogin]:
        owner = (cluster_or_token, user.lower())
        return [
            refusal for refusal in self.refused_logins() if (refusal.cluster_or_token, refusal.user.lower()) == owner
        ]

    def _refusals_of_pin(self, cluster_id: str, login: Login) -> list[RefusedLogin]:
        refusals = self._refusals_of_user(cluster_id, login.user)
        return [
            refusal for refusal in refusals if refusal.fingerprint == login.password.fingerprint(self._fingerprint_key)
        ]

    @cached_property
    def _fingerprint_key(self) -> bytes:
        """The HMAC key of the fingerprints, created on first use. Without it, they reveal nothing.

        Raises Conflict if it is lost while refusals exist, because with a new key a refused PIN would be tried again.
        """
        path = self._folder / "breaker.key"
        with self._files_lock():
            if path.exists() and len(key := path.read_bytes()) == KEY_BYTES:
                return key
            if refused := self.refused_logins():
                why = "it is missing or damaged, so hsmctl cannot tell which PINs failed before"
                raise Conflict(
                    str(path), why, "correct the PIN, then run " + Command("login reset", refused[0].user, cluster=None)
                )
            if path.exists():
                set_aside(path)
            write_private(path, key := secrets.token_bytes(KEY_BYTES))
            return key

    def _raise_if_refused(self, attempt: _LoginIdentity, login: Login) -> None:
        """Raise Denied if this PIN was refused before."""
        for refusal in self._refusals_of_user(attempt.cluster_or_token, attempt.user):
            if refusal.fingerprint == attempt.fingerprint:
                login.password.was_refused = True
                if message := refusal.unknown_message:
                    raise LoginBlocked(*unknown_refusal(refusal.user, message), unknown_message=message)
                raise LoginBlocked(
                    f"user {refusal.user}",
                    f"this PIN was rejected at {instant(refusal.at)} by {refusal.replica}; hsmctl does not retry it, "
                    "to avoid a lockout",
                    "correct the PIN, or allow a retry with " + Command("login reset", refusal.user, cluster=None),
                )

    def _store_refusal(self, attempt: _LoginIdentity, replica: Replica, unknown_message: str) -> None:
        """Store a refusal. On a full disk it goes into the name of an empty marker file instead."""
        refusal = RefusedLogin(
            cluster_or_token=attempt.cluster_or_token,
            user=attempt.user,
            fingerprint=attempt.fingerprint,
            replica=replica.name,
            at=self._clock.now(),
            unknown_message=unknown_message,
        )
        with self._files_lock():
            try:
                self._write((*self.refused_logins(), refusal))
            except OSError:
                parts = (
                    quote(part, safe="")
                    for part in (refusal.cluster_or_token, refusal.user, refusal.fingerprint, refusal.replica)
                )
                (self._folder / "locks" / ",".join(("refused", *parts))).touch(0o600)

    def _markers(self) -> list[Path]:
        """Return the empty marker files whose names record refusals."""
        return sorted(self._folder.glob("locks/refused,*,*,*,*"))

    def _write(self, logins: Sequence[RefusedLogin]) -> None:
        """Replace the file with these refusals, and delete the marker files, which it now supersedes."""
        rows = [_encode_refusal(login) for login in logins]
        document = {"v": VERSION, "refused": rows}
        if outdated := [position for position, login in enumerate(logins) if login.is_outdated]:
            document["outdated"] = outdated
        if any(login.unknown_message for login in logins):
            document["messages"] = [login.unknown_message for login in logins]
        write_private(self._path, json.dumps(document, indent=1).encode())
        for marker in self._markers():
            marker.unlink()

    @contextmanager
    def _user_lock(self, attempt: _LoginIdentity, deadline: float) -> Iterator[None]:
        """Lock the user's logins, unless this process has just seen the same login accepted."""
        with self._lock_file(attempt.lock) as descriptor:
            while not self._is_accepted(attempt) and not _try_lock(descriptor):
                if self._clock.monotonic() >= deadline:
                    raise Unreachable(
                        f"user {attempt.user}", "earlier logins of this user are still running", "try again"
                    )
                self._clock.sleep(_POLL_SECONDS)
            with _unlock_after(self._turn_seconds, descriptor):
                yield

    def _is_accepted(self, attempt: _LoginIdentity) -> bool:
        accepted_at = self._accepted.get(attempt)
        return accepted_at is not None and self._clock.monotonic() - accepted_at < FRESH_SECONDS

    @contextmanager
    def _files_lock(self) -> Iterator[None]:
        """Lock the breaker's files for a short change."""
        with self._lock_file("breaker.lock") as descriptor, _state_errors(self._path):
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            yield

    @contextmanager
    def _lock_file(self, name: str) -> Iterator[int]:
        with _state_errors(self._path):
            path = private_folder(self._folder / "locks") / name
            descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            yield descriptor
        finally:
            os.close(descriptor)


def _try_lock(descriptor: int) -> bool:
    """Take the lock if it is free, and return whether that succeeded."""
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


@contextmanager
def _unlock_after(seconds: float, descriptor: int) -> Iterator[None]:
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


def _parse_marker(marker: Path) -> RefusedLogin:
    """Return the refusal that the name of a marker file records."""
    _, cluster_or_token, user, fingerprint, replica = map(unquote, marker.name.split(",", 4))
    at = datetime.fromtimestamp(marker.stat().st_mtime, UTC)
    return RefusedLogin(cluster_or_token=cluster_or_token, user=user, fingerprint=fingerprint, replica=replica, at=at)


def _encode_refusal(login: RefusedLogin) -> dict[str, str]:
    """Convert a refusal to its row in the file, where `cluster_or_token` is called `realm`."""
    row = {**asdict(login), "at": login.at.isoformat()}
    del row["source"], row["is_outdated"], row["is_unanswered"], row["unknown_message"]
    return {"realm": row.pop("cluster_or_token"), **row}


def _parse_refused(data: bytes, path: Path) -> tuple[RefusedLogin, ...]:
    """Parse the content of the file, or raise Conflict if it is damaged or of a newer format."""
    try:
        document = json_document(data)
        if read_member(document, "v", int) > VERSION:
            raise Conflict(
                str(path),
                f"its format is {document['v']}; this version of hsmctl supports up to {VERSION}",
                "update hsmctl",
            )
        outdated = read_member(document, "outdated", list[int], default=[])
        messages = dict(enumerate(read_member(document, "messages", list[str], default=[])))
        return tuple(
            replace(login, unknown_message=messages.get(index, ""), is_outdated=index in outdated)
            for index, login in enumerate(read_member(document, "refused", list[RefusedLogin], _REFUSAL))
        )
    except ValueError as error:
        raise Conflict(
            str(path),
            f"it is damaged, so failed logins are unknown: {error}",
            Command("doctor", cluster=None),
        ) from error


@contextmanager
def _state_errors(path: Path) -> Iterator[None]:
    """Raise Denied or Unreachable if the state folder cannot be used: without it, a refusal could not be stored."""
    try:
        yield
    except PermissionError as error:
        raise Denied(str(path), "no permission to read and write it", Command("doctor", cluster=None)) from error
    except OSError as error:
        raise Unreachable(str(path), error.strerror or str(error), Command("doctor", cluster=None)) from error
