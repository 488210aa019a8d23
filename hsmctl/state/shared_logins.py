"""Shares refused passwords with a team, so that many machines together do not lock an HSM user.

Five failed logins lock a user. On one machine the *breaker* (`FileBreaker`) remembers a refused password and does not
try it again. But CI runners start with an empty state folder: five of them with an outdated password would lock the
user. So such a machine first announces its login in the bucket, and the others wait for the answer. After a refusal
they do not try.

The bucket has one object for each cluster, user and *source* (where the password is stored, such as a secret in Secrets
Manager). It lies below `checks/`, where even the viewer role may write, and nothing in it is derived from the password.
A new version of the source, or `login reset`, allows another try. A machine that has had its own answer for a source
relies on its breaker.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from datetime import timedelta
from enum import StrEnum
from functools import partial
from hashlib import sha256
from pathlib import Path
from secrets import token_hex

from hsmctl.base.clock import Clock
from hsmctl.base.command import Command
from hsmctl.base.documents import json_document
from hsmctl.base.errors import HsmctlError, PinRefused, SourceBlocked, Unreachable
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings.loader import config_path
from hsmctl.state.bucket_access import BucketAccess, BucketFailed
from hsmctl.state.io.s3_bucket import BucketObject
from hsmctl.state.io.state_copy import StateCopy
from hsmctl.state.local_logins import LOCKOUT_RISK
from hsmctl.state.rules.check_file import CHECKS
from hsmctl.token.io.pin_breaker import FRESH_SECONDS, FileBreaker
from hsmctl.token.login import Login, RefusedLogin
from hsmctl.token.rules.replica import Replica

_FOLDER = f"{CHECKS}logins/"
_ANNOUNCEMENT_LIFE = timedelta(seconds=30)
"""How long an announced login keeps other machines waiting. It expires because its process may have been killed."""
_POLL_SECONDS = 0.3
_TRIES = 10
_NOT_SHARED = "passwords that were refused on other machines may be tried again"

_logger = logging.getLogger("hsmctl.team")


class _Result(StrEnum):
    TRYING = "trying"
    NO_ANSWER = "no answer"
    ACCEPTED = "accepted"
    REFUSED = "refused"
    RESET = "reset"


@dataclass(frozen=True, slots=True)
class _SharedLogin:
    """A login with the password from one source, as the bucket stores the latest of them."""

    cluster: str
    user: str
    source: str
    version: str = ""
    """The version of the password's source; empty if the source has no versions."""
    result: _Result = _Result.TRYING

    @property
    def key(self) -> str:
        """The key of the object in the bucket, which is the same for all versions of the source."""
        digest = sha256(ascii((self.cluster, self.user, self.source)).encode()).hexdigest()
        return f"{_FOLDER}{digest[:32]}.json"

    @property
    def note(self) -> str:
        """The name of the note in which a machine's local copy keeps its own result for this version."""
        return f"{self.key} {self.version}"

    @property
    def fix(self) -> str:
        """The advice for an operator whose source is blocked."""
        reset = Command("login reset", *filter(None, [self.user]), cluster=None)
        store = "unless another cluster reads that source, store the current password there"
        if self.version:
            return f"{store} as a new version, or allow a retry with " + reset
        return f"{store}, then run " + reset

    def body(self, result: _Result) -> bytes:
        """Serialize the attempt with a result.

        A write counts as successful if the bucket has the same content. The random id keeps two machines that announce
        the same login from both believing that they were first.
        """
        return json.dumps({**asdict(self), "result": result, "id": token_hex(8)}).encode()


class SharedLogins:
    """The logins of a team. While the bucket fails, only this machine's breaker guards them.

    The bucket holds the latest result for each source: TRYING while a login is announced, and then ACCEPTED, REFUSED,
    or NO_ANSWER after any other error. `login reset` writes RESET. `copy` is this machine's local copy of the shared
    state. It also keeps the machine's *own result* for each version of a source: empty at first, then "accepted" or
    "refused". Only a machine without an own result waits for others and announces its login.

    `bucket.optional(text)` turns a failure of the bucket into a warning with that text.
    """

    def __init__(self, bucket: BucketAccess, copy: StateCopy, clock: Clock) -> None:
        self._bucket = bucket
        self._copy = copy
        self._clock = clock

    @contextmanager
    def gate(self, breaker: FileBreaker, replica: Replica, login: Login, deadline: float) -> Iterator[None]:
        """Allow one login, which is made inside the `with` block.

        The breaker always guards it, and is the only guard of a password without a source. The first login with a
        source on this machine also waits for its turn and is announced in the bucket; its result then replaces the
        announcement. A refusal is always shared. If this machine blocked the source and somebody has reset that since,
        the breaker forgets the refusal too.

        Raises LoginBlocked if this machine knows that the password was refused, or the team knows that of its source.

        Raises Unreachable if other logins of the user took until the deadline.

        Args:
            replica: The HSM or token to log in to.
            deadline: The monotonic time until which to wait for other logins.
        """
        password = login.password
        if password.source is None:
            with breaker.gate(replica, login, deadline):
                yield
            return
        cluster = replica.cluster_id or replica.name
        attempt = _SharedLogin(cluster, login.user.lower(), _shared_name(password.source), password.version)
        if self._own_result(attempt) == _Result.REFUSED and self._was_reset(attempt):
            breaker.forget(cluster, login)
            self._store_own_result(attempt, "")
        with breaker.gate(replica, login, deadline):
            own_result = self._own_result(attempt)
            announcement_etag = None if own_result else self._take_turn(attempt, login, deadline)
            result = _Result.NO_ANSWER
            try:
                yield
                result = _Result.ACCEPTED
            except PinRefused:
                result = _Result.REFUSED
                self._share_refusal(attempt)
                raise
            finally:
                if announcement_etag and result is not _Result.REFUSED:
                    with self._bucket.optional(_NOT_SHARED):
                        self._put(attempt, result, announcement_etag)
            if own_result != _Result.ACCEPTED:
                self._store_own_result(attempt, _Result.ACCEPTED)

    def has_refused(self, breaker: FileBreaker, cluster_id: str, login: Login) -> bool:
        """Return whether the cluster refused this password here, or this version of its source on another machine."""
        if breaker.has_refused(cluster_id, login):
            return True
        password = login.password
        if password.source is None:
            return False
        attempt = _SharedLogin(cluster_id, login.user.lower(), _shared_name(password.source), password.version)
        result = None
        with self._bucket.optional("passwords that were refused on other machines are unknown"):
            result = _current_result(self._get(attempt), attempt)
        return result is _Result.REFUSED

    def refused(self) -> Sequence[RefusedLogin]:
        """Return the sources that are blocked for the team; raises BucketFailed."""
        refusals = []
        for batch in self._bucket.batches(list(self._bucket.versions(_FOLDER))):
            for stored in batch.values():
                attempt = _parse(stored)
                if attempt and attempt.result is _Result.REFUSED:
                    refusal = RefusedLogin(
                        cluster_or_token=attempt.cluster,
                        user=attempt.user,
                        replica=f"team: {attempt.source}",
                        at=self._clock.now() - stored.age,
                        fingerprint="",
                        source=attempt.source,
                    )
                    refusals.append(refusal)
        return refusals

    def reset(self, refusal: RefusedLogin) -> None:
        """Allow the team one more login with a blocked source; raises BucketFailed."""
        self._write(_SharedLogin(refusal.cluster_or_token, refusal.user, refusal.source), _Result.RESET)

    def _take_turn(self, attempt: _SharedLogin, login: Login, deadline: float) -> str | None:
        """Wait until no other machine is trying this source, then announce this login.

        The announcement is a conditional write, so only one of several machines succeeds; the others read again.

        Returns the ETag of the announcement's object, with which the result can replace it. Returns None if the login
        may go ahead unannounced, because the source has just worked elsewhere or the bucket fails.

        Raises SourceBlocked if the source was refused.

        Raises Unreachable if another machine's login has no answer by the deadline.
        """
        while True:
            try:
                stored = self._get(attempt)
                result = _current_result(stored, attempt)
                if result is _Result.ACCEPTED:
                    return None
                replaces = stored.version if stored else None
                if result is None and (announcement_etag := self._put(attempt, _Result.TRYING, replaces)):
                    return announcement_etag
            except BucketFailed as error:
                self._bucket.warn(_NOT_SHARED, error)
                return None
            if result is _Result.REFUSED:
                login.password.was_refused = True
                why = f"the password from {attempt.source} was refused in an earlier run; hsmctl will not retry it"
                raise SourceBlocked(f"user {login.user}", why, attempt.fix)
            if self._clock.monotonic() >= deadline:
                raise Unreachable(f"user {login.user}", "another machine's login has no answer yet", "try again")
            self._clock.sleep(_POLL_SECONDS)

    def _share_refusal(self, attempt: _SharedLogin) -> None:
        with self._bucket.optional(LOCKOUT_RISK):
            self._write(attempt, _Result.REFUSED)
            _logger.warning("%s is now blocked for the team; `login status` lists it", attempt.source)
            if not self._own_result(attempt):
                self._store_own_result(attempt, _Result.REFUSED)

    def _was_reset(self, attempt: _SharedLogin) -> bool:
        """Return whether the refusal that this machine has shared was reset since.

        That is so if the bucket now has any other result for this version of the source, or for no version, which is
        how `reset` writes it. A result for another version says nothing about this one.
        """
        last = None
        with self._bucket.optional(_NOT_SHARED):
            last = _parse(self._bucket.get(attempt.key))
        return last is not None and last.result is not _Result.REFUSED and last.version in ("", attempt.version)

    def _write(self, attempt: _SharedLogin, result: _Result) -> None:
        """Store a result in the bucket, whatever result is there."""
        for _ in range(_TRIES):
            stored = self._get(attempt)
            if self._put(attempt, result, stored.version if stored else None):
                return
        raise Unreachable(f"{self._bucket.url}/{attempt.key}", "too many machines are writing to it", "try again")

    def _get(self, attempt: _SharedLogin) -> BucketObject | None:
        return self._bucket.call_with_retries(partial(self._bucket.get, attempt.key))

    def _put(self, attempt: _SharedLogin, result: _Result, replaces: str | None) -> str | None:
        """Write a result if the object's ETag is still `replaces`, or with None if there is no object.

        Returns the new ETag, or None if another machine wrote first.
        """
        return self._bucket.call_with_retries(partial(self._bucket.put, attempt.key, attempt.body(result), replaces))

    def _own_result(self, attempt: _SharedLogin) -> str:
        """Return "accepted" if the source ever worked on this machine, "refused" if this machine blocked it, or ""."""
        with suppress(HsmctlError):  # the bucket is asked instead
            return self._copy.note(attempt.note)
        return ""

    def _store_own_result(self, attempt: _SharedLogin, result: str) -> None:
        with suppress(HsmctlError):  # a full disk must not fail a login
            self._copy.set_note(attempt.note, result)


def _parse(stored: BucketObject | None) -> _SharedLogin | None:
    """Parse a stored attempt. Return None for a missing or damaged object, which the next login replaces."""
    if stored is None:
        return None
    try:
        document = json_document(stored.body)
        cluster, user, source, version = (str(document[name]) for name in ("cluster", "user", "source", "version"))
        return _SharedLogin(cluster, user, source, version, _Result(document["result"]))
    except (KeyError, TypeError, ValueError):
        return None


def _current_result(stored: BucketObject | None, attempt: _SharedLogin) -> _Result | None:
    """Return the stored result, if it still says something about this version of the source.

    A refusal never expires. An announcement does, and a success counts only for a few seconds, because the password may
    change. NO_ANSWER and RESET give None, as does a missing object: the next machine may try.
    """
    last = _parse(stored)
    if stored is None or last is None or last.version != attempt.version:
        return None
    lifetimes = {
        _Result.REFUSED: timedelta.max,
        _Result.TRYING: _ANNOUNCEMENT_LIFE,
        _Result.ACCEPTED: timedelta(seconds=FRESH_SECONDS),
    }
    if last.result in lifetimes and stored.age < lifetimes[last.result]:
        return last.result
    return None


def _shared_name(source: Source) -> str:
    """Return a name for a password's source that is the same on machines with different folders.

    A command's arguments are left out, because they can contain the password.
    """
    if source.kind is SourceKind.FILE:
        return f"file:{_portable_path(Path(source.where[0]))}"
    if source.kind is not SourceKind.COMMAND:
        return f"{source.kind}:{'/'.join(source.where)}"
    program, *arguments = source.where
    if program == "cat" and len(arguments) == 1:
        return f"file:{_portable_path(Path(arguments[0]))}"
    return f"command:{Path(program).name}"


def _portable_path(path: Path) -> Path:
    """Return the path relative to the configuration's folder or to `~`, if it is inside one of them."""
    if path.is_relative_to(config_path().parent):
        return path.relative_to(config_path().parent)
    if path.is_relative_to(Path.home()):
        return "~" / path.relative_to(Path.home())
    return path
