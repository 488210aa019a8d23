"""Decides how long a read waits for AWS, and when an endpoint counts as dead.

A *silence* is the time that all tries of one request may pass without any answer. When it is over, the request fails
with TimedOut, and for a short while so do further requests to that endpoint. `session.py` attaches this to its clients
through botocore's events; `context` here is botocore's dictionary for one request.
"""

import time
from typing import TYPE_CHECKING, Any

from hsmctl.aws.foreign_answers import iam_action
from hsmctl.base.errors import TimedOut
from hsmctl.base.time_limit import DEAD_FOR_SECONDS, SILENCE_SECONDS, answer_timeout, current_limit, timed_out

if TYPE_CHECKING:
    from botocore.awsrequest import AWSPreparedRequest
    from botocore.client import BaseClient
    from botocore.model import OperationModel

_FIRST_TRY = 10.0
"""The seconds after which a read is sent again on a new connection, because firewalls silently drop idle ones."""
SHORTEST_WAIT = 1.0
"""Seconds that AWS always has to answer."""
_SHARE_OF_LIMIT = 0.8
"""The part of --timeout in which AWS must answer; the rest is for starting and printing."""
_GIVE_UP_AT = "hsmctl:give-up-at"
"""The key in a request's context for two values: its allowed silence, and the monotonic time at which that ends."""


class Silences:
    """Enforces the allowed silence for the clients of one session, and remembers dead endpoints."""

    def __init__(self, first_answer_seconds: float) -> None:
        """`first_answer_seconds` is the silence that is allowed before any endpoint has answered."""
        self._first_answer_seconds = first_answer_seconds
        self._has_answered = False
        self._dead: dict[tuple[str, str], tuple[float, TimedOut]] = {}
        """By service and region, until when requests fail at once, and with which error."""

    def watch(self, client: BaseClient, tries: int) -> None:
        """Apply the time limit to every request of a client that reads.

        Before a call, a dead endpoint is refused. Before each try, the read timeout is set. After each try, an answer
        is noted, or the retries are ended and the endpoint counts as dead for `DEAD_FOR_SECONDS` (10).

        Args:
            tries: How often the client may send one request. If only once, that try gets the whole silence.
        """
        endpoint = (client.meta.service_model.service_name, client.meta.region_name)

        def before_send(request: AWSPreparedRequest, **_: object) -> None:
            self._set_timeout(getattr(request, "context", {}), may_repeat=tries > 1)

        def after_try(request_dict: dict[str, Any], **outcome: Any) -> None:  # noqa: ANN401 - botocore's
            self._after_try(endpoint, request_dict["context"], outcome["caught_exception"], outcome["operation"])

        client.meta.events.register("before-call.*.*", lambda **_: self._refuse_if_dead(endpoint))
        client.meta.events.register("before-send.*.*", before_send)
        client.meta.events.register_first("needs-retry.*.*", after_try)

    def _refuse_if_dead(self, endpoint: tuple[str, str]) -> None:
        """Raise the endpoint's recent timeout again, so that not every request waits for its own."""
        if endpoint in self._dead:
            until, error = self._dead[endpoint]
            if time.monotonic() < until:
                raise error

    def _set_timeout(self, context: dict[str, Any], *, may_repeat: bool) -> None:
        """Set the read timeout of the next try: short for the first, the rest of the silence later."""
        now = time.monotonic()
        if _GIVE_UP_AT in context:
            _, give_up_at = context[_GIVE_UP_AT]
            context["read_timeout"] = max(SHORTEST_WAIT, give_up_at - now)
            return
        silence = self._allowed_silence()
        context[_GIVE_UP_AT] = (silence, now + silence)
        context["read_timeout"] = min(_FIRST_TRY, silence) if may_repeat else silence

    def _allowed_silence(self) -> float:
        """Return the seconds for all tries of a request.

        Without --timeout (`limit.typed` is None), that is `SILENCE_SECONDS` (30). Until some endpoint has answered it
        is `first_answer_seconds`, which is shorter for the local emulator.

        With --timeout it is `_SHARE_OF_LIMIT` of the time that is left. Until some endpoint has answered it is at most
        `SILENCE_SECONDS`, so that a long --timeout is not spent on a network that does not work at all. Afterwards the
        cap is `answer_timeout()`, the longer of `SILENCE_SECONDS` and the time left.
        """
        limit = current_limit()
        if limit.typed is None:
            return SILENCE_SECONDS if self._has_answered else self._first_answer_seconds
        silence = answer_timeout() if self._has_answered else SILENCE_SECONDS
        return min(silence, max(SHORTEST_WAIT, _SHARE_OF_LIMIT * limit.left))

    def _after_try(
        self, endpoint: tuple[str, str], context: dict[str, Any], failure: Exception | None, operation: OperationModel
    ) -> None:
        """Note an answer, or raise TimedOut to end the retries if the allowed silence is over."""
        from botocore.exceptions import ReadTimeoutError

        if failure is None:
            self._has_answered = True
            context.pop(_GIVE_UP_AT, None)  # a retry after throttling gets the whole silence again
        if not isinstance(failure, ReadTimeoutError) or _GIVE_UP_AT not in context:
            return
        silence, give_up_at = context[_GIVE_UP_AT]
        now = time.monotonic()
        if now + SHORTEST_WAIT < give_up_at:
            return
        what = iam_action(operation)
        fix = "check the network and the endpoint"
        error = timed_out(what, silence=silence, fix=fix)
        # If a short --timeout ended the wait, the endpoint may only be slow, so it is not marked as dead.
        is_cut_short = current_limit().typed is not None and silence < SILENCE_SECONDS
        if not is_cut_short:
            if not self._has_answered:  # a larger --timeout would not help
                error = TimedOut(what, f"timed out after {silence:.0f} s of silence", fix, fix=fix)
            self._dead[endpoint] = (now + DEAD_FOR_SECONDS, error)
        raise error.as_outage() from failure
