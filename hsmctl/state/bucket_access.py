"""Access to the shared bucket, and what happens while it fails: reads go on, and changes are refused."""

from __future__ import annotations

import logging
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import datetime
from typing import TypeVar

from hsmctl.base.clock import Clock
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import HsmctlError, Unreachable
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import each
from hsmctl.state.io.s3_bucket import Bucket, BucketObject
from hsmctl.state.io.state_copy import StateCopy

T = TypeVar("T")

PAUSE_SECONDS = 10.0
"""A bucket that did not answer is not asked for this long, so that a command waits for it only once."""
_OFFLINE_UNTIL = "offline until"
_OFFLINE_HINT = "in an emergency tell your team, then: " + Command(
    "team offline", cluster=None, options={"--reason": Blank("TEXT")}
)
_INSISTING_TRIES = 4
_BATCH = 200

_logger = logging.getLogger("hsmctl.team")


class BucketFailed(HsmctlError):
    """The bucket did not answer or refused; the exit code is that of the cause."""

    def __init__(self, url: str, cause: HsmctlError) -> None:
        why = re.sub(r'(https?://[^/"]+)[^"\s]*', r"\1", str(cause))  # the SDK names the whole request
        hint = cause.hint
        if _silent(cause):
            hint = (cause.hint or "try again") + "; " + _OFFLINE_HINT
        super().__init__(f"shared state {url}", why, hint)
        self.exit_code = cause.exit_code


class BucketAccess:
    """The bucket as hsmctl uses it; all its errors are BucketFailed."""

    def __init__(self, url: str, bucket: Bucket, copy: StateCopy, clock: Clock) -> None:
        self.url = url
        self._bucket = bucket
        self._copy = copy
        self._clock = clock
        self._silence: tuple[float, HsmctlError] | None = None
        self._has_answered = False
        self._warned: set[str] = set()

    def encryption_key(self) -> str:
        """The KMS key that encrypts new objects."""
        return self._ask(self._bucket.encryption_key)

    def versions(self, folder: str, after: str = "") -> Mapping[str, str]:
        """The version of each object in a folder whose key sorts after `after`."""
        return self._ask(lambda: self._bucket.versions(folder, after))

    def get(self, key: str) -> BucketObject | None:
        """The object; None if there is none."""
        return self._ask(lambda: self._bucket.get(key))

    def put(self, key: str, body: bytes, replaces: str | None) -> str | None:
        """Write an object if its version is `replaces`; None if another writer was first."""
        return self._ask(lambda: self._bucket.put(key, body, replaces))

    def batches(self, keys: Sequence[str]) -> Iterator[dict[str, BucketObject]]:
        """The objects that exist, read in parallel, in batches that follow the order of the keys."""
        for start in range(0, len(keys), _BATCH):
            batch = keys[start : start + _BATCH]
            found = {}
            for key, outcome in each(batch, self.get, clock=self._clock):
                if isinstance(outcome, Failed):
                    raise outcome.error
                if outcome.value:
                    found[key] = outcome.value
            yield found

    def insist(self, request: Callable[[], T]) -> T:
        """Repeat a request that must not fail for a slow moment; a bucket that has never answered is taken as down."""
        for _ in range(_INSISTING_TRIES - 1):
            try:
                return request()
            except BucketFailed:
                if not (self._silence and self._has_answered):
                    raise
                self._silence = None
        return request()

    def offline_until(self) -> datetime | None:
        """Until when this machine may make changes while the bucket fails; None if it may not."""
        noted = self._copy.note(_OFFLINE_UNTIL)
        return until if noted and (until := datetime.fromisoformat(noted)) > self._clock.now() else None

    def set_offline(self, until: datetime | None) -> None:
        """Allow changes while the bucket fails until this time; None refuses them again."""
        self._copy.set_note(_OFFLINE_UNTIL, until.isoformat() if until else "")

    @contextmanager
    def unless_offline(self) -> Iterator[None]:
        """Skip the rest of the context if the bucket fails and the operator has allowed changes without it."""
        try:
            yield
        except BucketFailed as error:
            if not self.offline_until():
                raise
            self.warn("working offline: locks and new holds from other machines are not visible", error)

    @contextmanager
    def optional(self, consequence: str) -> Iterator[None]:
        """Turn an error in the context into a warning that names its consequence."""
        try:
            yield
        except HsmctlError as error:
            self.warn(consequence, error)
        else:
            self._warned.discard(consequence)

    def warn(self, consequence: str, error: HsmctlError) -> None:
        """Warn of a consequence once."""
        if consequence not in self._warned:
            self._warned.add(consequence)
            _logger.warning("%s (%s)", consequence, error)

    def _ask(self, request: Callable[[], T]) -> T:
        if self._silence and self._clock.monotonic() - self._silence[0] < PAUSE_SECONDS:
            raise BucketFailed(self.url, self._silence[1])
        try:
            answer = request()
        except HsmctlError as error:
            if _silent(error):
                self._silence = self._clock.monotonic(), error
            raise BucketFailed(self.url, error) from error
        self._has_answered = True
        return answer


def _silent(error: HsmctlError) -> bool:
    return isinstance(error, Unreachable)
