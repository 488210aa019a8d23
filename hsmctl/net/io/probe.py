"""Tests one connection from a client host to an HSM: opens it, measures the time, and does a TLS handshake.

`NetProbes` calls this for `net probe`. The connection is either forwarded through the client host or opened there by a
bash script. The probe never logs in to an HSM and connects only to HSM ports. A connection that the command's deadline
cut short is an error, and is not reported as timed out.
"""

import time
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from cryptography import x509

from hsmctl.base.bytestream import ByteStream
from hsmctl.base.certificate_encoding import refuse_loose_encoding
from hsmctl.base.clock import Clock
from hsmctl.base.command import Command
from hsmctl.base.errors import Unreachable, UsageError, reason
from hsmctl.base.pem import read_certificates
from hsmctl.base.time_limit import deadline_for_answer, more_time
from hsmctl.connection import Connection
from hsmctl.host.client_host import ClientHost
from hsmctl.host.io.multiplexed_session import RelayedStream
from hsmctl.host.rules.probe import (
    ConnectionFailure,
    ProbeAnswer,
    ProbeMethod,
    ProbeResult,
    ProbeTarget,
    failure_from_message,
)
from hsmctl.net.io.outer_tls import HandshakeResult, do_handshake


@dataclass(frozen=True, slots=True, kw_only=True)
class ProbeLimits:
    """Time limits and number of attempts."""

    open: float = 5.0
    """Seconds a connection may take to open."""
    handshake: float = 5.0
    """Seconds the TLS handshake may take."""
    opens: int = 3
    """The number of connections to open to an HSM that answers, to measure the time. Only the first does a TLS
    handshake, because AWS limits the number of an HSM's clients."""
    losses: int = 2
    """Connections that may time out before the probe of this port ends."""


_DEFAULT_LIMITS = ProbeLimits()


class TlsProber:
    """Probes an HSM's port through a client host."""

    @classmethod
    def of(cls, connection: Connection) -> Self:
        """Create the prober with the context's customer CA; `Connection.use` calls this."""
        return cls(connection.clock, connection.context.customer_ca)

    def __init__(self, clock: Clock, customer_ca: Path | None, limits: ProbeLimits = _DEFAULT_LIMITS) -> None:
        """Read the customer CA's certificates (PEM).

        Raises:
            UsageError: the file contains no certificate.
        """
        self._clock = clock
        self._limits = limits
        self._anchors: list[x509.Certificate] = []
        if customer_ca:
            self._anchors = _load_ca_certificates(customer_ca)

    def probe(self, host: ClientHost, target: ProbeTarget, deadline: float) -> ProbeResult:
        """Probe one port, including TLS; `deadline` is a monotonic time.

        A first connection that times out is tried again, up to `ProbeLimits.losses` attempts; any other failure ends
        the probe. Once one opens, it does the TLS handshake, and further connections only measure the time.

        Raises Unreachable if the client host does not answer, or there is too little time left.
        """
        losses = 0
        while isinstance(first_attempt := self._open(host, target, deadline), ConnectionFailure):
            losses += 1
            if first_attempt.answer is not ProbeAnswer.TIMED_OUT or losses >= self._limits.losses:
                return ProbeResult(
                    target=target, answer=first_attempt.answer, detail=first_attempt.detail, losses=losses
                )
        with closing(first_attempt.stream):
            handshake, handshake_seconds = self._do_handshake(host, target, first_attempt.stream, deadline)
        open_seconds = [first_attempt.seconds]
        for _ in range(self._limits.opens - 1):
            attempt = self._open(host, target, deadline)
            if isinstance(attempt, ConnectionFailure):
                losses += 1
            else:
                attempt.stream.close()
                open_seconds.append(attempt.seconds)
        return ProbeResult(
            target=target,
            answer=handshake.answer,
            detail=handshake.detail,
            opens=tuple(open_seconds),
            handshake=handshake_seconds,
            losses=losses,
            fingerprint=handshake.fingerprint,
        )

    def probe_by_command(
        self, host: ClientHost, targets: Sequence[ProbeTarget], deadline: float
    ) -> tuple[ProbeResult, ...]:
        """Probe ports with a shell command on the host, TCP only. For hosts that can pass on no connection.

        Raises:
            Unreachable: the client host does not answer, lacks the shell, or there is too little time left.
        """
        data = [f"{self._limits.open:g}", *(f"{target.address} {target.port}" for target in targets)]
        finished = host.run(_COMMAND, (_SCRIPT + "\n".join(data) + "\n").encode(), deadline_for_answer(deadline))
        greeting, *lines = finished.stdout.decode(errors="replace").splitlines() or [""]
        if greeting != _GREETING:
            why = finished.stderr.decode(errors="backslashreplace").strip().rpartition("\n")[2] or "no answer"
            raise Unreachable(f"{host.name} cannot run the probe", why, "the host needs bash and timeout (coreutils)")
        answers = {index: answer for index, _, answer in (line.partition("\t") for line in lines)}
        return tuple(_parse_result(target, answers.get(str(index), "")) for index, target in enumerate(targets))

    def _open(self, host: ClientHost, target: ProbeTarget, deadline: float) -> _OpenConnection | ConnectionFailure:
        """Open one connection; raise Unreachable if it timed out only because the deadline passed.

        A `RelayedStream` is opened by a script on the host, which measures the time there. For any other stream the
        time is measured here, less the round trip to the host.
        """
        began = time.monotonic()
        stream_or_failure = host.open_stream(target.address, target.port, min(deadline, began + self._limits.open))
        ended = time.monotonic()
        if isinstance(stream_or_failure, RelayedStream):
            return _OpenConnection(stream_or_failure, stream_or_failure.connect_seconds)
        if not isinstance(stream_or_failure, ConnectionFailure):
            return _OpenConnection(stream_or_failure, max(0.0, ended - began - host.round_trip))
        if stream_or_failure.answer is ProbeAnswer.TIMED_OUT and ended >= deadline:
            raise _deadline_error(host, target)
        return stream_or_failure

    def _do_handshake(
        self, host: ClientHost, target: ProbeTarget, stream: ByteStream, deadline: float
    ) -> tuple[HandshakeResult, float]:
        """Do the TLS handshake; returns the result and the seconds it took."""
        began = time.monotonic()
        handshake = do_handshake(
            stream, self._anchors, self._clock.now(), min(deadline, began + self._limits.handshake)
        )
        ended = time.monotonic()
        if handshake.answer is ProbeAnswer.OPEN_TLS_TIMED_OUT and ended >= deadline:
            raise _deadline_error(host, target)
        return handshake, ended - began


@dataclass(frozen=True, slots=True)
class _OpenConnection:
    """An open connection and the seconds it took to open, without the time to the client host."""

    stream: ByteStream
    seconds: float


_COMMAND = ("env", "LC_ALL=C", "bash", "-s")
_GREETING = "hsmctl-probe 1"
_SCRIPT = f"""\
probe() {{
    local began=$EPOCHREALTIME said status
    said=$(timeout "$limit" bash -c 'exec 3<>"/dev/tcp/$0/$1"' "$2" "$3" 2>&1 </dev/null)
    status=$?
    printf '%s\\t%s\\t%s\\t%s\\t%s\\n' "$1" "$status" "$began" "$EPOCHREALTIME" "${{said##*: }}"
}}
main() {{
    echo '{_GREETING}'
    local limit address port place=0
    read -r limit
    while read -r address port; do
        probe "$place" "$address" "$port" &
        place=$((place + 1))
    done
    wait
}}
main
"""
"""Standard input of bash: the script, the time limit in seconds, then one address and port per line."""
_TIMEOUT_STATUS = 124
"""Exit status of timeout(1) when it had to end the command."""


def _deadline_error(host: ClientHost, target: ProbeTarget) -> Unreachable:
    what = f"no result for {target.hsm_id} from {host.name}"
    return Unreachable(what, "the time limit was too short", more_time())


def _parse_result(target: ProbeTarget, line: str) -> ProbeResult:
    """Parse a line of the script's output: exit status, start, end, and the end of the error message."""
    match line.split("\t"):
        case ["0", began, ended, _]:
            return ProbeResult(
                target=target, answer=ProbeAnswer.OPEN, method=ProbeMethod.COMMAND, opens=_elapsed_seconds(began, ended)
            )
        case [status, _, _, message]:
            if status == str(_TIMEOUT_STATUS):
                failure = ConnectionFailure(ProbeAnswer.TIMED_OUT, "timed out")
            else:
                failure = failure_from_message(message)
            return ProbeResult(
                target=target, answer=failure.answer, detail=failure.detail, method=ProbeMethod.COMMAND, losses=1
            )
        case _:
            return ProbeResult(
                target=target,
                answer=ProbeAnswer.FAILED,
                detail="the client host's shell returned no result",
                method=ProbeMethod.COMMAND,
            )


def _elapsed_seconds(began: str, ended: str) -> tuple[float, ...]:
    """Return the seconds between two of the shell's timestamps as a 1-tuple; empty if it gave none."""
    try:
        return (max(0.0, float(ended) - float(began)),)
    except ValueError:
        return ()


def _load_ca_certificates(file: Path) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(read_certificates(file).encode())
    except (OSError, ValueError) as error:
        refuse_loose_encoding(error, str(file))
        raise UsageError(
            f"no customer CA certificate in {file}", reason(error), Command("config show", cluster=None)
        ) from error
