"""cloudhsm-cli in namespaces of a client host, in which it reaches one HSM only.

A change on one HSM would make the HSMs differ, so the session can only log in, and list keys and users.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from math import ceil
from pathlib import Path

from hsmctl.agent import one_hsm
from hsmctl.base.clock import Clock
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Unreachable
from hsmctl.base.settings.hints import allow_sudo
from hsmctl.host.io import cli_answers as read
from hsmctl.host.io.cli_prompt import CliDialog
from hsmctl.host.io.cli_session import CliSession
from hsmctl.host.io.context_clients import ConnectedClient
from hsmctl.host.io.terminal import Terminal
from hsmctl.host.rules.client_check import CLI, CLI_FOLDER
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.sudo import sudo_fix
from hsmctl.host.rules.user import HsmUser
from hsmctl.token.login import Login

_START_SECONDS = 30.0
"""How long cloudhsm-cli may take to start. It may wait for the other HSMs without end (UNCONFIRMED)."""
_GRACE_SECONDS = 5
_MOST_SECONDS = 86_400
_PROGRAM = ("python3", "-I", "-S", "-c", Path(one_hsm.__file__).read_text(encoding="utf-8"))


class IsolatedCli:
    """Starts cloudhsm-cli for one cluster on one host; several threads can use it."""

    def __init__(
        self, client: ConnectedClient, cluster_id: str, log_in: Callable[[CliSession, Login, str], None], clock: Clock
    ) -> None:
        """`log_in` sends a password once; its last argument names the HSM, for the record of a refusal."""
        self._client = client
        self._cluster_id = cluster_id
        self._log_in = log_in
        self._clock = clock
        self._sudo: tuple[str, ...] = ()

    @contextmanager
    def open(self, name: str, address: str, deadline: float) -> Iterator[ReadingSession]:
        """Start it for the HSM with this name and address, or for the whole cluster if they are empty.

        Raises:
            Denied: the host does not allow namespaces.
            HsmctlError: cloudhsm-cli did not start, or did not connect to the address.
        """
        with ExitStack() as stack:
            terminal, dialog = self._start(address, deadline, stack)
            serials = tuple(hsm.serial for hsm in dialog.hsms())
            if address and one_hsm.CONNECTED.encode() not in terminal.first_output:
                raise Unreachable(
                    "cloudhsm-cli", f"it did not connect to {address}", Command("net probe", cluster=SAME_CLUSTER)
                )
            terminal.deadline = deadline
            session = CliSession(dialog, self._client.files, "")
            yield ReadingSession(serials, dialog, session, lambda login: self._log_in(session, login, name))

    def _start(self, address: str, deadline: float, stack: ExitStack) -> tuple[_TimedTerminal, CliDialog]:
        """Start it, with sudo if the host allows namespaces only to root."""
        host, _, entry = self._client
        now = self._clock.monotonic()
        sudo = self._sudo
        seconds = min(ceil(max(0.0, deadline - now)) + _GRACE_SECONDS, _MOST_SECONDS)
        arguments = (address, f"{entry.config_folder or CLI_FOLDER}/cloudhsm-cli.cfg", self._cluster_id, str(seconds))
        command = (*sudo, *_PROGRAM, *arguments, entry.cli or CLI, "interactive")
        start_deadline = min(deadline, now + _START_SECONDS)
        terminal = _TimedTerminal(host.open_terminal(command, start_deadline), start_deadline)
        stack.callback(terminal.close)
        try:
            return terminal, CliDialog(terminal, self._clock, seconds)
        except HsmctlError as error:
            output = " ".join(read.cleaned(terminal.first_output.decode(errors="replace")).split())
            if sudo and "sudo:" in output:
                raise Denied(f"sudo on {entry.name}", output, sudo_fix(output, "python3")) from error
            if isinstance(error, Conflict) and "python3" in output:
                raise Conflict(f"no python3 on {entry.name}", output, "install it there") from error
            if one_hsm.NO_NAMESPACES not in output:
                raise
            if sudo or not entry.sudo:
                fix = "choose another host with --client" if sudo else allow_sudo(entry.name)
                why = output.partition(f"{one_hsm.NO_NAMESPACES}: ")[2]
                raise Denied(f"{entry.name} does not allow Linux namespaces", why, fix) from error
        self._sudo = ("sudo", "-n", "--")
        return self._start(address, deadline, stack)


class ReadingSession:
    """A running cloudhsm-cli, with the serial numbers of the HSMs that it lists."""

    def __init__(
        self, serials: tuple[str, ...], dialog: CliDialog, session: CliSession, log_in: Callable[[Login], None]
    ) -> None:
        self.serials = serials
        self.log_in = log_in
        self._dialog = dialog
        self._session = session

    def users(self) -> tuple[HsmUser, ...]:
        """All users; this needs no login."""
        return read.users(self._dialog.ask("user list"))

    def keys(self, only: Mapping[str, str] | None = None, *, verbose: bool = True) -> tuple[ReportedKey, ...]:
        """The token keys that the user can see.

        Raises:
            Unreachable: the listing is incomplete.
        """
        keys, total = self._session.keys(only, verbose=verbose)
        if total is not None and total != len(keys):
            fix = "try again while no keys are created or deleted"
            raise Unreachable("key list", f"it listed {len(keys):,} of {total:,} keys", fix)
        return tuple(key for key in keys if key.token)


class _TimedTerminal:
    """A terminal with a deadline for all commands, which keeps the beginning of its output."""

    def __init__(self, terminal: Terminal, deadline: float) -> None:
        self.send = terminal.send
        self.close = terminal.close
        self.deadline = deadline
        self.first_output = b""
        self._terminal = terminal

    def receive(self, deadline: float) -> bytes:
        """Receive output; empty if the program has ended."""
        part = self._terminal.receive(min(deadline, self.deadline))
        if len(self.first_output) < 65_536:
            self.first_output += part
        return part
