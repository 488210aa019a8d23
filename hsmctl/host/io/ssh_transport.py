"""Extends paramiko's Transport for hsmctl: deadlines, keep-alives, and the reason why a channel failed.

Probes of HSM ports open many TCP channels through a client host at once. paramiko stores the error of a failed channel
in one variable for the whole connection, so parallel channels get each other's errors. It also drops the server's
message, which is the only way to distinguish refused from timed out. So two private methods are overridden.
pyproject.toml therefore limits paramiko's version, and a test fails if the methods disappear.
"""

import logging
import socket
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import cast

import paramiko
from paramiko.common import cMSG_GLOBAL_REQUEST
from paramiko.packet import Packetizer

from hsmctl.base.text_format import printable
from hsmctl.base.time_limit import answer_timeout
from hsmctl.host.io.session_pulse import SessionPulse
from hsmctl.host.io.ssh_certificate import SUFFIX, plain_key, type_of
from hsmctl.host.io.ssh_host_key import AUTHORITY, HostKey, KnownHost
from hsmctl.host.rules.probe import ConnectionFailure, ProbeAnswer, failure_from_message

_PROHIBITED = 1
"""SSH_OPEN_ADMINISTRATIVELY_PROHIBITED (RFC 4254, 5.1)."""
_KEEPALIVE_SECONDS = 10

_WEAK = {
    "ciphers": ["aes128-cbc", "aes192-cbc", "aes256-cbc", "3des-cbc"],
    "macs": ["hmac-sha1", "hmac-md5", "hmac-sha1-96", "hmac-md5-96"],
}
"""Algorithms that paramiko still offers and OpenSSH does not."""

# paramiko logs every refused channel as an error; here it is a normal result.
logging.getLogger("paramiko").setLevel(logging.CRITICAL)


class _GreetingReader(Packetizer):
    """A packetizer that waits until a deadline for the server's SSH version line.

    After any other line, such as Session Manager's greeting, paramiko itself would wait only 2 s.
    """

    deadline = 0.0
    last_line = ""
    """The last other line that was read while the version line has not arrived, for error messages."""
    silent_since: float | None = None
    """When the server last sent something, if a keep-alive is unanswered; otherwise None."""
    pulse: SessionPulse

    def read_message(self) -> tuple[int, paramiko.Message]:
        """Read a message, which shows that the server is alive."""
        message = super().read_message()
        self.silent_since = None
        self.pulse.note_answer()
        return message

    def readline(self, timeout: float) -> str:  # noqa: ARG002 - paramiko's signature
        """Read a line before the deadline. paramiko reads lines only until the server's."""
        line = super().readline(time_left(self.deadline))
        if line.startswith("SSH-"):
            self.last_line = ""
        elif line.strip():
            self.last_line = line.strip()
        return line


class SshTransport(paramiko.Transport):
    """One SSH connection. Several threads can call `open_tcp` at the same time."""

    def __init__(self, sock: socket.socket | paramiko.Channel) -> None:
        super().__init__(sock, disabled_algorithms=_WEAK, packetizer_class=_GreetingReader)
        self._greeting = cast(_GreetingReader, self.packetizer)
        self.pulse = self._greeting.pulse = SessionPulse(self._ping)
        self._algorithms: tuple[str, ...] = ()
        self._this_thread = threading.local()
        self._reasons: dict[int, tuple[int, str]] = {}

    @property
    def preferred_keys(self) -> tuple[str, ...]:
        """The host key algorithms to offer, best first. Overrides paramiko's property, which prefers plain keys."""
        return self._algorithms or tuple(super().preferred_keys)

    def shake_hands(self, known_hosts: Sequence[KnownHost], banner_seconds: float, deadline: float) -> HostKey:
        """Do the SSH handshake and return the server's host key; its first line must come within `banner_seconds`.

        Raises:
            paramiko.SSHException: there is no common SSH version or algorithm, or no answer before the deadline.
        """
        self._greeting.deadline = min(time.monotonic() + banner_seconds, deadline)
        self.handshake_timeout = time_left(deadline)
        self._algorithms = tuple(_order_host_key_algorithms(super().preferred_keys, known_hosts))
        try:
            self.start_client(timeout=time_left(deadline))
        except paramiko.SSHException as error:
            if self.remote_version:
                raise
            raise paramiko.SSHException(self._why_no_banner()) from error
        if not self.initial_kex_done:  # start_client returns without an error at its time-out
            why = "the SSH handshake timed out" if self.remote_version else self._why_no_banner()
            raise paramiko.SSHException(why)
        key = self.get_remote_server_key()
        certificate = key.public_blob.key_blob if key.public_blob else b""
        blob = plain_key(certificate) or key.asbytes()
        return HostKey(type_of(blob), blob, certificate)

    def keep_alive(self) -> None:
        """Start sending keep-alives, and close the connection if they stay unanswered too long.

        The limit is `answer_timeout()`: 30 s, or the rest of a longer --timeout. This detects a dead host even while a
        program on it is allowed to be silent for longer.
        """
        self._greeting.set_keepalive(_KEEPALIVE_SECONDS, partial(self._send_keepalive, answer_timeout()))

    def _send_keepalive(self, max_silence_seconds: float) -> None:
        """Send a keep-alive that asks for a reply, unlike paramiko's own. This runs on paramiko's thread."""
        now = time.monotonic()
        if self._greeting.silent_since is None:
            self._greeting.silent_since = now - _KEEPALIVE_SECONDS
        elif now - self._greeting.silent_since >= max_silence_seconds:
            raise paramiko.SSHException("the host has stopped answering")
        self._ping()

    def _ping(self) -> None:
        request = paramiko.Message()
        request.add_byte(cMSG_GLOBAL_REQUEST)
        request.add_string("keepalive@openssh.com")
        request.add_boolean(b=True)
        if self.clear_to_send.is_set():  # not during a key exchange
            with suppress(OSError, EOFError):  # paramiko's thread notices that the connection has ended
                self.packetizer.send_message(request)

    def measure_round_trip(self, deadline: float) -> float:
        """The shortest of three round-trip times in seconds."""
        with closing_at(deadline, self):
            return min(self._round_trip() for _ in range(3))  # a delayed TCP acknowledgement can add 40 ms

    def open_tcp(self, host: str, port: int, deadline: float) -> paramiko.Channel | ConnectionFailure:
        """Open a TCP connection from the server. If it cannot be opened, return the reason.

        Raises:
            paramiko.SSHException: the SSH connection itself is lost.
        """
        while True:
            self._this_thread.number = None
            try:
                # Without a time-out paramiko waits an hour. A channel that sshd opens after it is ignored.
                return self.open_channel("direct-tcpip", (host, port), ("127.0.0.1", 0), timeout=time_left(deadline))
            except paramiko.SSHException as error:  # the error may belong to another thread
                reason = self._reasons.pop(self._this_thread.number, None)
                if reason is not None:
                    return _channel_failure(*reason)
                if not self.is_active():
                    raise paramiko.SSHException("the SSH connection ended") from error
                if time.monotonic() >= deadline:
                    return ConnectionFailure(ProbeAnswer.TIMED_OUT, "timed out")
                # paramiko goes by the time of day, so it gives up early if that is set forward. Then ask again.
                is_unanswered = self._this_thread.number in self.channel_events
                if not is_unanswered:
                    return ConnectionFailure(ProbeAnswer.FAILED, str(error))

    def get_exception(self) -> Exception | None:
        """The error that ended the connection, always as SSHException; a faulty server can cause other types."""
        error = super().get_exception()
        if error is None or isinstance(error, paramiko.SSHException):
            return error
        return paramiko.SSHException(str(error) or "the server closed the connection")

    def _why_no_banner(self) -> str:
        why = "the connection ended before an SSH server answered"
        if time.monotonic() >= self._greeting.deadline:
            why = "timed out before an SSH server answered (ConnectTimeout)"
        if self._greeting.last_line:
            why += f', after "{printable(self._greeting.last_line)}"'
        return why

    def _next_channel(self) -> int:
        """Remember the number of the channel that this thread opens. Overrides paramiko's method."""
        number: int = super()._next_channel()  # type: ignore[misc] # private, so not in the stubs
        self._this_thread.number = number
        return number

    def _parse_channel_open_failure(self, message: paramiko.Message) -> None:
        """Store the server's error code and message by channel. Overrides paramiko's method."""
        channel_number = message.get_int()
        code = message.get_int()
        server_message = message.get_text()
        self._reasons[channel_number] = code, server_message
        message.rewind()
        super()._parse_channel_open_failure(message)  # type: ignore[misc]

    def _round_trip(self) -> float:
        """The seconds for one request that every server answers."""
        began = time.monotonic()
        self.global_request("keepalive@openssh.com")
        return time.monotonic() - began


def _channel_failure(code: int, server_message: str) -> ConnectionFailure:
    """The meaning of a refused channel (RFC 4254, 5.1): a rule of sshd, or the error of connect(2) on the host."""
    if code == _PROHIBITED:
        return ConnectionFailure(
            ProbeAnswer.PROHIBITED, "the host's sshd does not allow forwarding to it (AllowTcpForwarding, PermitOpen)"
        )
    if server_message == "open failed":  # OpenSSH's message if connect(2) fails at once
        return ConnectionFailure(ProbeAnswer.UNREACHABLE, "the host has no route to it")
    return failure_from_message(server_message)


def _order_host_key_algorithms(algorithms: Sequence[str], known_hosts: Sequence[KnownHost]) -> Sequence[str]:
    """The algorithms in the order to offer. A server sends the key type that the client prefers.

    So the types of known keys come first; if an authority is known, certificates come before plain keys.
    """
    knows_authority = any(line.marker == AUTHORITY for line in known_hosts)
    known_types = {line.key.key_type for line in known_hosts if not line.marker}

    def rank(algorithm: str) -> tuple[bool, bool]:
        is_certificate = algorithm.endswith(SUFFIX)
        return is_certificate != knows_authority, _key_type(algorithm) not in known_types

    return sorted(algorithms, key=rank)


def _key_type(algorithm: str) -> str:
    """The type of the plain key for a signature algorithm (RFC 8332)."""
    if algorithm.startswith("rsa-sha2-"):
        return "ssh-rsa"
    return algorithm.removesuffix(SUFFIX)


def time_left(deadline: float) -> float:
    """The seconds until the deadline."""
    return max(0.0, deadline - time.monotonic())


@contextmanager
def closing_at(deadline: float, closable: paramiko.Transport | paramiko.Channel) -> Iterator[None]:
    """Close a transport or channel if the deadline passes inside the `with` block.

    This interrupts calls of paramiko that have no timeout.
    """
    timer = threading.Timer(time_left(deadline), closable.close)
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
