"""Builds the adapters of a connection from its settings.

Each function imports its adapter, because boto3, paramiko and SQLite take long to load.
"""

from contextlib import AbstractContextManager, ExitStack
from typing import TYPE_CHECKING

from hsmctl.base.loopback import check_endpoint
from hsmctl.base.outdated_lab import outdated_lab_error
from hsmctl.base.secret import Prompt, PromptKind
from hsmctl.base.settings import ContextKind
from hsmctl.base.settings.clients import has_client_host
from hsmctl.base.settings.loader import config_path
from hsmctl.base.stopped_lab import check_lab_runs

if TYPE_CHECKING:
    from hsmctl.aws.session import Aws
    from hsmctl.change.surroundings import NameMeanings
    from hsmctl.connection import Connection
    from hsmctl.host.approval import LoginGate
    from hsmctl.host.host_choice import HostChoice
    from hsmctl.host.io.cli_console import CliConsoles
    from hsmctl.host.io.client_hosts import HostConnections
    from hsmctl.token.io.agent_tokens import StartedLibrary, StartLibrary, Tokens
    from hsmctl.token.io.pin_breaker import FileBreaker
    from hsmctl.token.io.remote_agent import Host
    from hsmctl.token.login import Login
    from hsmctl.token.rules.replica import Replica

_CLI_LOGIN_SECONDS = 160.0
"""How long a login through cloudhsm-cli can delay the next login of the same user. Logins take turns, so that a refused
password is known before it is tried again."""


def open_aws(connection: Connection) -> Aws:
    """Return the session with AWS.

    Raises:
        UsageError: a lab context names another machine, or an AWS context names this one.
        Conflict: the context uses a lab that another version of hsmctl has started.
    """
    from hsmctl.aws.session import Aws

    context = connection.context
    check_endpoint(context)
    if context.endpoint_url and (outdated := outdated_lab_error(connection.settings.lab_home, context.endpoint_url)):
        raise outdated
    secret_access_key = None
    if context.secret_access_key is not None:
        prompt = Prompt(PromptKind.ACCESS_KEY, context.access_key_id or "AWS")
        secret_access_key = connection.logins.secret(context.secret_access_key, prompt, None)
    return Aws(
        profile=context.profile,
        region=context.region,
        endpoint_url=context.endpoint_url,
        access_key_id=context.access_key_id,
        secret_access_key=secret_access_key,
        emulator=context.emulator,
        role_folder=connection.settings.state_folder / "roles" if context.emulator else None,
        first_answer_seconds=context.conveniences.first_answer_seconds,
        ask=lambda prompt: connection.ask(prompt),
        explain_refusal=lambda: _check_lab_runs(connection),
    )


def open_surroundings(connection: Connection) -> NameMeanings:
    """Return the object that resolves the names in a plan, such as those of hosts and tokens.

    The same name can mean something else on another machine or in another context.
    """
    from hsmctl.change.surroundings import NameMeanings
    from hsmctl.host.io.context_meanings import ContextMeanings
    from hsmctl.state.local_state import LocalState

    def machine() -> str:
        if isinstance(connection.state, LocalState):
            return ""
        return connection.state.machine

    meanings = ContextMeanings(connection.context, connection.context_of)
    return NameMeanings(machine=machine, client=meanings.client, token=meanings.token, setting=meanings.setting)


def open_hosts(connection: Connection) -> HostConnections:
    """Return the connections to the context's client hosts and to this machine."""
    from hsmctl.host.io.client_hosts import HostConnections
    from hsmctl.host.io.shared_hosts import IDLE_SECONDS
    from hsmctl.host.io.ssh_config import SshAddress

    entries = [entry for entry in connection.context.clients if entry.host]
    addresses = {entry.name: SshAddress(host=entry.host, user=entry.user, port=entry.port) for entry in entries}
    commands = {entry.name: entry.exec for entry in connection.context.clients if entry.exec}
    known_hosts = config_path().parent / "known_hosts"
    return HostConnections(
        addresses,
        connection.context.ssh_config,
        known_hosts,
        commands,
        IDLE_SECONDS,
        profile=connection.context.profile,
        region=connection.context.region,
        state_folder=connection.settings.state_folder,
    )


def open_consoles(connection: Connection) -> CliConsoles:
    """Return the adapter that runs cloudhsm-cli on the client hosts."""
    from hsmctl.host.io.cli_console import CliConsoles
    from hsmctl.token.io.pin_breaker import FileBreaker

    breaker = FileBreaker(connection.settings.state_folder, connection.clock, turn=_CLI_LOGIN_SECONDS)
    gate = login_gate(connection, breaker)
    return CliConsoles(
        connection.hosts, connection.context.clients, gate, connection.clock, connection.settings.state_folder
    )


def open_host_choice(connection: Connection) -> HostChoice:
    """Return the service that falls back to a cluster's next client host if one does not work."""
    from hsmctl.host.host_choice import HostChoice

    def remember(cluster_id: str, host: str, says: str) -> None:
        from hsmctl.state.remember import remember_cut_off

        remember_cut_off(connection.history, cluster_id, connection.clock.now(), host, says, connection.context.name)

    return HostChoice(connection.clock, connection.skip_notices, remember)


def open_tokens(connection: Connection) -> Tokens:
    """Return the adapter that opens PKCS#11 tokens, on this machine or on a client host.

    Before a login to a cluster, it checks that the library is configured for that cluster, and asks a client host
    whether the user is locked.
    """
    from hsmctl.host.login_check import LockedUserCheck
    from hsmctl.token.io.agent_tokens import Tokens
    from hsmctl.token.rules.library_setup import LibrarySetup

    refusal_gate = login_gate(connection, connection.breaker)
    user_check = LockedUserCheck(lambda: connection.console, refusal_gate, connection.clock)

    def gate(replica: Replica, login: Login, deadline: float) -> AbstractContextManager[None]:
        if has_client_host(connection.context):
            return user_check.gate(replica, login, deadline)
        return refusal_gate(replica, login, deadline)

    def remote(name: str, deadline: float) -> Host:  # SSH takes long to import, and most tokens need none
        return connection.hosts.remote(name, deadline)

    def locate(replica: Replica, deadline: float, start: StartLibrary, stack: ExitStack) -> StartedLibrary:
        """Start the replica's PKCS#11 library; for an implied token, first find a host that has it."""
        if replica.is_single_hsm or not replica.known_cluster_id:
            return start(LibrarySetup(replica=replica), stack)
        if not replica.is_implied:
            return start(connection.libraries.check(replica, deadline), stack)
        _ = connection.hosts, connection.host_choice  # made now, so that all threads use the same
        user_check.read_ahead(replica.cluster_id)
        return connection.host_choice.start(connection.libraries.search(replica, deadline, start), stack)

    def python_of(host: str) -> str:
        return next((entry.python for entry in connection.context.clients if entry.name == host), "")

    locks = connection.settings.state_folder / "locks"
    return Tokens(
        connection.clock,
        locks,
        lambda cluster_id: connection.context_of(cluster_id).customer_ca,
        gate=gate,
        hosts=remote,
        python_of=python_of,
        locate=locate,
    )


def login_gate(connection: Connection, breaker: FileBreaker) -> LoginGate:
    """Return a function that makes the context manager in which each login must run.

    It stops a login with a password that was refused before, also on another machine of the team, and a login as
    kmsuser while KMS uses that user.
    """
    from hsmctl.host.rules.user import KMS_USER

    def gate(replica: Replica, login: Login, deadline: float) -> AbstractContextManager[None]:
        if login.user.lower() == KMS_USER and replica.known_cluster_id:
            from hsmctl.host.kms_user import check_kms_user_may_log_in

            check_kms_user_may_log_in(connection.key_stores, replica.known_cluster_id)
        return connection.state.logins.gate(breaker, replica, login, deadline)

    return gate


def _check_lab_runs(connection: Connection) -> None:
    """Raise an error if the context uses the lab and the lab is not running."""
    if connection.context.kind is ContextKind.LAB:
        check_lab_runs(connection.settings.lab_home)
