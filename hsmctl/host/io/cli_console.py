"""Runs cloudhsm-cli on client hosts and on this machine, in interactive sessions.

One session serves all commands without a login and stays open, because every new process connects to every HSM again.
A login takes that session over and ends it. The password is sent at the prompt: cloudhsm-cli also accepts environment
variables, but root and other processes of the same user can read those. Before every login `user list` is read.

SDK 5 addresses clusters and never a single HSM, so every answer covers the HSMs that the host is connected to. A change
that ends in Unreachable may have happened; check before repeating it.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from typing import TYPE_CHECKING

from hsmctl.base.clock import Clock
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, HsmctlError, MfaRequired, PinRefused, Unreachable, UsageError
from hsmctl.base.secret import Secret
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.host.approval import LoginGate, SigningKey
from hsmctl.host.io import cli_answers as read
from hsmctl.host.io.cli_answers import CliAnswer
from hsmctl.host.io.cli_prompt import PASSWORD, CliDialog
from hsmctl.host.io.cli_session import CliSession
from hsmctl.host.io.cli_version import read_version
from hsmctl.host.io.context_clients import CONNECT_SECONDS, ConnectedClient, ContextClients
from hsmctl.host.io.host_files import HostFiles, check_no_sdk3, parse_configuration, without_availability_check
from hsmctl.host.io.trusted_ca import read_trusted_ca
from hsmctl.host.rules.client_check import CLI, CLI_FOLDER, ClientConfiguration, ConfiguredCluster
from hsmctl.host.rules.mtls import Anchor
from hsmctl.host.rules.quorum import QuorumToken
from hsmctl.host.rules.user import UNACTIVATED, HsmInfo, HsmUser, Role, check_may_log_in, find
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Replica

if TYPE_CHECKING:
    from hsmctl.host.io.client_hosts import HostConnections
    from hsmctl.host.io.isolated_cli import IsolatedCli
    from hsmctl.host.io.terminal import Terminal

SECONDS = 150.0
"""The time limit for one command. The key availability check alone takes up to 87 s (measured)."""
_IS_READABLE = ("sh", "-c", 'IFS= read -r path; test -r "$path"')
_NOT_LOGGED_IN = "You must be logged in"


class CliConsoles:
    """The client hosts of the context with cloudhsm-cli."""

    def __init__(self, hosts: HostConnections, entries: Sequence[ClientEntry], gate: LoginGate, clock: Clock) -> None:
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
        with self._clients.connected(host) as client, ExitStack() as stack:
            yield CliConsole(client, cluster_id, self._gate, self._clock, stack, config)


class CliConsole:
    """cloudhsm-cli on one connected host."""

    def __init__(
        self, client: ConnectedClient, cluster_id: str, gate: LoginGate, clock: Clock, stack: ExitStack, config: str
    ) -> None:
        """Prepare the console without starting anything. Sessions are closed with `stack`."""
        self._client = client
        self._client_host, self._files, entry = client
        self._cli = entry.cli or CLI
        self._has_own_file = bool(config)
        self._config = config or f"{entry.config_folder or CLI_FOLDER}/cloudhsm-cli.cfg"
        self._usual_ca_path = f"{entry.config_folder or CLI_FOLDER}/customerCA.crt"
        self._usual_ca = ""
        """Read together with the configuration, which nearly always names this file."""
        self._cluster_id = cluster_id
        self._gate = gate
        self._clock = clock
        self._stack = stack
        self._reader_lock = threading.Lock()
        # No cached_property: in Python 3.11 it has one lock for all instances, so hosts would wait for each other.
        self._known_configuration: ClientConfiguration | None = None
        self._open_reader: CliDialog | None = None
        self.host = entry.name

    def version(self) -> str:
        """Read the release of cloudhsm-cli, in a terminal and with its configuration. This needs no HSM.

        Raises:
            Conflict: the configuration or a file that it names cannot be read, or the program is missing or fails.
            Unreachable: the host gives no terminal.
        """
        # The first entry is the one that a host of another cluster keeps when it is switched.
        entry = self._configuration.of(self._cluster_id) or next(
            iter(self._configuration.clusters), ConfiguredCluster()
        )
        for path in filter(None, (entry.client_certificate, entry.client_key)):
            if self._files.run(_IS_READABLE, f"{path}\n".encode()).status:
                why = "the configuration names this file, and the login cannot read it"
                raise Conflict(
                    f"{self.host}: {path}", why, "let the login read it, or remove it from the configuration"
                )
        with closing(self._start("--version")) as terminal:
            return read_version(terminal, time.monotonic() + CONNECT_SECONDS, self.host)

    def hsms(self) -> tuple[HsmInfo, ...]:
        """Return the HSMs that this host is connected to."""
        return self._reader.hsms()

    def users(self) -> tuple[HsmUser, ...]:
        """Return all users of the cluster."""
        return read.users(self._run("user list"))

    def anchors(self) -> tuple[Anchor, ...]:
        """Return the trust anchors for client certificates."""
        return read.anchors(self._run("cluster mtls list-trust-anchors"))

    def quorum(self) -> tuple[Mapping[str, int | None], Sequence[QuorumToken] | None]:
        """Return the approvals that each service needs, and the open tokens.

        No approvals are 0. None stands for a value about which HSMs disagree, and for tokens that are not listed.
        """
        values = read.quorum_values(self._run("quorum token-sign list-quorum-values"))
        return values, read.open_tokens(self._run)

    def configuration(self) -> ClientConfiguration:
        """Return the configuration of cloudhsm-cli on this host."""
        return self._configuration

    def trusted_ca(self) -> str:
        """Return the CA file that the configuration names for the cluster; empty if it cannot be read."""
        entry = self._configuration.of(self._cluster_id)
        if entry and entry.ca_file == self._usual_ca_path:
            return self._usual_ca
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
        with self._conversation() as conversation:
            conversation.ask("cluster activate", {PASSWORD: password})

    @contextmanager
    def login(self, login: Login, role: Role, factor: SigningKey | None = None) -> Iterator[CliSession]:
        """Log in. The session and its tokens end with the context.

        `factor` is the MFA key. A user with MFA cannot log in without it.

        Raises:
            Denied: the password was not sent: the user is locked or differs between HSMs, or it was refused before.
            PinRefused: the cluster refused the password.
        """
        self._check_user(login, role, factor)
        entry = self._configuration.of(self._cluster_id)
        checks_availability = role is Role.CRYPTO_USER and entry is not None and entry.availability_check
        with closing(self._take_reader()) as conversation:
            session = CliSession(conversation, self._files, login.user, checks_availability=checks_availability)
            self._log_in(session, login, self.host, role, factor)
            try:
                yield session
            except HsmctlError as error:
                if _NOT_LOGGED_IN not in str(error):
                    raise
                # A login succeeds if the first HSM accepts it. Another has refused it, and would lock the user.
                replica = Replica(name=self.host, cluster_id=self._cluster_id)
                with self._gate(replica, login, self._clock.monotonic() + SECONDS):
                    why = "an HSM rejected the login; the password may differ between HSMs"
                    fix = "find out which password is the current one; see hsmctl help troubleshooting"
                    raise PinRefused(f"user {login.user}", why, fix) from error

    def join(self, session: CliSession, login: Login, role: Role) -> None:
        """Log a session of another cluster in to this one too, as replication needs; raises the errors of `login`."""
        self._check_user(login, role, None)
        self._log_in(session, login, self.host, role, joining=True)

    @contextmanager
    def without_availability_check(self) -> Iterator[CliConsole]:
        """Open a console that lists keys which one HSM holds alone, on a temporary copy of the configuration."""
        with closing(HostFiles(self._client_host, self._clock)) as files, ExitStack() as stack:
            text = without_availability_check(self._config, files.read(self._config))
            console = CliConsole(self._client, self._cluster_id, self._gate, self._clock, stack, files.put(text))
            console._has_own_file = self._has_own_file  # the copy selects its cluster as the original does
            yield console

    def isolated(self, logins: Sequence[Login]) -> IsolatedCli:
        """Return a cloudhsm-cli that reads single HSMs as these crypto users.

        Raises:
            Denied: a user is locked, differs between HSMs or uses MFA.
        """
        from hsmctl.host.io.isolated_cli import IsolatedCli  # late, because it reads its program from a file

        for login in logins:
            self._check_user(login, Role.CRYPTO_USER, None)

        def log_in(session: CliSession, login: Login, hsm: str) -> None:
            self._log_in(session, login, hsm or self.host, everywhere=not hsm)

        return IsolatedCli(self._client, self._cluster_id, log_in, self._clock)

    def _check_user(self, login: Login, role: Role, factor: SigningKey | None) -> None:
        """Refuse a login that would fail."""
        user = find(self.users(), login.user)
        check_may_log_in(user, role)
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
        """Send the password once, unless it was refused before; a refusal is recorded with `where`.

        With `everywhere`, a refusal by one HSM of several counts too. A session that is `joining` was started for
        another cluster.

        Raises:
            PinRefused: the cluster refused it, or failed in a way that does not exclude this.
        """
        joined_cluster = self._cluster_id if joining else ""
        with self._gate(Replica(name=where, cluster_id=self._cluster_id), login, self._clock.monotonic() + SECONDS):
            try:
                session.log_in(login, role, factor, joined_cluster)
                if everywhere:
                    session.check_logged_in()
            except (Unreachable, UsageError):
                raise
            except HsmctlError as error:
                why = f"{error.why}; attempts left: unknown"
                raise PinRefused(
                    f"user {login.user}",
                    why,
                    "check whether it is locked: " + Command("user list", cluster=SAME_CLUSTER),
                ) from error

    def _run(self, words: str) -> CliAnswer:
        """Run a command without a login. Threads that log in at the same time share this session."""
        with self._reader_lock:
            return self._reader.ask(words)

    def _take_reader(self) -> CliDialog:
        """Return the session without a login, which the next command then starts anew."""
        conversation = self._reader
        self._open_reader = None
        return conversation

    @property
    def _reader(self) -> CliDialog:
        """Return the session for commands without a login."""
        if self._open_reader is None:
            self._open_reader = self._stack.enter_context(self._conversation())
        return self._open_reader

    @contextmanager
    def _conversation(self) -> Iterator[CliDialog]:
        """Open an interactive session."""
        with ExitStack() as stack:
            terminal = self._start("interactive", *self._cluster_option)
            stack.callback(terminal.close)
            conversation = CliDialog(terminal, self._clock, SECONDS, self.host)
            stack.callback(conversation.close)
            yield conversation

    def _start(self, *arguments: str) -> Terminal:
        # The host's environment may name another file than the one that was checked.
        words = ("env", f"CLOUDHSM_CONFIG_FILENAME={self._config}", self._cli, *arguments)
        return self._client_host.open_terminal(words, time.monotonic() + CONNECT_SECONDS)

    @property
    def _configuration(self) -> ClientConfiguration:
        if self._known_configuration is None:
            self._known_configuration = self._read_configuration()
        return self._known_configuration

    def _read_configuration(self) -> ClientConfiguration:
        try:
            text, self._usual_ca = self._files.read_with_optional(self._config, self._usual_ca_path)
        except Conflict:
            if not self._has_own_file:
                check_no_sdk3(self._files, self.host, self._config.rpartition("/")[0])
            raise
        return parse_configuration(f"{self.host}: {self._config}", text)

    @property
    def _cluster_option(self) -> tuple[str, ...]:
        """Return the option that selects the cluster, if the host has configurations for several."""
        needs_cluster_id = len(self._configuration.clusters) > 1 or self._has_own_file
        if needs_cluster_id:
            return ("--cluster-id", self._cluster_id)
        return ()
