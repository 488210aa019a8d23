"""Runs cloudhsm-cli on a client host so that it reaches only one HSM of a cluster.

The Client SDK always talks to the whole cluster. To compare HSMs, the script `one_hsm` starts cloudhsm-cli in Linux
namespaces from which only one HSM's address is reachable. A change on one HSM would make the HSMs differ, so the
resulting `ReadingSession` can only log in, and list keys and users.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from math import ceil
from pathlib import Path

from hsmctl.agent import one_hsm
from hsmctl.base.clock import Clock
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Unreachable
from hsmctl.base.settings.entries import CliMode
from hsmctl.base.settings.hints import allow_sudo
from hsmctl.base.time_limit import answer_timeout
from hsmctl.host.client_host import CommandResult
from hsmctl.host.io import cli_answers as read
from hsmctl.host.io.cli_answers import CliExchange, CliListener
from hsmctl.host.io.cli_channel import CliChannel
from hsmctl.host.io.cli_modes import ModeChoice
from hsmctl.host.io.cli_session import CliSession
from hsmctl.host.io.cli_single import LAUNCHER, TERMINAL_LAUNCHER
from hsmctl.host.io.context_clients import ConnectedClient, TerminalHost
from hsmctl.host.io.terminal import Terminal
from hsmctl.host.rules.client_check import CLI, CLI_FOLDER
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.sudo import sudo_fix
from hsmctl.host.rules.user import HsmUser
from hsmctl.token.login import Login

_GRACE_SECONDS = 5
_MAX_SECONDS = 86_400
_PROGRAM = ("python3", "-I", "-S", "-c", Path(one_hsm.__file__).read_text(encoding="utf-8"))


class IsolatedCli:
    """Starts cloudhsm-cli for one cluster on one host; several threads can use it."""

    def __init__(
        self,
        client: ConnectedClient,
        cluster_id: str,
        log_in: Callable[[CliSession, Login, str], None],
        clock: Clock,
        mode: CliMode,
        listener: CliListener,
    ) -> None:
        """Prepare the starts; nothing is run yet.

        Args:
            client: The connection to the host, the access to its files, and its settings.
            log_in: Sends a password once. Its last argument names the HSM, for the record of a refusal.
            mode: Whether cloudhsm-cli runs interactively or once for each command on this host.
            listener: Gets everything that cloudhsm-cli prints.
        """
        self._client = client
        self._cluster_id = cluster_id
        self._log_in = log_in
        self._clock = clock
        self._choice = ModeChoice(mode, clock)
        self._listener = listener
        self._sudo: tuple[str, ...] = ()

    @contextmanager
    def open(self, name: str, address: str, deadline: float) -> Iterator[ReadingSession]:
        """Start cloudhsm-cli for the HSM with this name and address, or for the whole cluster if they are empty.

        Raises Denied if the host does not allow namespaces, and another HsmctlError if cloudhsm-cli did not start or
        did not connect to the address.
        """
        with ExitStack() as stack:
            channel, serials = self._start(address, deadline, stack)
            session = CliSession(channel, self._client.files, "")
            yield ReadingSession(serials, session, lambda login: self._log_in(session, login, name))

    def _start(self, address: str, deadline: float, stack: ExitStack) -> tuple[CliChannel, tuple[str, ...]]:
        """Start cloudhsm-cli, and return its channel and the serial numbers of the HSMs that it lists.

        The output of the start shows what went wrong. `one_hsm` prints `NO_NAMESPACES` if it may not create namespaces.
        If the client's settings allow sudo, the start is then repeated with sudo, which later starts use too. `one_hsm`
        prints `CONNECTED` once it has relayed a connection to the address. Without that line, the answer did not come
        from the wanted HSM, and is refused.
        """
        host, _, entry = self._client
        now = self._clock.monotonic()
        sudo = self._sudo
        seconds = min(ceil(max(0.0, deadline - now)) + _GRACE_SECONDS, _MAX_SECONDS)
        arguments = (address, f"{entry.config_folder or CLI_FOLDER}/cloudhsm-cli.cfg", self._cluster_id, str(seconds))
        program = _IsolatedProgram(
            host=host,
            client=entry.name,
            isolation=(*sudo, *_PROGRAM, *arguments),
            cli=entry.cli or CLI,
            deadline=min(deadline, now + answer_timeout()),  # it may wait for the other HSMs without end (UNCONFIRMED)
        )
        first_output: list[str] = []

        def listen(exchange: CliExchange) -> None:
            if not program.has_started:
                first_output.append(exchange.printed)
            self._listener(exchange)

        channel = stack.enter_context(closing(CliChannel(program, self._choice, self._clock, listen)))
        try:
            serials = tuple(hsm.serial for hsm in channel.hsms())
        except HsmctlError as error:
            output = " ".join(read.strip_terminal_codes("".join(first_output)).split())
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
        if address and one_hsm.CONNECTED not in "".join(first_output):
            fix = Command("net probe", cluster=SAME_CLUSTER)
            raise Unreachable("cloudhsm-cli", f"it did not connect to {address}", fix)
        program.has_started = True
        program.deadline = deadline
        return channel, serials


class ReadingSession:
    """An isolated cloudhsm-cli, with the serial numbers of the HSMs that it lists."""

    def __init__(self, serials: tuple[str, ...], session: CliSession, log_in: Callable[[Login], None]) -> None:
        self.serials = serials
        self.log_in = log_in
        self._session = session

    def users(self) -> tuple[HsmUser, ...]:
        """List all users, which needs no login."""
        return read.users(self._session.ask("user list"))

    def keys(self, only: Mapping[str, str] | None = None, *, verbose: bool = True) -> tuple[ReportedKey, ...]:
        """List the token keys that the user can see, without session keys.

        Raises Unreachable if the listing is incomplete.

        Args:
            only: Filters by cloudhsm-cli's attribute names, such as `{"label": "db-kek"}`.
            verbose: If False, a key has only its reference and label.
        """
        keys, total = self._session.keys(only, verbose=verbose)
        if total is not None and total != len(keys):
            fix = "try again while no keys are created or deleted"
            raise Unreachable("key list", f"it listed {len(keys):,} of {total:,} keys", fix)
        return tuple(key for key in keys if key.token)


@dataclass(kw_only=True)
class _IsolatedProgram:
    """cloudhsm-cli behind `one_hsm`. Each single command gets namespaces of its own."""

    host: TerminalHost
    client: str
    isolation: tuple[str, ...]
    """The command that runs what follows it in the namespaces."""
    cli: str
    deadline: float
    """When all commands must have answered."""
    has_started: bool = False
    """Whether the first command has answered; the output until then is kept to explain a failure."""
    cluster_option: tuple[str, ...] = ()
    """Always empty, because the isolated configuration has only one cluster."""

    def start_interactive(self) -> Terminal:
        """Start the interactive mode in a terminal."""
        terminal = self.host.open_terminal((*self.isolation, self.cli, "interactive"), self.deadline)
        return _TimedTerminal(terminal, lambda: self.deadline)

    def start_single(self) -> Terminal:
        """Start the shell script `TERMINAL_LAUNCHER` in a terminal."""
        return self.host.open_terminal((*self.isolation, *TERMINAL_LAUNCHER, self.cli), self.deadline)

    def run_single(self, stdin: bytes, deadline: float) -> CommandResult:
        """Run one command. The launcher comes last, because sudo removes variables."""
        return self.host.run((*self.isolation, *LAUNCHER, self.cli), stdin, min(deadline, self.deadline))


class _TimedTerminal:
    """A terminal with a deadline for all commands."""

    def __init__(self, terminal: Terminal, deadline: Callable[[], float]) -> None:
        self.send = terminal.send
        self.close = terminal.close
        self._deadline = deadline
        self._terminal = terminal

    def receive(self, deadline: float) -> bytes:
        """Receive output; empty if the program has ended."""
        return self._terminal.receive(min(deadline, self._deadline()))
