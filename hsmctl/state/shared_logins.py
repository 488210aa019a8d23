"""Shares refused passwords with a team, so that many machines together do not lock an HSM user.

Five failed logins lock a user, and a `FileBreaker` guards only one machine. So a machine announces its login in the
bucket, and the others wait for the answer. After a refusal they do not try that value.

The bucket has one object for each cluster, user and source of a password. It lies below `checks/`, where even the
viewer role may write. A refused value is known there by its version in AWS. Without one, a crypto user's is known by a
checksum that one in 4,096 guesses fits. Viewers must learn nothing of an admin's password, so its refusal blocks the
whole source. Nothing is derived from any other password.
"""

import json
import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field, replace
from datetime import timedelta
from enum import StrEnum
from functools import partial
from hashlib import pbkdf2_hmac, sha256
from pathlib import Path
from secrets import token_hex

from hsmctl.base.clock import Clock
from hsmctl.base.documents import json_document
from hsmctl.base.errors import HsmctlError, PinRefused, SourceBlocked, Unreachable
from hsmctl.base.secret import Source, SourceKind, aws_source
from hsmctl.base.settings.loader import config_path
from hsmctl.base.text_format import printable
from hsmctl.base.typed_json import StoredForm, read_as
from hsmctl.state.bucket_access import BucketAccess, BucketFailed
from hsmctl.state.io.s3_bucket import BucketObject
from hsmctl.state.io.state_copy import StateCopy
from hsmctl.state.local_logins import LOCKOUT_RISK, LocalLogins
from hsmctl.state.rules.check_file import CHECKS
from hsmctl.token.io.pin_breaker import FRESH_SECONDS, FileBreaker
from hsmctl.token.io.unanswered_logins import is_answer, may_have_been_refused
from hsmctl.token.login import Login, RefusedLogin
from hsmctl.token.rules.login_advice import MOST_UNANSWERED, reset_command, unanswered_error, unknown_refusal
from hsmctl.token.rules.replica import Replica

_FOLDER = f"{CHECKS}logins/"
_ANNOUNCEMENT_LIFE = timedelta(seconds=30)
"""How long an announced login keeps other machines waiting. It expires because its process may have been killed."""
_POLL_SECONDS = 0.3
_TRIES = 10
_CHECKSUM_DIGITS = 3
"""One in 4,096 passwords has the same checksum as a refused one, and needs `login reset`."""
_CHECKSUM_ROUNDS = 100_000
_CHECKSUM_SALT = b"hsmctl refused password"
_ANY_VALUE = ""
"""Stands for the value in a refusal that does not say which value it was: an admin's, or one by an earlier release."""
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
    refused: Mapping[str, str] = field(default_factory=dict)
    """The refused values, each with the message of its refusal if hsmctl does not know that message."""
    has_worked: bool = False
    """Whether this version was accepted anywhere."""
    unanswered: int = 0
    """Until then, its logins in a row that got no answer. Each is counted by its announcement."""

    def announced_after(self, last: _SharedLogin) -> _SharedLogin:
        """Return the announcement of this login, with what the last record knows."""
        is_same = last.version == self.version
        has_worked = is_same and (last.has_worked or last.result is _Result.ACCEPTED)
        unanswered = 0 if has_worked else 1 + (last.unanswered if is_same else 0)
        return replace(self, refused=last.refused, has_worked=has_worked, unanswered=unanswered)

    @property
    def key(self) -> str:
        """The key of the object in the bucket, which is the same for all versions of the source."""
        digest = sha256(ascii((self.cluster, self.user, self.source)).encode()).hexdigest()
        return f"{_FOLDER}{digest[:32]}.json"

    def value_id(self, login: Login) -> str:
        """Return what tells a refused password from the other values of its source."""
        password = login.password
        if password.version:
            return password.version
        if login.is_admin:
            return _ANY_VALUE
        # With a salt for each cluster or source, the checksums of one password would add up to a long one.
        digest = pbkdf2_hmac("sha256", password.reveal().encode(), _CHECKSUM_SALT, _CHECKSUM_ROUNDS)
        return digest.hex()[:_CHECKSUM_DIGITS]

    def blocks(self, login: Login) -> bool:
        """Return whether this password is among the refused values."""
        return bool(self.refused) and self.value_id(login) in self.refused

    def without_checksums(self) -> _SharedLogin:
        """Return an admin's record with a refusal of the whole source in place of an earlier release's checksums."""
        if aws_source(self.source) or not self.refused:
            return self
        return replace(self, refused={_ANY_VALUE: list(self.refused.values())[-1]})

    def accepted(self, *value_ids: str) -> _SharedLogin:
        """Return the record after a password has worked or was set, without the refusals that this ends."""
        refused = {value: message for value, message in self.refused.items() if value not in value_ids}
        return replace(self, result=_Result.ACCEPTED, refused=refused, has_worked=True, unanswered=0)

    def body(self) -> bytes:
        """Serialize the record.

        A write counts as successful if the bucket has the same content. The random id keeps two machines that announce
        the same login from both believing that they were first.
        """
        return json.dumps({**asdict(self), "id": token_hex(8)}).encode()


class SharedLogins(LocalLogins):
    """The logins of a team. While the bucket fails, only this machine's breaker guards them.

    The bucket holds the latest result for each source: TRYING while a login is announced, and then ACCEPTED, REFUSED,
    or NO_ANSWER after any other error. `login reset` writes RESET. The local `copy` notes which sources have worked on
    this machine, and which refusals it has shared.
    """

    def __init__(self, bucket: BucketAccess, copy: StateCopy, clock: Clock) -> None:
        self._bucket = bucket
        self._copy = copy
        self._clock = clock
        self._own_announcements: dict[str, str] = {}
        """The ETags of this process's latest announcements, by key. The breaker orders its own logins."""
        self._converted_admins: set[tuple[str, str]] = set()

    @contextmanager
    def gate(self, breaker: FileBreaker, replica: Replica, login: Login, deadline: float) -> Iterator[None]:
        """Allow one login, which is made inside the `with` block. A typed password is guarded by the breaker alone.

        Raises LoginBlocked if this machine or the team knows that the password was refused, and Unreachable if other
        logins of the user took until the monotonic time `deadline`.
        """
        password = login.password
        cluster = replica.cluster_id or replica.name
        if login.is_admin:
            self._convert_checksums(cluster, login.user.lower())
        if password.source is None:
            with breaker.gate(replica, login, deadline):
                yield
            return
        attempt = _SharedLogin(cluster, login.user.lower(), _shared_name(password.source), password.version)
        if breaker.has_refused(cluster, login) and self._was_reset(attempt, login):
            breaker.forget(cluster, login)
            self._set_note(attempt, attempt.value_id(login), "")
        with breaker.gate(replica, login, deadline):
            has_worked = self._note(attempt, attempt.version) == _Result.ACCEPTED
            is_known = breaker.knows_password(cluster, login)
            announced, etag = self._take_turn(attempt, login, deadline, has_worked=has_worked, is_known=is_known)
            outcome = replace(announced, result=_Result.NO_ANSWER)
            try:
                with breaker.counting(cluster, login, deadline, has_worked_elsewhere=announced.has_worked):
                    yield
                outcome = announced.accepted() if login.is_admin else announced.accepted(_ANY_VALUE)
            except PinRefused as error:
                etag = None
                self._share_refusal(attempt, login, error.unknown_message)
                raise
            except HsmctlError as error:
                if not may_have_been_refused(error):
                    outcome = replace(outcome, unanswered=0 if is_answer(error) else max(0, outcome.unanswered - 1))
                raise
            finally:
                if etag:
                    with self._bucket.optional(_NOT_SHARED):
                        self._put(outcome, etag)
            # Without a version, both facts share one note, and an admin's next login needs the refusal.
            is_own_refusal = login.is_admin and self._note(attempt, _ANY_VALUE) == _Result.REFUSED
            if not has_worked and not is_own_refusal:
                self._set_note(attempt, attempt.version, _Result.ACCEPTED)

    def has_refused(self, breaker: FileBreaker, cluster_id: str, login: Login) -> bool:
        """Return whether the cluster has refused this password, here or on another machine."""
        if breaker.has_refused(cluster_id, login):
            return True
        password = login.password
        if password.source is None:
            return False
        last = None
        with self._bucket.optional("passwords that were refused on other machines are unknown"):
            last = _parse(self._get(_SharedLogin(cluster_id, login.user.lower(), _shared_name(password.source))))
        return last is not None and (last.blocks(login) or _ANY_VALUE in last.refused)

    def forget(self, breaker: FileBreaker, cluster_id: str, login: Login) -> None:
        """Unblock a password that hsmctl has set, for the whole team."""
        super().forget(breaker, cluster_id, login)

        def unblock(last: _SharedLogin) -> _SharedLogin:
            return replace(last.accepted(_ANY_VALUE, last.value_id(login)), result=_Result.RESET)

        with self._bucket.optional("passwords that were refused on other machines stay blocked"):
            for record, _ in self._records_with_refusals():
                if (record.cluster, record.user) == (cluster_id, login.user.lower()):
                    self._update(record, unblock)

    def refused(self) -> Sequence[RefusedLogin]:
        """Return the sources that have had a value which is blocked for the team; raises BucketFailed."""
        return [
            RefusedLogin(
                cluster_or_token=record.cluster,
                user=record.user,
                replica=f"team: {record.source}",
                is_unanswered=not record.refused,
                at=self._clock.now() - age,
                fingerprint="",
                source=record.source,
                is_outdated=record.result is not _Result.REFUSED
                and _ANY_VALUE not in record.refused
                and record.unanswered < MOST_UNANSWERED,
                unknown_message=next(reversed(list(record.refused.values())), ""),
            )
            for record, age in self._records_with_refusals()
        ]

    def reset(self, refusal: RefusedLogin) -> None:
        """Allow the team one more login with each refused value of a source; raises BucketFailed."""
        record = _SharedLogin(refusal.cluster_or_token, refusal.user, refusal.source, result=_Result.RESET)
        self._update(record, lambda _: record)

    def _records_with_refusals(self) -> Iterator[tuple[_SharedLogin, timedelta]]:
        """Yield each record that blocks a value, with its age."""
        for batch in self._bucket.batches(list(self._bucket.versions(_FOLDER))):
            for stored in batch.values():
                record = _parse(stored)
                if record and (record.refused or record.unanswered >= MOST_UNANSWERED):
                    yield record, stored.age

    def _take_turn(
        self, attempt: _SharedLogin, login: Login, deadline: float, *, has_worked: bool, is_known: bool
    ) -> tuple[_SharedLogin, str | None]:
        """Wait until no other machine is trying this source, then announce this login.

        The announcement is a conditional write, so only one of several machines succeeds; the others read again.

        Returns the announcement and its ETag. That is None if the login goes ahead unannounced: the source has just
        worked elsewhere, or the bucket fails.

        Raises SourceBlocked if the password was refused, and Unreachable if another machine's login has no answer by
        the deadline.

        Args:
            has_worked: Whether the source has worked on this machine. Another machine's login that hangs then takes
                only half of the time, and a bucket that does not answer is asked only once.
            is_known: Whether this machine knows that the password is right, so that unanswered logins do not block it.
        """
        half_time = (self._clock.monotonic() + deadline) / 2
        while True:
            try:
                stored = self._bucket.get(attempt.key) if has_worked else self._get(attempt)
                last = _parse(stored) or attempt
                if login.is_admin:
                    last = last.without_checksums()
                if self._is_blocked(last, login, has_worked=has_worked):
                    login.password.was_refused = True
                    raise _blocked_error(last, login)
                replaces = stored.version if stored else None
                result = _current_result(stored, attempt)
                announced = attempt.announced_after(last)
                if result is _Result.ACCEPTED or (result and replaces == self._own_announcements.get(attempt.key)):
                    return announced, None
                if result is None and announced.unanswered > MOST_UNANSWERED and not is_known:
                    raise unanswered_error(login.user)
                if result is None and (etag := self._put(announced, replaces)):
                    self._own_announcements[attempt.key] = etag
                    return announced, etag
            except BucketFailed as error:
                if not has_worked:
                    self._bucket.warn(_NOT_SHARED, error)
                return attempt, None
            if has_worked and self._clock.monotonic() >= half_time:
                return attempt, None
            if self._clock.monotonic() >= deadline:
                raise Unreachable(f"user {login.user}", "another machine's login has no answer yet", "try again")
            self._clock.sleep(_POLL_SECONDS)

    def _is_blocked(self, last: _SharedLogin, login: Login, *, has_worked: bool) -> bool:
        """Return whether the record forbids a login that this machine's breaker has allowed."""
        if not login.is_admin or login.password.version:
            return last.blocks(login) or (_ANY_VALUE in last.refused and not has_worked)
        # Only the machine that was refused knows the value, so it alone can tell that its source has another by now.
        is_own_refusal = self._note(last, _ANY_VALUE) == _Result.REFUSED
        if is_own_refusal and not last.refused:
            self._set_note(last, _ANY_VALUE, "")
        return bool(last.refused) and not is_own_refusal

    def _convert_checksums(self, cluster: str, user: str) -> None:
        """Take the checksums out of all records of an admin. No record has a role, so this needs the admin's login."""
        admin = (cluster, user)
        if admin in self._converted_admins:
            return
        self._converted_admins.add(admin)
        with suppress(BucketFailed, Unreachable):  # the next process converts them
            for record, _ in self._records_with_refusals():
                if (record.cluster, record.user) == admin and record != record.without_checksums():
                    self._update(record, _SharedLogin.without_checksums)

    def _share_refusal(self, attempt: _SharedLogin, login: Login, unknown_message: str) -> None:
        value_id = attempt.value_id(login)

        def add(last: _SharedLogin) -> _SharedLogin:
            return replace(attempt, result=_Result.REFUSED, refused={**last.refused, value_id: unknown_message})

        with self._bucket.optional(LOCKOUT_RISK):
            self._update(attempt, add)
            if not login.expects_refusal:
                which = "every" if value_id == _ANY_VALUE else "this"
                says = "%s password from %s is now blocked for the team; `login status` lists it"
                _logger.warning(says, which, attempt.source)
            self._set_note(attempt, value_id, _Result.REFUSED)

    def _was_reset(self, attempt: _SharedLogin, login: Login) -> bool:
        """Return whether this machine has shared the refusal of a password, and the bucket no longer has it."""
        if self._note(attempt, attempt.value_id(login)) != _Result.REFUSED:
            return False
        last = None
        with self._bucket.optional(_NOT_SHARED):
            last = _parse(self._bucket.get(attempt.key))
        return last is not None and not last.blocks(login) and _ANY_VALUE not in last.refused

    def _update(self, record: _SharedLogin, change: Callable[[_SharedLogin], _SharedLogin]) -> None:
        """Replace the record in the bucket with what `change` makes of it."""
        for _ in range(_TRIES):
            stored = self._get(record)
            if self._put(change(_parse(stored) or record), stored.version if stored else None):
                return
        raise Unreachable(f"{self._bucket.url}/{record.key}", "too many machines are writing to it", "try again")

    def _get(self, record: _SharedLogin) -> BucketObject | None:
        return self._bucket.call_with_retries(partial(self._bucket.get, record.key))

    def _put(self, record: _SharedLogin, replaces: str | None) -> str | None:
        """Write a record if the object's ETag is still `replaces`, or with None if there is no object.

        Returns the new ETag, or None if another machine wrote first.
        """
        return self._bucket.call_with_retries(partial(self._bucket.put, record.key, record.body(), replaces))

    def _note(self, attempt: _SharedLogin, value_id: str) -> str:
        with suppress(HsmctlError):  # the bucket is asked instead
            return self._copy.note(f"{attempt.key} {value_id}")
        return ""

    def _set_note(self, attempt: _SharedLogin, value_id: str, result: str) -> None:
        with suppress(HsmctlError):  # a full disk must not fail a login
            self._copy.set_note(f"{attempt.key} {value_id}", result)


def _blocked_error(record: _SharedLogin, login: Login) -> SourceBlocked:
    if message := record.refused.get(record.value_id(login)):
        return SourceBlocked(*unknown_refusal(login.user, message), unknown_message=message)
    why = f"the password from {record.source} was refused in an earlier run; hsmctl will not retry it"
    fix = "unless another cluster reads that source, store the current password there; if it is there already, run "
    if record.value_id(login) == _ANY_VALUE:
        why = f"a password from {record.source} was refused in an earlier run, and this may be the same one"
        fix = "make sure that every machine has the current password there, then run "
    return SourceBlocked(f"user {login.user}", why, fix + reset_command(record.user))


_FORM = StoredForm(_SharedLogin, required=["version", "result"])


def _parse(stored: BucketObject | None) -> _SharedLogin | None:
    """Parse a stored record. Return None for a missing or damaged object, which the next login replaces."""
    if stored is None:
        return None
    try:
        record = read_as(_SharedLogin, json_document(stored.body), _FORM)
    except ValueError:
        return None
    if record.result is _Result.REFUSED and not record.refused:  # by an earlier release
        return replace(record, refused={record.version: ""})
    return replace(record, refused={value: printable(message) for value, message in record.refused.items()})


def _current_result(stored: BucketObject | None, attempt: _SharedLogin) -> _Result | None:
    """Return TRYING while a login is announced, and ACCEPTED if this version of the source has just worked."""
    last = _parse(stored)
    if stored is None or last is None:
        return None
    if last.result is _Result.TRYING and stored.age < _ANNOUNCEMENT_LIFE:
        return last.result
    is_fresh = last.version == attempt.version and stored.age < timedelta(seconds=FRESH_SECONDS)
    if last.result is _Result.ACCEPTED and is_fresh:
        return last.result
    return None


def _shared_name(source: Source) -> str:
    """Return a name for a password's source that is the same on machines with different folders.

    A command's arguments are left out, because they can contain the password.
    """
    if source.file:
        return f"file:{_portable_path(source.file)}"
    if source.kind is SourceKind.COMMAND:
        return f"command:{Path(source.where[0]).name}"
    return f"{source.kind}:{'/'.join(source.where)}"


def _portable_path(path: Path) -> Path:
    """Return the path relative to the configuration's folder or to `~`, if it is inside one of them."""
    if path.is_relative_to(config_path().parent):
        return path.relative_to(config_path().parent)
    if path.is_relative_to(Path.home()):
        return "~" / path.relative_to(Path.home())
    return path
