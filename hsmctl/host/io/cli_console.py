"""Runs AWS's cloudhsm-cli on a client host, which may be this machine, for one cluster.

A `CliConsole` runs the commands that need no login, and its `login` yields a `CliSession` for the others. Every login
is preceded by `user list`, and passes the `LoginGate`, which keeps a refused password from being sent again.

The interactive mode is preferred: every new process connects to every HSM again, and a single command has the PIN in
its environment, which root and other processes of the same user can read.

One channel (the "reader") serves all commands without a login and stays open. A login takes it over and closes it at
the end.

SDK 5 addresses clusters and never a single HSM, so every answer covers the HSMs that the host is connected to. A change
that ends in Unreachable may have happened; check before repeating it.
"""

import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from hsmctl.base.clock import Clock
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import (
    Conflict,
    Denied,
    HsmctlError,
    Interrupted,
    MfaRequired,
    PinRefused,
    TimedOut,
    Unreachable,
    UsageError,
)
from hsmctl.base.secret import Secret
from hsmctl.base.settings.entries import ClientEntry, CliMode
from hsmctl.base.time_limit import LONG_SILENCE_SECONDS, answer_timeout
from hsmctl.host.approval import LoginGate, SigningKey
from hsmctl.host.client_host import ENDS_ON_HANG_UP
from hsmctl.host.io import cli_answers as read
from hsmctl.host.io.cli_answers import CliAnswer, CliListener
from hsmctl.host.io.cli_channel import CliChannel
from hsmctl.host.io.cli_modes import ModeChoice
from hsmctl.host.io.cli_prompt import PASSWORD
from hsmctl.host.io.cli_session import CliSession
from hsmctl.host.io.cli_single import LAUNCHER, TERMINAL_LAUNCHER
from hsmctl.host.io.cli_trial import current_trial
from hsmctl.host.io.cli_version import parse_version, read_version
from hsmctl.host.io.context_clients import ConnectedClient, ContextClients, TerminalHost
from hsmctl.host.io.host_files import (
    HostFiles,
    check_no_sdk3,
    parse_configuration,
    without_availability_check,
    without_ca_file,
)
from hsmctl.host.io.trusted_ca import read_trusted_ca
from hsmctl.host.rules.cli_messages import WRONG_PASSWORD
from hsmctl.host.rules.cli_session_commands import PartlyRefused, login_line
from hsmctl.host.rules.client_check import CLI, CLI_FOLDER, ClientConfiguration, ConfiguredCluster
from hsmctl.host.rules.mtls import Anchor
from hsmctl.host.rules.quorum import QuorumToken
from hsmctl.host.rules.user import UNACTIVATED, HsmInfo, HsmUser, Role, check_may_log_in, find
from hsmctl.token.login import Login
from hsmctl.token.rules.login_advice import unknown_refusal
from hsmctl.token.rules.replica import Replica

if TYPE_CHECKING:
    from hsmctl.host.client_host import CommandResult
    from hsmctl.host.io.client_hosts import HostConnections
    from hsmctl.host.io.isolated_cli import IsolatedCli
    from hsmctl.host.io.terminal import Terminal

_IS_READABLE = ("sh", "-c", 'IFS= read -r path; test -r "$path"')
_NOT_LOGGED_IN = "You must be logged in"


class CliConsoles:
    """Opens cloudhsm-cli on the client hosts that the context, the selected settings, lists."""

    def __init__(
        self,
        hosts: HostConnections,
        entries: Sequence[ClientEntry],
        gate: LoginGate,
        clock: Clock,
        state_folder: Path | None = None,
    ) -> None:
        """Prepare the consoles; nothing is connected yet.

        Args:
            entries: The settings of the client hosts.
            gate: Returns the context manager around each login. It refuses a password that was refused before, and
                records a password as refused if PinRefused is raised inside it.
            state_folder: Where the hosts without an interactive mode are remembered.
        """
        self._choices = {entry.name: ModeChoice.for_client(entry, clock, state_folder) for entry in entries}
        self._clients = ContextClients(hosts, entries, clock)
        self._gate = gate
        self._clock = clock

    def names(self) -> tuple[str, ...]:
        """Return the names of the hosts, in the order of the context; `local` is this machine."""
        return self._clients.names()

    @contextmanager
    def open(self, host: str, cluster_id: str, config: str = "") -> Iterator[CliConsole]:
        """Open cloudhsm-cli on a host, for one cluster; `config` is a file there that replaces its configuration.

        It does not check which cluster the host serves: everything else opens a console with `ConsoleChooser`.

        Raises:
            Conflict: no such host, or no cloudhsm-cli on it.
            Denied: its host key is unknown, changed or revoked, or it refused the login.
            Unreachable: it did not answer.
        """
        with self._clients.connect(host) as client, ExitStack() as stack:
            # `doctor` and `config setup` can force a mode and listen to the output; otherwise `trial.mode` is None.
            trial = current_trial()
            choice = self._choices[host]
            if trial.mode is not None:
                choice = choice.forced_to(trial.mode)
            yield CliConsole(
                client, cluster_id, _ConsoleDependencies(self._gate, self._clock, choice, trial.listener), stack, config
            )


@dataclass(frozen=True, slots=True)
class _ConsoleDependencies:
    """What a console works with, whatever its configuration file is."""

    gate: LoginGate
    clock: Clock
    choice: ModeChoice
    listener: CliListener


@dataclass(frozen=True, slots=True)
class _HostProgram:
    """Starts cloudhsm-cli on one host with one configuration file; it implements `CliProgram`."""

    host: TerminalHost
    client: str
    cli: str
    config: str
    cluster_option: tuple[str, ...] = ()

    def start_interactive(self) -> Terminal:
        """Start the interactive mode in a terminal."""
        return self.start("interactive", *self.cluster_option)

    def start_single(self) -> Terminal:
        """Start the shell script `TERMINAL_LAUNCHER` in a terminal."""
        return self.host.open_terminal((*self._env, *TERMINAL_LAUNCHER, self.cli), time.monotonic() + answer_timeout())

    def start(self, *arguments: str) -> Terminal:
        """Start the program in a terminal."""
        return self.host.open_terminal((*self._env, self.cli, *arguments), time.monotonic() + answer_timeout())

    def run_single(self, stdin: bytes, deadline: float) -> CommandResult:
        """Run one command through the shell script `LAUNCHER`, which reads it from `stdin`."""
        try:
            return self.host.run((*self._env, ENDS_ON_HANG_UP, *LAUNCHER, self.cli), stdin, deadline)
        except Unreachable as error:
            raise type(error)(f"no answer from cloudhsm-cli on {self.client}", error.why, error.hint) from error

    @property
    def _env(self) -> tuple[str, ...]:
        """Return the command that names the configuration; the host's environment may name another file."""
        return ("env", f"CLOUDHSM_CONFIG_FILENAME={self.config}")


class CliConsole:
    """cloudhsm-cli on one connected host."""

    def __init__(
        self,
        client: ConnectedClient,
        cluster_id: str,
        dependencies: _ConsoleDependencies,
        stack: ExitStack,
        config: str,
    ) -> None:
        """Prepare the console without starting anything. Sessions are closed with `stack`.

        Args:
            client: The connection to the host, the access to its files, and its settings.
            config: The path of a configuration file on the host to use instead of cloudhsm-cli.cfg; empty for none.
        """
        self._client = client
        self._client_host, self._files, entry = client
        self._has_custom_config = bool(config)
        self._config = config or f"{entry.config_folder or CLI_FOLDER}/cloudhsm-cli.cfg"
        self._program = _HostProgram(self._client_host, entry.name, entry.cli or CLI, self._config)
        self._default_ca_path = f"{entry.config_folder or CLI_FOLDER}/customerCA.crt"
        self._default_ca = ""
        """Read together with the configuration, which nearly always names this file."""
        self._cluster_id = cluster_id
        self._dependencies = dependencies
        self._gate = dependencies.gate
        self._clock = dependencies.clock
        self._stack = stack
        self._reader_lock = threading.Lock()
        self._open_reader: CliChannel | None = None
        self.host = entry.name

    @property
    def mode(self) -> CliMode:
        """Return the mode that is used; AUTO until the first command has shown it."""
        return self._dependencies.choice.mode

    def version(self, *, in_terminal: bool = True) -> str:
        """Read the release of cloudhsm-cli with its configuration, by default in a terminal. This needs no HSM.

        Raises:
            Conflict: the configuration or a file that it names cannot be read, or the program is missing or fails.
            Unreachable: the host gives no terminal.
        """
        # A host that is configured for another cluster keeps its first entry when it is switched to this one.
        entry = self._configuration.entry_for(self._cluster_id) or next(
            iter(self._configuration.clusters), ConfiguredCluster()
        )
        for path in filter(None, (entry.client_certificate, entry.client_key)):
            if self._files.run(_IS_READABLE, f"{path}\n".encode()).status:
                why = "the configuration names this file, and the login cannot read it"
                raise Conflict(
                    f"{self.host}: {path}", why, "let the login read it, or remove it from the configuration"
                )
        if not in_terminal:
            # The launcher's input: no variables, an empty line, then one argument on each line.
            result = self._program.run_single(b"\n--version\n", time.monotonic() + answer_timeout())
            return parse_version(result.stdout + result.stderr, self.host)
        with closing(self._program.start("--version")) as terminal:
            return read_version(terminal, time.monotonic() + answer_timeout(), self.host)

    def ask(self, line: str) -> CliAnswer:
        """Run a command without a login, as it would be typed. Threads that log in at the same time share a session."""
        with self._reader_lock:
            return self._reader.ask(line)

    def require_session(self, lines: Sequence[str]) -> None:
        """Check that the interactive mode comes up, which the commands in `lines` need.

        Raises:
            NoSession: it does not. The hint has the commands to type.
        """
        with self._reader_lock:
            self._reader.require_session(lines)

    def hsms(self) -> tuple[HsmInfo, ...]:
        """Return the HSMs that this host is connected to."""
        with self._reader_lock:
            return self._reader.hsms()

    def users(self) -> tuple[HsmUser, ...]:
        """Return all users of the cluster."""
        return read.users(self.ask("user list"))

    def anchors(self) -> tuple[Anchor, ...]:
        """Return the trust anchors for client certificates."""
        return read.anchors(self.ask("cluster mtls list-trust-anchors"))

    def quorum(self) -> tuple[Mapping[str, int | None], Sequence[QuorumToken] | None]:
        """Return the number of approvals that each service needs, and the open tokens.

        A service without a quorum has 0, and one on which the HSMs disagree has None. The tokens are None if they
        cannot be listed.
        """
        values = read.quorum_values(self.ask("quorum token-sign list-quorum-values"))
        return values, read.open_tokens(self.ask)

    def configuration(self) -> ClientConfiguration:
        """Return the configuration of cloudhsm-cli on this host."""
        return self._configuration

    def trusted_ca(self) -> str:
        """Return the text of the CA file that is configured for the cluster; empty if it cannot be read."""
        entry = self._configuration.entry_for(self._cluster_id)
        if entry and entry.ca_file == self._default_ca_path:
            return self._default_ca
        return read_trusted_ca(self._files, self._configuration, self._cluster_id)

    def activate(self, password: Secret) -> None:
        """Set the password of the first admin, which makes the cluster ACTIVE.

        Raises:
            Conflict: the cluster is activated already.
        """
        if all(user.role != UNACTIVATED for user in self.users()):
            raise Conflict(
                f"{self._cluster_id} is already activated",
                "its admin has a password",
                Command("user list", cluster=SAME_CLUSTER),
            )
        with closing(self._take_reader()) as channel:
            channel.ask("cluster activate", {PASSWORD: password})

    @contextmanager
    def login(
        self, login: Login, role: Role, factor: SigningKey | None = None, *, checks_user: bool = True
    ) -> Iterator[CliSession]:
        """Log in. The session and its tokens end with the context.

        What is bound to fail is refused before the password is sent. That includes a crypto user's login with single
        commands while only one HSM is connected and the SDK's key availability check is on: such a login is tested with
        `key list`, which would fail after a long wait.

        A password can also turn out to be wrong inside the `with` block. Either another HSM rejects it, so that a
        command fails with "You must be logged in", or a later single command is refused. The password is then blocked
        too. PinRefused replaces the block's error; if the block ends without an error, the refusal is only recorded.

        Raises Denied if the password was not sent because the user is locked or differs between HSMs, or the password
        was refused before. Raises PinRefused if the cluster refused the password, NoSession if MFA needs the
        interactive mode and the host has none, and Conflict if the key availability check lacks a second HSM.

        Args:
            factor: The MFA key. A user with MFA cannot log in without it.
            checks_user: Whether to consult `user list` first. Only `doctor` turns this off, if it has found that `user
                list` cannot be read.
        """
        login = replace(login, is_admin=role is Role.ADMIN)
        if checks_user:
            self._check_user(login, role, factor)
        entry = self._configuration.entry_for(self._cluster_id)
        # The SDK's key availability check refuses keys that fewer than two HSMs have, and only after a long wait.
        checks_availability = role is Role.CRYPTO_USER and entry is not None and entry.availability_check
        with closing(self._take_reader()) as channel:
            session = CliSession(channel, self._files, login.user, checks_availability=checks_availability)
            channel.start()
            if factor:
                channel.require_session([login_line(login.user, role, mfa_file="FILE")])
            if not channel.is_interactive:  # the login of single commands is tested with `key list`
                session.check_two_hsms("key list")
            self._log_in(session, login, self.host, role, factor)
            try:
                yield session
            except HsmctlError as error:
                # `channel.refusal` is set if a single command was refused with the password that had been accepted.
                if channel.refusal or isinstance(error, PartlyRefused) or _NOT_LOGGED_IN in str(error):
                    self._record_late_refusal(login, channel.refusal or error)
                raise
            if channel.refusal:  # the caller has caught the error and carried on
                with suppress(Denied):
                    self._record_late_refusal(login, channel.refusal)

    def join(self, session: CliSession, login: Login, role: Role, factor: SigningKey | None = None) -> None:
        """Log a session of another cluster in to this one too, as replication needs; raises the errors of `login`."""
        self._check_user(login, role, factor)
        self._log_in(session, replace(login, is_admin=role is Role.ADMIN), self.host, role, factor, joining=True)

    @contextmanager
    def without_availability_check(self) -> Iterator[CliConsole]:
        """Open a console on a temporary configuration that also lists keys which only one HSM has."""
        with self._with_configuration(without_availability_check) as console:
            yield console

    def reads_named_configuration(self) -> bool:
        """Test whether cloudhsm-cli obeys CLOUDHSM_CONFIG_FILENAME.

        If it does, it fails on a copy of the configuration that lacks the CA file. Call this only after a command has
        worked with the real file.
        """
        with self._with_configuration(without_ca_file) as console:
            try:
                console.ask("cluster hsm-info")
            except Interrupted, TimedOut:
                raise
            except HsmctlError:
                return True
        return False

    def configuration_text(self) -> str:
        """Read the configuration file of cloudhsm-cli."""
        return self._files.read(self._config)

    @contextmanager
    def _with_configuration(self, change: Callable[[str, str], str]) -> Iterator[CliConsole]:
        """Open a console on a temporary copy of the configuration; `change` gets the path and text of the file."""
        with closing(HostFiles(self._client_host, self._clock)) as files, ExitStack() as stack:
            text = change(self._config, files.read(self._config))
            console = CliConsole(self._client, self._cluster_id, self._dependencies, stack, files.put(text))
            console._has_custom_config = self._has_custom_config  # the copy selects its cluster as the original does
            yield console

    def isolated(self, logins: Sequence[Login]) -> IsolatedCli:
        """Return a cloudhsm-cli that can be limited to one HSM at a time, to read as these crypto users.

        Raises Denied if a user is locked, differs between HSMs or uses MFA.
        """
        from hsmctl.host.io.isolated_cli import IsolatedCli  # late, because it reads its program from a file

        for login in logins:
            self._check_user(login, Role.CRYPTO_USER, None)

        def log_in(session: CliSession, login: Login, hsm: str) -> None:
            """Log in to the HSM named `hsm`; if that is empty, to the whole cluster, where every HSM must accept."""
            self._log_in(session, login, hsm or self.host, everywhere=not hsm)

        if self.mode is CliMode.AUTO:  # find the mode now: in isolation, a failure has too many other causes
            self.hsms()
        return IsolatedCli(self._client, self._cluster_id, log_in, self._clock, self.mode, self._dependencies.listener)

    def _check_user(self, login: Login, role: Role, factor: SigningKey | None) -> None:
        """Refuse a login that `user list` shows would fail, before a password attempt is spent on it."""
        users = self.users()
        user = find(users, login.user)
        check_may_log_in(user, role, users)
        if user.mfa and factor is None:
            raise MfaRequired(f"user {user.name}", "it uses MFA", "this command needs a user without MFA")

    def _log_in(
        self,
        session: CliSession,
        login: Login,
        where: str,
        role: Role = Role.CRYPTO_USER,
        factor: SigningKey | None = None,
        *,
        everywhere: bool = False,
        joining: bool = False,
    ) -> None:
        """Send the password once, unless it was refused before.

        Raises PinRefused if the cluster refused it, or failed in a way that does not rule this out. Only Unreachable
        and UsageError are passed on unchanged, and do not block the password. The gate identifies the cluster, and who
        refused, by a `Replica`.

        Args:
            where: The host or HSM under which a refusal is recorded.
            everywhere: Also treat a refusal by one of several HSMs as a failure.
            joining: The session was started for another cluster, and logs in to this one as well.
        """
        joined_cluster = self._cluster_id if joining else ""
        with self._gate(Replica(name=where, cluster_id=self._cluster_id), login, self._login_deadline()):
            try:
                session.log_in(login, role, factor, joined_cluster)
                if everywhere:
                    session.check_logged_in(role)
            except HsmctlError as error:
                if isinstance(error, Unreachable | UsageError) and not WRONG_PASSWORD.search(error.why):
                    raise
                raise _refusal_error(login.user, error) from error

    def _record_late_refusal(self, login: Login, error: HsmctlError) -> None:
        """Raise PinRefused, and keep the password from being sent again, after a login that had seemed to succeed.

        A login succeeds if the first HSM accepts it, and a password can be changed between two single commands.
        """
        with self._gate(Replica(name=self.host, cluster_id=self._cluster_id), login, self._login_deadline()):
            raise _refusal_error(login.user, error)

    def _login_deadline(self) -> float:
        return self._clock.monotonic() + answer_timeout(LONG_SILENCE_SECONDS)

    def _take_reader(self) -> CliChannel:
        """Hand over the channel without a login; the next command without a login opens a new one."""
        with self._reader_lock:
            channel = self._reader
            self._open_reader = None
        return channel

    @property
    def _reader(self) -> CliChannel:
        """Return the channel for commands without a login."""
        if self._open_reader is None:
            program = replace(self._program, cluster_option=self._cluster_option)
            channel = CliChannel(program, self._dependencies.choice, self._clock, self._dependencies.listener)
            self._open_reader = self._stack.enter_context(closing(channel))
        return self._open_reader

    @cached_property
    def _configuration(self) -> ClientConfiguration:
        """Read and parse the configuration, and keep the text of the default CA file in `_default_ca`.

        If the host's regular file cannot be read, the host may have only Client SDK 3; `check_no_sdk3` then raises an
        error that says so.
        """
        try:
            text, self._default_ca = self._files.read_with_ca(self._config, self._default_ca_path)
        except Conflict:
            if not self._has_custom_config:
                check_no_sdk3(self._files, self.host, self._config.rpartition("/")[0])
            raise
        return parse_configuration(f"{self.host}: {self._config}", text)

    @property
    def _cluster_option(self) -> tuple[str, ...]:
        """Return the option that selects the cluster, if the host has configurations for several."""
        needs_cluster_id = len(self._configuration.clusters) > 1 or self._has_custom_config
        if needs_cluster_id:
            return ("--cluster-id", self._cluster_id)
        return ()


def _refusal_error(user: str, error: HsmctlError) -> PinRefused:
    """Return the error for a login that the cluster has refused, or may have."""
    if WRONG_PASSWORD.search(error.why):
        fix = "check whether it is locked: " + Command("user list", cluster=SAME_CLUSTER)
        return PinRefused(f"user {user}", f"{error.why}; attempts left: unknown", fix)
    if (isinstance(error, PartlyRefused) and not error.unknown_message) or _NOT_LOGGED_IN in error.why:
        why = "an HSM rejected the login; the password may differ between HSMs"
        fix = "find out which password is the current one; see hsmctl help troubleshooting"
        return PinRefused(f"user {user}", why, fix)
    return PinRefused(*unknown_refusal(user, error.why), unknown_message=error.why)
