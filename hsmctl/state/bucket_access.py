"""Wraps the S3 bucket of a team's shared state, and decides what happens while the bucket fails.

The shared journal, locks, holds and history send all their requests through `BucketAccess`. During an outage, commands
that only read go on with this machine's copy and a warning (`optional`). Changes are refused, because a colleague's
lock or hold cannot be seen. In an emergency, `team offline` allows changes for a limited time (`unless_offline`).
"""

import logging
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import datetime
from itertools import batched

from hsmctl.base.clock import Clock
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import HsmctlError, Unreachable
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out
from hsmctl.state.io.s3_bucket import Bucket, BucketObject
from hsmctl.state.io.state_copy import StateCopy

PAUSE_SECONDS = 10.0
"""For this long after the bucket did not answer, requests fail at once, so that a command waits only once."""
_OFFLINE_UNTIL = "offline until"
"""The name under which the local copy stores the time at which `team offline` expires."""
_OFFLINE_HINT = "in an emergency tell your team, then: " + Command(
    "team offline", cluster=None, options={"--reason": Blank("TEXT")}
)
_TRIES_AFTER_TIMEOUT = 4
_BATCH_SIZE = 200

_logger = logging.getLogger("hsmctl.team")


class BucketFailed(HsmctlError):
    """The bucket did not answer or refused; the exit code is that of the cause."""

    def __init__(self, url: str, cause: HsmctlError) -> None:
        why = re.sub(r'(https?://[^/"]+)[^"\s]*', r"\1", str(cause))  # the SDK names the whole request
        hint = cause.hint
        if _is_unreachable(cause):
            hint = (cause.hint or "try again") + "; " + _OFFLINE_HINT
        super().__init__(f"shared state {url}", why, hint)
        self.exit_code = cause.exit_code
        self.is_outage = cause.is_outage


class BucketAccess:
    """A bucket that remembers an outage, and raises every error as `BucketFailed`."""

    def __init__(self, url: str, bucket: Bucket, copy: StateCopy, clock: Clock) -> None:
        self.url = url
        self._bucket = bucket
        self._copy = copy
        self._clock = clock
        self._last_outage: tuple[float, HsmctlError] | None = None
        self._has_answered = False
        self._reported_consequences: set[str] = set()

    def encryption_key(self) -> str:
        """Return the KMS key that encrypts new objects."""
        return self._send_request(self._bucket.encryption_key)

    def versions(self, folder: str, after: str = "") -> Mapping[str, str]:
        """Return the version, by key, of each object in a folder whose key sorts after `after`."""
        return self._send_request(lambda: self._bucket.versions(folder, after))

    def get(self, key: str) -> BucketObject | None:
        """Return the object with this key, or None if there is none."""
        return self._send_request(lambda: self._bucket.get(key))

    def put(self, key: str, body: bytes, replaces: str | None) -> str | None:
        """Write an object conditionally, and return its new version, or None if another writer was first.

        Args:
            replaces: The version that the object must still have; None if it must not exist yet.
        """
        return self._send_request(lambda: self._bucket.put(key, body, replaces))

    def batches(self, keys: Sequence[str]) -> Iterator[dict[str, BucketObject]]:
        """Read objects in parallel, and yield those that exist, in batches that follow the order of `keys`."""
        for batch in batched(keys, _BATCH_SIZE):
            objects_by_key = {}
            for key, outcome in fan_out(batch, self.get, clock=self._clock):
                if isinstance(outcome, Failed):
                    raise outcome.error
                if outcome.value:
                    objects_by_key[key] = outcome.value
            yield objects_by_key

    def call_with_retries[T](self, request: Callable[[], T]) -> T:
        """Call `request`, and retry it a few times if the bucket times out.

        This is for requests that a short delay of S3 must not fail. There is no retry if the bucket has never answered
        this process, because it is then probably down.
        """
        for _ in range(_TRIES_AFTER_TIMEOUT - 1):
            try:
                return request()
            except BucketFailed:
                if not (self._last_outage and self._has_answered):
                    raise
                self._last_outage = None
        return request()

    def offline_until(self) -> datetime | None:
        """Return until when this machine may make changes while the bucket fails, or None if it may not."""
        stored_time = self._copy.note(_OFFLINE_UNTIL)
        return until if stored_time and (until := datetime.fromisoformat(stored_time)) > self._clock.now() else None

    def set_offline(self, until: datetime | None) -> None:
        """Allow changes while the bucket fails until this time; None refuses them again."""
        self._copy.set_note(_OFFLINE_UNTIL, until.isoformat() if until else "")

    @contextmanager
    def unless_offline(self) -> Iterator[None]:
        """Guard a `with` block that needs the bucket, unless the operator has run `team offline`.

        If the bucket fails, the error is normally raised. In offline mode it becomes a warning, and the code after the
        block runs.
        """
        try:
            yield
        except BucketFailed as error:
            if not self.offline_until():
                raise
            self.warn("working offline: locks and new holds from other machines are not visible", error)

    @contextmanager
    def optional(self, consequence: str) -> Iterator[None]:
        """Turn an error in the `with` block into a warning, and go on after the block.

        Args:
            consequence: What the failure means for the operator. It is shown again only after a block with this text
                has succeeded.
        """
        try:
            yield
        except HsmctlError as error:
            self.warn(consequence, error)
        else:
            self._reported_consequences.discard(consequence)

    def warn(self, consequence: str, error: HsmctlError) -> None:
        """Log a warning about an error, unless its consequence has already been reported."""
        if consequence not in self._reported_consequences:
            self._reported_consequences.add(consequence)
            _logger.warning("%s (%s)", consequence, error)

    def _send_request[T](self, request: Callable[[], T]) -> T:
        """Send a request, or repeat the last error if the bucket was unreachable a moment ago."""
        if self._last_outage and self._clock.monotonic() - self._last_outage[0] < PAUSE_SECONDS:
            raise BucketFailed(self.url, self._last_outage[1])
        try:
            answer = request()
        except HsmctlError as error:
            if _is_unreachable(error):
                self._last_outage = self._clock.monotonic(), error
            raise BucketFailed(self.url, error) from error
        self._has_answered = True
        return answer


def _is_unreachable(error: HsmctlError) -> bool:
    return isinstance(error, Unreachable)
