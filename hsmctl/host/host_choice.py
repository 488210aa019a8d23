"""Chooses the client host on which cloudhsm-cli or the PKCS#11 library is started.

A caller describes the start in a `HostSearch`, and gets the program from the first host that serves the cluster and
reaches its HSMs. Hosts are tried in order; when one stays silent, the next is started in parallel. The choice ends
before any login, so neither a password nor a change is ever repeated on another host.
"""

import queue
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from contextvars import copy_context
from dataclasses import dataclass, field
from functools import partial

from hsmctl.base.clock import Clock
from hsmctl.base.errors import Conflict, HsmctlError, Interrupted, Unreachable
from hsmctl.base.time_limit import current_limit, seconds_left, timed_out
from hsmctl.host.rules.serving import SkippedHost
from hsmctl.host.rules.skipped_hosts import Overtaken, naming_every_host, skipped_host
from hsmctl.host.skip_notices import SkipNotices

HEAD_START_SECONDS = 10.0
"""How long a host may be silent before the next is tried in parallel. The slow host can still win. A healthy host
behind Session Manager needs about 5 s for the tunnel, and a few more to log in and read the client's files."""
_SHARE_OF_LAST_WAIT = 0.75
"""Once a host has failed, silent ones get this part of the remaining time, so that the error can name them all."""
_COSTLY_SECONDS = 2.0
"""A failure that took this long makes the host be tried last for a while."""
_POSTPONED_SECONDS = 30.0
"""How long a host is tried last after a slow failure or a refusal; one command opens many sessions."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostSearch[T]:
    """Says how one program, such as a cloudhsm-cli session, is started on the hosts of a cluster."""

    cluster_id: str
    hosts: Sequence[str]
    """The names of the candidate hosts, in the order of the settings."""
    prepare: Callable[[str, ExitStack], Callable[[], T]]
    """Checks that the named host serves the cluster, and returns a function that connects from there. Both register
    what they open with the stack."""
    none_serves: Callable[[Mapping[str, HsmctlError]], HsmctlError]
    """Combines the errors, by host, into one if no host could be prepared."""


@dataclass(eq=False)
class _HostAttempt[T]:
    """Tracks how far the start on one host has come."""

    host: str
    began: float
    resources: ExitStack = field(default_factory=ExitStack)
    serves: bool = False
    """Whether the host has been found to be configured for the cluster."""
    program: T | None = None
    error: BaseException | None = None
    decided: threading.Event = field(default_factory=threading.Event)
    """Set when the search has ended."""
    report_late_error: Callable[[HsmctlError], None] | None = None
    """Set if another host was chosen before this one had ended."""

    def run(self, search: HostSearch[T], progress: queue.SimpleQueue[_HostAttempt[T] | None]) -> None:
        """Try the host in its own thread, and put None on `progress` once prepared and this attempt at the end.

        Then wait for the search to end, and close the resources unless the search has taken them over.
        """
        with self.resources:
            try:
                connect = search.prepare(self.host, self.resources)
                self.serves = True
                progress.put(None)
                self.program = connect()
            except BaseException as error:  # noqa: BLE001 - raised again by the thread that searches
                self.error = error
            progress.put(self)
            self.decided.wait()
            is_exiting = not threading.main_thread().is_alive()  # hsmctl itself then closes the connection
            if self.report_late_error and self.serves and isinstance(self.error, HsmctlError) and not is_exiting:
                self.report_late_error(self.error)


@dataclass(frozen=True, slots=True)
class _Failure:
    """Records why a host was not used."""

    error: HsmctlError
    serves: bool
    """Whether the host had been found to be configured for the cluster before it failed."""
    seconds: float
    """How long the attempt took."""

    @property
    def is_refusal(self) -> bool:
        """Whether another try cannot help, as after a changed host key or a refused SSH login.

        That is every error in preparing the host except Unreachable (no answer) and Conflict (something is missing
        there).
        """
        return not self.serves and not isinstance(self.error, Unreachable | Conflict)


class HostChoice:
    """Searches the hosts of a context, and reports those that it had to skip. Several threads can use it."""

    def __init__(
        self,
        clock: Clock,
        notices: SkipNotices,
        remember: Callable[[str, str, str], None],
        head_start: float = HEAD_START_SECONDS,
    ) -> None:
        """Prepare the choice.

        Args:
            notices: Tells the operator about skipped hosts.
            remember: Called with a cluster id, a host and a message, to store that the host cannot reach the HSMs.
        """
        self._clock = clock
        self._notices = notices
        self._remember = remember
        self._head_start = head_start
        self._postponed: dict[tuple[str, str], tuple[float, _Failure]] = {}

    def start[T](self, search: HostSearch[T], stack: ExitStack, skipped: list[SkippedHost] | None = None) -> T:
        """Start the program on the first host that works, and return it; it stays open until `stack` is closed.

        Hosts that have recently refused or failed slowly are "postponed": they are tried last. `_postponed` holds, by
        cluster id and host, the monotonic time until which that lasts and the failure; a success removes the entry.

        The hosts that come before the chosen one in `search.hosts`, and failed now or recently, count as skipped. The
        operator is told of those that are broken.

        Raises HsmctlError if no host works, preferring the error of a host that serves the cluster.

        Args:
            skipped: If given, the hosts that failed are added to it, and the caller must show them.
        """
        postponed = self._postponed_failures(search)
        failures: dict[str, _Failure] = {}
        if len(search.hosts) == 1:
            host_and_program = _try_alone(search, stack, failures)
        else:
            host_and_program = self._try_in_turn(
                search, sorted(search.hosts, key=lambda host: host in postponed), stack, failures
            )
        hosts_before_chosen = (
            search.hosts[: search.hosts.index(host_and_program[0])] if host_and_program else search.hosts
        )
        skipped_hosts = _describe_failures(search, hosts_before_chosen, postponed | failures)
        if skipped is not None:
            skipped += skipped_hosts
        if host_and_program is None:
            raise _final_error(search, failures)
        used_host, program = host_and_program
        self._postponed.pop((search.cluster_id, used_host), None)
        for host in skipped_hosts:
            if host.name in failures:
                self._record_failure(search.cluster_id, host, failures[host.name], used_host)
        self._notices.add(search.cluster_id, used_host, skipped_hosts, are_shown=skipped is not None)
        return program

    def _postponed_failures[T](self, search: HostSearch[T]) -> dict[str, _Failure]:
        return {
            host: failure
            for (cluster_id, host), (until, failure) in self._postponed.copy().items()
            if cluster_id == search.cluster_id and self._clock.monotonic() < until
        }

    def _record_failure(self, cluster_id: str, host: SkippedHost, failure: _Failure, used_host: str) -> None:
        """Postpone a host that refused or failed slowly, and store it if it cannot reach the HSMs."""
        if failure.seconds >= _COSTLY_SECONDS or failure.is_refusal:
            self._postponed[cluster_id, host.name] = (self._clock.monotonic() + _POSTPONED_SECONDS, failure)
        if host.is_cut_off:
            self._remember(cluster_id, host.name, f"client {host.says}; {used_host} was used instead")

    def _record_late_error(self, cluster_id: str, name: str, used_host: str, error: HsmctlError) -> None:
        """Record the error of a slow host whose attempt failed after `used_host` had been chosen."""
        if host := skipped_host(name, cluster_id, error, serves=True, has_other_hosts=True):
            self._record_failure(cluster_id, host, _Failure(error, serves=True, seconds=_COSTLY_SECONDS), used_host)

    def _try_in_turn[T](
        self, search: HostSearch[T], waiting_hosts: list[str], stack: ExitStack, failures: dict[str, _Failure]
    ) -> tuple[str, T] | None:
        """Return the first host that connects, with its program, or None if all fail.

        The next host is started when the previous one has failed or has been silent for the head start. A silent host
        is entered in `failures` with the error `Overtaken`, but its thread runs on, and it is still used if it connects
        first. Errors that are not hsmctl's, and Ctrl-C at a prompt, end the search at once.

        Args:
            waiting_hosts: The hosts in the order in which to try them; each is removed when it is started.
            failures: Receives the reason for each host that failed or was silent.
        """
        progress: queue.SimpleQueue[_HostAttempt[T] | None] = queue.SimpleQueue()
        running: list[_HostAttempt[T]] = []
        # A short --timeout must leave time for the next host.
        head_start = min(self._head_start, current_limit().seconds / 2)
        with ExitStack() as decision:
            while waiting_hosts or running:
                # A running attempt is in `failures` only if it has been silent for its head start.
                if waiting_hosts and all(attempt.host in failures for attempt in running):
                    running.append(_HostAttempt(waiting_hosts.pop(0), self._clock.monotonic()))
                    # However the search ends, release the thread, which waits to close its resources.
                    decision.callback(running[-1].decided.set)
                    attempt = partial(running[-1].run, search, progress)
                    threading.Thread(target=copy_context().run, args=(attempt,), daemon=True).start()
                has_failure = len(failures.keys() - {attempt.host for attempt in running}) > 0
                last_wait = _SHARE_OF_LAST_WAIT * seconds_left() if has_failure else None
                try:
                    ended = progress.get(timeout=head_start if waiting_hosts else last_wait)
                except queue.Empty:
                    if not waiting_hosts:
                        for silent in running:
                            error = timed_out(f"no answer from {silent.host}")
                            failures[silent.host] = _Failure(error, silent.serves, _COSTLY_SECONDS)
                        return None
                    silence = Overtaken(f"no answer within {head_start:.0f} s")
                    failures[running[-1].host] = _Failure(silence, running[-1].serves, _COSTLY_SECONDS)
                    continue
                # A host has been prepared, which restarts its head start.
                if ended is None:
                    continue
                running.remove(ended)
                if ended.program is not None:
                    stack.enter_context(ended.resources.pop_all())
                    for overtaken in running:
                        overtaken.report_late_error = partial(
                            self._record_late_error, search.cluster_id, overtaken.host, ended.host
                        )
                    return ended.host, ended.program
                if not isinstance(ended.error, HsmctlError) or isinstance(ended.error, Interrupted):
                    raise ended.error or AssertionError("an attempt ends with a program or an error")
                failures[ended.host] = _Failure(ended.error, ended.serves, self._clock.monotonic() - ended.began)
        return None


def _try_alone[T](search: HostSearch[T], stack: ExitStack, failures: dict[str, _Failure]) -> tuple[str, T] | None:
    """Try the only host without a thread. Return it with its program, or None if it cannot be prepared."""
    (host,) = search.hosts
    try:
        connect = search.prepare(host, stack)
    except (Unreachable, Conflict) as error:
        failures[host] = _Failure(error, serves=False, seconds=0.0)
        return None
    return host, connect()


def _describe_failures[T](
    search: HostSearch[T], hosts: Sequence[str], failures: Mapping[str, _Failure]
) -> list[SkippedHost]:
    """Describe those of `hosts` that have failed, except hosts that belong to another cluster."""
    described = (
        skipped_host(
            host,
            search.cluster_id,
            failures[host].error,
            serves=failures[host].serves,
            has_other_hosts=len(search.hosts) > 1,
        )
        for host in hosts
        if host in failures
    )
    return list(filter(None, described))


def _final_error[T](search: HostSearch[T], failures: Mapping[str, _Failure]) -> HsmctlError:
    """Return the error of a search in which no host worked.

    It lists the reasons of all hosts. It has the type and hint of the first host that serves the cluster, or else of
    the first refusal. Otherwise it is what `search.none_serves` makes of all errors.
    """
    serving_hosts = [host for host, failure in failures.items() if failure.serves]
    if serving_hosts:
        error = failures[serving_hosts[0]].error
        reasons = "; ".join(f"{host}: {failure.error.why or failure.error}" for host, failure in failures.items())
        return type(error)(f"no client host connects to {search.cluster_id}", reasons, error.hint)
    errors = {host: failure.error for host, failure in failures.items()}
    for failure in failures.values():
        if failure.is_refusal:
            return naming_every_host(search.cluster_id, errors, failure.error)
    return search.none_serves(errors)
