"""Gives commands and services their access to AWS, stored state, client hosts, tokens and secrets.

A `Connection` belongs to one context, which is a named group of settings in the configuration file, as in kubectl. A
command gets a service with `connection.use(Class)`, and the service takes whatever it needs from the connection. Each
part is imported and opened when it is first used, because boto3, paramiko and SQLite take long to load.

A replica is one place where keys can be read separately: a PKCS#11 token, or a single HSM in the lab, which is hsmctl's
emulation of CloudHSM. A cluster without an entry under `tokens` has an implied token: CloudHSM's PKCS#11 library on one
of its client hosts. A source says where a secret is read from, such as a file, Secrets Manager or a prompt.

A client host is a machine with CloudHSM's Client SDK. Four adapters deal with client hosts:

- `hosts` connects to them, for example by SSH. The other three go through it.
- `clients` inspects, installs and configures the Client SDK on a host.
- `consoles` runs cloudhsm-cli on a host that the caller names.
- `console` takes a cluster instead, chooses one of its hosts, and uses `consoles` there.

A login is a crypto user with a password. Which method returns it depends on what the caller has:

- `login` takes a replica. `login_entry` finds the settings that name its user, and `login_name` names its prompt.
- `checking_login` takes a cluster, and returns the user that the settings name for checking its keys. `stored_login` is
  the same, but never prompts.
- `user_login` takes a cluster and the name of any crypto user. `checking_source` finds that user's password source.

All of them read the password with `secret`, which keeps it in the cache `passwords`. A change reads its secrets, such
as an admin's password, with `secret_for_change`, which keeps them in the cache `answers` until the change has ended.

Four methods return a copy of the connection. A copy creates its own services. It shares both caches and the adapters
that are open already, and such an adapter keeps the settings of the connection that opened it. The differences are:

- `with_new_settings`: the copy has other settings, and opens again the adapters that `use_settings` drops.
- `as_user`: the copy's `login` returns one fixed user.
- `for_change`: the copy has its own `answers`, which start with the original's.
- `for_one_reading`: the copy has its own `account`, which caches AWS's replies, and its own `console`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, ExitStack
from copy import copy
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import TYPE_CHECKING, Any, TypeVar

from hsmctl.base.clock import SystemClock
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.loopback import check_endpoint
from hsmctl.base.outdated_lab import outdated_lab_error
from hsmctl.base.secret import Prompt, PromptKind, Secret, SecretCache, Source, SourceKind
from hsmctl.base.settings import Context, ContextKind, Settings, check_may_write
from hsmctl.base.settings.clients import has_client_host
from hsmctl.base.settings.clusters import (
    ID_PREFIX,
    PLACEHOLDER,
    depends_on_name,
    differs_by_cluster,
    for_cluster,
    is_template,
)
from hsmctl.base.settings.hints import FILE, PASSWORD_SOURCE, ClusterSection, set_token_cluster
from hsmctl.base.settings.loader import config_path, load_lab_context
from hsmctl.base.settings.tokens import has_only_tokens
from hsmctl.base.stopped_lab import check_lab_runs
from hsmctl.host.skip_notices import SkipNotices

if TYPE_CHECKING:
    from hsmctl.aws.account import Account
    from hsmctl.aws.cluster import Cluster
    from hsmctl.aws.control_plane import ControlPlane
    from hsmctl.aws.key_store_listing import AwsKeyStores
    from hsmctl.aws.session import Aws
    from hsmctl.base.clock import Clock
    from hsmctl.base.settings.entries import TokenEntry
    from hsmctl.change.operations import Operations
    from hsmctl.change.rules.new_settings import NewSettings
    from hsmctl.change.rules.plan import Plan, Precondition, Step
    from hsmctl.change.storage import Holds, Journal, Locks
    from hsmctl.change.surroundings import NameMeanings
    from hsmctl.host.approval import LoginGate
    from hsmctl.host.host_choice import HostChoice
    from hsmctl.host.io.cli_console import CliConsoles
    from hsmctl.host.io.client_hosts import HostConnections
    from hsmctl.host.io.client_setup import HostClients
    from hsmctl.host.io.console_chooser import ConsoleChooser
    from hsmctl.host.library_check import LibraryCheck
    from hsmctl.state.io.history_file import History
    from hsmctl.state.io.initialization_files import InitializationStore
    from hsmctl.state.io.s3_bucket import Bucket
    from hsmctl.state.local_state import LocalState
    from hsmctl.state.shared_state import SharedState
    from hsmctl.token.io.agent_tokens import StartedLibrary, StartLibrary, Tokens
    from hsmctl.token.io.pin_breaker import FileBreaker
    from hsmctl.token.io.remote_agent import Host
    from hsmctl.token.login import Login
    from hsmctl.token.rules.replica import Replica
    from hsmctl.token.token_opener import TokenOpener

T = TypeVar("T")

_CLI_LOGIN_SECONDS = 160.0
"""How long a login through cloudhsm-cli can delay the next login of the same user. Logins take turns, so that a refused
password is known before it is tried again."""


@dataclass
class Connection:
    """The access to everything in one context; each part is opened when it is first used."""

    settings: Settings
    ask: Callable[[Prompt], Secret]
    """Prompts for a secret. The command line and the terminal UI each supply their own function."""
    break_glass: str = ""
    """The operator's reason for changing a protected context in this run."""
    passwords: SecretCache = field(default_factory=SecretCache, repr=False)
    """The cache of the passwords that read-only commands need."""
    answers: SecretCache = field(default_factory=SecretCache, repr=False)
    """The cache of the secrets that were entered for a change. The UI clears it when the change has ended."""
    known_password: Callable[[str, str], Source | None] | None = field(default=None, repr=False)
    """Given a cluster id and a user, returns the source of a password that the context does not name. Such a password
    need not be typed. The function returns None if it knows no source."""
    outside: dict[Callable[..., Any], Any] = field(default_factory=dict, repr=False)
    """Adapters that `use` returns instead of creating them, by class. Tests put their fakes here."""
    named_hosts: dict[str, str] = field(default_factory=dict, init=False, repr=False)
    """By cluster id, the only client host that this command may use for the cluster; see `use_host`."""
    skip_notices: SkipNotices = field(default_factory=SkipNotices, init=False, repr=False)
    """Collects the notices about client hosts that were skipped because they did not work."""
    _parts: dict[Callable[..., Any], Any] = field(default_factory=dict, init=False, repr=False)
    """The services and adapters that `use` has created, by class."""
    _user: Login | None = field(default=None, init=False, repr=False)
    """The crypto user that `as_user` has set for all tokens; None if the settings decide."""
    _cluster_names: dict[str, str | None] = field(default_factory=dict, init=False, repr=False)
    """The Name tags of the clusters whose settings were asked for, by id; None if the tag was not needed."""

    def use(self, kind: Callable[..., T]) -> T:
        """Return this connection's instance of a service or adapter class, and create it on first use.

        The class is called with the connection. An adapter that also works without a connection has a class method
        `of`, which is called instead.
        """
        instances = self.outside if kind in self.outside else self._parts
        if kind not in instances:
            instances.setdefault(kind, getattr(kind, "of", kind)(self))
        instance: T = instances[kind]
        return instance

    def use_settings(self, settings: Settings) -> None:
        """Switch to other settings, and drop the services and adapters that depend on the old ones.

        The adapters are cached properties. Removing one from `vars(self)` makes its next use create it again.
        """
        outdated = ["surroundings", "libraries"]
        if (settings.context.clients, settings.context.ssh_config) != (self.context.clients, self.context.ssh_config):
            outdated += ["hosts", "consoles", "console", "clients"]
        self.settings = settings
        self._parts = {}
        for name in outdated:
            vars(self).pop(name, None)

    def use_new_settings(self, new: NewSettings | None) -> None:
        """Apply the settings that a plan adds to the context, without saving them."""
        from hsmctl.change.saving import context_with

        self.use_settings(replace(self.settings, context=context_with(self.context, new)))

    def with_new_settings(self, new: NewSettings | None) -> Connection:
        """Return a copy of this connection with the settings that a plan adds, saved or not."""
        if new is None:
            return self
        _ = self.clients, self.consoles  # made now, so that both use the same connections to hosts
        clone = copy(self)
        clone.use_new_settings(new)
        return clone

    def as_user(self, user: Login) -> Connection:
        """Return a copy of this connection whose services log in to every token as this crypto user."""
        clone = copy(self)
        clone._parts = {}
        clone._user = user
        return clone

    def for_change(self) -> Connection:
        """Return a copy of this connection for one change, with its own cache of entered secrets."""
        clone = copy(self)
        clone._parts = {}
        clone.answers = self.answers.copy()
        if self.context.clients:
            clone.hosts = self.hosts  # it keeps its SSH connections open
        return clone

    def use_host(self, cluster_id: str, host: str) -> None:
        """Use only this client host for a cluster from now on.

        If this connection is a copy, the original is not affected.
        """
        self.named_hosts = {**self.named_hosts, cluster_id: host}
        for name in ("console", "libraries", "tokens"):  # they ask the connection that made them for its hosts
            vars(self).pop(name, None)

    def for_one_reading(self) -> Connection:
        """Return a copy of this connection that caches AWS's answers, for many reads at one moment.

        The copy must not be used for changes.
        """
        from hsmctl.aws.account import Account

        _ = self.clients, self.consoles  # made now, so that both use the same connections to hosts
        clone = copy(self)
        clone._parts = {}
        vars(clone).pop("console", None)  # it asks the account
        clone.account = Account(lambda: self.aws, self.context)
        clone.account.keep_answers()
        return clone

    @property
    def context(self) -> Context:
        """Return the context that this connection currently uses."""
        return self.settings.context

    def context_of(self, cluster: Cluster | str | None) -> Context:
        """Return the context with the users, passwords, CA file and client hosts of one cluster.

        AWS is asked for the Name tag of an id once, and only if a setting depends on the tag.

        Args:
            cluster: A cluster, its id, or the name of a cluster that has yet to be created. With None, the context is
                returned as it is written in the file.
        """
        if not cluster:
            return self.context
        if not isinstance(cluster, str):
            if cluster.cluster_id:
                self._cluster_names[cluster.cluster_id] = cluster.name
            return for_cluster(self.context, cluster.cluster_id, cluster.name)
        if not cluster.startswith(ID_PREFIX):
            return for_cluster(self.context, "", cluster)
        name = self._cluster_names.get(cluster)
        if name is None:  # also if it was not needed before, because the settings may have changed
            name = self._name_for_settings(cluster)
            self._cluster_names[cluster] = name
        return for_cluster(self.context, cluster, name or "")

    def _name_for_settings(self, cluster_id: str) -> str | None:
        """Return the cluster's Name tag; None, without a request, if no setting depends on it."""
        if not depends_on_name(self.context, cluster_id):
            return None
        try:
            return self.account.find_in_any_region(cluster_id).name
        except Conflict as error:
            command = ClusterSection(cluster_id).command({"password": PASSWORD_SOURCE, "customer_ca": FILE})
            fix = f"name its settings without {PLACEHOLDER}: " + command
            why = f"the context's settings depend on its Name tag, but {error.why}"
            raise Conflict(error.what, why, fix) from error

    def host_names(self, cluster: Cluster | str | None, among: Iterable[str] | None = None) -> tuple[str, ...]:
        """Return the names of a cluster's client hosts, in the context's order.

        A cluster's own section of the settings (in `context.cluster`) can list its hosts. If the context has no such
        sections, every host belongs to every cluster.

        Args:
            among: The hosts to choose from. By default these are the hosts with cloudhsm-cli, or only the host that
                `use_host` has set.
        """
        if among is None:
            if cluster and _id_of(cluster) in self.named_hosts:
                return (self.named_hosts[_id_of(cluster)],)
            among = self.consoles.names()
        usable_names = tuple(among)
        if not self.context.cluster:
            return usable_names
        return tuple(entry.name for entry in self.context_of(cluster).clients if entry.name in usable_names)

    @cached_property
    def clock(self) -> Clock:
        """Return the machine's clock."""
        return SystemClock()

    @cached_property
    def aws(self) -> Aws:
        """Return the session with AWS.

        Raises:
            UsageError: a lab context names another machine, or an AWS context names this one.
            Conflict: the context uses a lab that another version of hsmctl has started.
        """
        from hsmctl.aws.session import Aws

        context = self.context
        check_endpoint(context)
        if context.endpoint_url and (outdated := outdated_lab_error(self.settings.lab_home, context.endpoint_url)):
            raise outdated
        secret_access_key = None
        if context.secret_access_key is not None:
            prompt = Prompt(PromptKind.PASSWORD, context.access_key_id or "AWS")
            secret_access_key = self.secret(context.secret_access_key, prompt, None)
        return Aws(
            profile=context.profile,
            region=context.region,
            endpoint_url=context.endpoint_url,
            access_key_id=context.access_key_id,
            secret_access_key=secret_access_key,
            emulator=context.emulator,
            role_folder=self.settings.state_folder / "roles" if context.emulator else None,
            first_answer_seconds=context.conveniences.first_answer_seconds,
            ask=lambda prompt: self.ask(prompt),
            explain_refusal=self._check_lab_runs,
        )

    def _check_lab_runs(self) -> None:
        """Raise an error if the context uses the lab and the lab is not running."""
        if self.context.kind is ContextKind.LAB:
            check_lab_runs(self.settings.lab_home)

    @property
    def aws_requests(self) -> int:
        """Return the number of requests sent to AWS, without opening a session if there is none."""
        if "aws" in vars(self):
            return self.aws.requests
        return 0

    @cached_property
    def account(self) -> Account:
        """Return the account, which knows the caller and the clusters."""
        from hsmctl.aws.account import Account

        if has_only_tokens(self.context):  # its changes need no AWS, so wrong AWS settings must not stop them
            return Account(lambda: self.aws, self.context)
        aws = self.aws  # opened before threads ask
        return Account(lambda: aws, self.context)

    @cached_property
    def key_stores(self) -> AwsKeyStores:
        """Return the adapter that lists the KMS key stores of the region."""
        from hsmctl.aws.key_store_listing import AwsKeyStores

        return AwsKeyStores(lambda: self.aws)

    @cached_property
    def bucket(self) -> Bucket | None:
        """Return the folder in S3 that the context's team shares; None if it has none."""
        if self.context.state is None:
            return None
        from hsmctl.state.io.s3_bucket import S3Bucket

        return S3Bucket(self.context.state, lambda: self.aws.quick_client("s3"), self.clock)

    @cached_property
    def state(self) -> LocalState | SharedState:
        """Return what hsmctl stores: on this machine, or in the team's bucket."""
        from hsmctl.state.local_state import LocalState

        local = LocalState(self.settings.state_folder, self.clock)
        if self.bucket is None:
            return local
        from hsmctl.state.shared_state import SharedState

        return SharedState(self.context, local, self.bucket, lambda: self.aws)

    @cached_property
    def journal(self) -> Journal:
        """Return the append-only record of changes."""
        return self.state.journal

    @cached_property
    def locks(self) -> Locks:
        """Return the locks of clusters."""
        return self.state.locks

    @cached_property
    def holds(self) -> Holds:
        """Return the store of holds. A hold marks a cluster so that removals, scale-down and migration are refused."""
        return self.state.holds

    @cached_property
    def history(self) -> History:
        """Return the store of earlier sync checks."""
        return self.state.history

    @cached_property
    def initializations(self) -> InitializationStore:
        """Return the store that records the progress of each cluster's initialization."""
        return self.state.initializations

    @cached_property
    def breaker(self) -> FileBreaker:
        """Return the failed-login guard, which records refused PINs so that they are not tried again."""
        from hsmctl.token.io.pin_breaker import FileBreaker

        return FileBreaker(self.settings.state_folder, self.clock)

    def login_gate(self, breaker: FileBreaker) -> LoginGate:
        """Return a function that makes the context manager in which each login must run.

        It stops a login with a password that was refused before, also on another machine of the team, and a login as
        kmsuser while KMS uses that user.
        """
        from hsmctl.host.rules.user import KMS_USER

        def gate(replica: Replica, login: Login, deadline: float) -> AbstractContextManager[None]:
            if login.user.lower() == KMS_USER and replica.known_cluster_id:
                from hsmctl.host.kms_user import check_kms_user_may_log_in

                check_kms_user_may_log_in(self.key_stores, replica.known_cluster_id)
            return self.state.logins.gate(breaker, replica, login, deadline)

        return gate

    @cached_property
    def operations(self) -> Operations:
        """Return the service that applies plans and resumes interrupted ones."""
        from hsmctl.change.operations import Operations

        return Operations(
            clock=self.clock, journal=self.journal, locks=self.locks, account=self.account, guard=self.check_may_write
        )

    @cached_property
    def surroundings(self) -> NameMeanings:
        """Return the object that resolves the names in a plan, such as those of hosts and tokens.

        The same name can mean something else on another machine or in another context.
        """
        from hsmctl.change.surroundings import NameMeanings
        from hsmctl.host.io.context_meanings import ContextMeanings
        from hsmctl.state.local_state import LocalState

        def machine() -> str:
            if isinstance(self.state, LocalState):
                return ""
            return self.state.machine

        meanings = ContextMeanings(self.context, self.context_of)
        return NameMeanings(machine=machine, client=meanings.client, token=meanings.token, setting=meanings.setting)

    @cached_property
    def hosts(self) -> HostConnections:
        """Return the connections to the context's client hosts and to this machine."""
        from hsmctl.host.io.client_hosts import HostConnections
        from hsmctl.host.io.shared_hosts import IDLE_SECONDS
        from hsmctl.host.io.ssh_config import SshAddress

        entries = [entry for entry in self.context.clients if entry.host]
        addresses = {entry.name: SshAddress(host=entry.host, user=entry.user, port=entry.port) for entry in entries}
        commands = {entry.name: entry.exec for entry in self.context.clients if entry.exec}
        known_hosts = config_path().parent / "known_hosts"
        return HostConnections(
            addresses,
            self.context.ssh_config,
            known_hosts,
            commands,
            IDLE_SECONDS,
            profile=self.context.profile,
            region=self.context.region,
        )

    @cached_property
    def consoles(self) -> CliConsoles:
        """Return the adapter that runs cloudhsm-cli on the client hosts."""
        from hsmctl.host.io.cli_console import CliConsoles
        from hsmctl.token.io.pin_breaker import FileBreaker

        breaker = FileBreaker(self.settings.state_folder, self.clock, turn=_CLI_LOGIN_SECONDS)
        gate = self.login_gate(breaker)
        return CliConsoles(self.hosts, self.context.clients, gate, self.clock, self.settings.state_folder)

    @cached_property
    def host_choice(self) -> HostChoice:
        """Return the service that falls back to a cluster's next client host if one does not work."""
        from hsmctl.host.host_choice import HostChoice

        def remember(cluster_id: str, host: str, says: str) -> None:
            from hsmctl.state.remember import remember_cut_off

            remember_cut_off(self.history, cluster_id, self.clock.now(), host, says)

        return HostChoice(self.clock, self.skip_notices, remember)

    @cached_property
    def console(self) -> ConsoleChooser:
        """Return the service that chooses the client host whose cloudhsm-cli is asked about a cluster."""
        from hsmctl.host.io.console_chooser import ConsoleChooser

        return ConsoleChooser(
            consoles=self.consoles, account=self.account, choice=self.host_choice, host_names=self.host_names
        )

    @cached_property
    def clients(self) -> HostClients:
        """Return the adapter for the installation and configuration of the Client SDK on client hosts."""
        from hsmctl.host.io.client_setup import HostClients

        return HostClients(self.hosts, self.context.clients, self.clock)

    @cached_property
    def libraries(self) -> LibraryCheck:
        """Return the check that knows which cluster CloudHSM's PKCS#11 library serves on each host."""
        from hsmctl.host.library_check import LibraryCheck

        return LibraryCheck(self.context, lambda: self.hosts, lambda: self.account, self.host_names, self.clock)

    @cached_property
    def tokens(self) -> Tokens:
        """Return the adapter that opens PKCS#11 tokens, on this machine or on a client host.

        Before a login to a cluster, it checks that the library is configured for that cluster, and asks a client host
        whether the user is locked.
        """
        from hsmctl.host.login_check import LockedUserCheck
        from hsmctl.token.io.agent_tokens import Tokens
        from hsmctl.token.rules.library_setup import LibrarySetup

        refusal_gate = self.login_gate(self.breaker)
        user_check = LockedUserCheck(lambda: self.console, refusal_gate, self.clock)

        def gate(replica: Replica, login: Login, deadline: float) -> AbstractContextManager[None]:
            if has_client_host(self.context):
                return user_check.gate(replica, login, deadline)
            return refusal_gate(replica, login, deadline)

        def remote(name: str, deadline: float) -> Host:  # SSH takes long to import, and most tokens need none
            return self.hosts.remote(name, deadline)

        def locate(replica: Replica, deadline: float, start: StartLibrary, stack: ExitStack) -> StartedLibrary:
            """Start the replica's PKCS#11 library; for an implied token, first find a host that has it."""
            if replica.is_single_hsm or not replica.known_cluster_id:
                return start(LibrarySetup(replica=replica), stack)
            if not replica.is_implied:
                return start(self.libraries.check(replica, deadline), stack)
            _ = self.hosts, self.host_choice  # made now, so that all threads use the same
            user_check.read_ahead(replica.cluster_id)
            return self.host_choice.start(self.libraries.search(replica, deadline, start), stack)

        def python_of(host: str) -> str:
            return next((entry.python for entry in self.context.clients if entry.name == host), "")

        locks = self.settings.state_folder / "locks"
        return Tokens(
            self.clock,
            locks,
            lambda cluster_id: self.context_of(cluster_id).customer_ca,
            gate=gate,
            hosts=remote,
            python_of=python_of,
            locate=locate,
        )

    @property
    def token_opener(self) -> TokenOpener:
        """Return the service that opens the first token that answers, and logs in."""
        from hsmctl.token.token_opener import TokenOpener

        return TokenOpener(clock=self.clock, tokens=self.tokens, login=self.login)

    @property
    def poll_interval(self) -> float:
        """Return the longest pause, in seconds, between two polls of a slow change."""
        return self.context.conveniences.poll_seconds

    @property
    def grace_time(self) -> float:
        """Return for how many seconds the effect of an unanswered request can still appear in AWS's listing."""
        return self.context.conveniences.request_grace_seconds

    def plan(
        self,
        noun: str,
        title: str,
        cluster: Cluster | None,
        steps: tuple[Step, ...],
        preconditions: tuple[Precondition, ...] = (),
        *,
        subject: str = "",
        warnings: tuple[str, ...] = (),
        cost: str = "",
    ) -> Plan:
        """Return a plan for this account and region, dated now.

        A plan describes a change as data. If there is a cluster, its current state is listed as the first precondition.

        Args:
            noun: Selects the playbook, which has the functions that run the steps.
            subject: The name of what the plan changes, such as a token or a client host.
        """
        from hsmctl.change.rules.plan import Plan, Precondition

        cluster_id = None
        if cluster is not None:
            cluster_id = cluster.cluster_id
            cluster_state = Precondition(what=f"{cluster_id} is {cluster.state}", holds=True)
            preconditions = (cluster_state, *preconditions)
        return Plan(
            title=title,
            region=self.account.region,
            account=self.account.caller().account,
            made_at=self.clock.now(),
            cluster_id=cluster_id,
            steps=steps,
            preconditions=preconditions,
            noun=noun,
            subject=subject,
            warnings=warnings,
            cost=cost,
        )

    def lab_connection(self) -> Connection:
        """Return a new connection to the lab, with the context that the lab wrote when it started."""
        return Connection(load_lab_context(self.settings), self.ask)

    def replica(self, name: str, cluster_id: str | None, user: str = "") -> Replica:
        """Find the replica that a plan names, among the context's tokens or in a cluster.

        The name is that of an entry under `tokens`, or the cluster's id for its implied token, or the id of a lab's
        HSM.

        Raises Conflict if the replica no longer exists, or now belongs to another cluster.

        Args:
            cluster_id: The cluster for which the plan was made; None for a token without a cluster.
            user: The crypto user to log in as; empty for the user that the settings name.
        """
        if cluster_id is None or any(entry.name == name for entry in self.context.tokens):
            replicas = self.token_replicas()
        elif name == cluster_id:
            replicas = (self._implied_token(cluster_id, user),)
        else:
            replicas = self.replicas(self.account.cluster(cluster_id))
        replica = next((replica for replica in replicas if replica.name == name), None)
        if replica is None:
            raise Conflict(
                f"no HSM or token {name}",
                "it existed when the plan was made",
                Command("key list", cluster=SAME_CLUSTER),
            )
        if replica.cluster_id != (cluster_id or ""):
            planned_cluster = cluster_id or "no cluster"
            current_cluster = replica.cluster_id or "no cluster"
            why = f"the plan was made for {planned_cluster}, but it is now {current_cluster}"
            raise Conflict(
                f"{name} now refers to a different cluster or token", why, Command("config show", cluster=None)
            )
        return replace(replica, user=user)

    def stored_login(self, cluster: Cluster | str | None) -> Login | None:
        """Return the crypto user that checks keys; None if its password would have to be typed."""
        if is_stored(self._checking_entry(cluster).password):
            return self.checking_login(cluster)
        return None

    def replicas(self, cluster: Cluster) -> tuple[Replica, ...]:
        """Return what a sync check reads of a cluster: its HSMs in the lab, elsewhere its entries among the tokens.

        Raises:
            UsageError: the context names no token; SDK 5 cannot address one HSM of a real cluster.
            Unreachable: none of its tokens is this cluster's.
        """
        from hsmctl.token.replicas import cluster_tokens, lab_replicas, missing_token_entry, no_token_error

        if self.context.conveniences.hsms_are_tokens:
            return lab_replicas(cluster)
        if entries := cluster_tokens(self.context, cluster.cluster_id):
            return entries
        raise no_token_error(self.context, cluster.cluster_id, missing_token_entry(cluster.cluster_id))

    def key_replicas(self, cluster: Cluster, user: str = "") -> tuple[Replica, ...]:
        """Return the replicas that key commands use for a cluster.

        In the lab (`hsms_are_tokens`) these are the HSMs, unless the command is limited to one client host. Otherwise
        they are the cluster's entries under `tokens`, or else its implied token.

        An entry for CloudHSM's library that names no cluster is taken to be this cluster's. It is dropped if its
        library is configured for another cluster and the implied token can take its place, which needs a client host
        and a crypto user.

        Raises HsmctlError if the cluster has no entry, and no client host or no crypto user.

        Args:
            user: A crypto user that was chosen instead of the cluster's own. The caller must set it on the replicas.
        """
        from hsmctl.token.replicas import cluster_tokens, missing_setting

        named_host = self.named_hosts.get(cluster.cluster_id)
        if self.context.conveniences.hsms_are_tokens and not named_host:
            return self.replicas(cluster)
        entries = cluster_tokens(self.context, cluster.cluster_id, named_host)
        if missing_setting(self.context_of(cluster), user) is None:
            entries = tuple(entry for entry in entries if entry.cluster_id or self.libraries.may_serve(entry))
        return entries or (self._implied_token(cluster.cluster_id, user),)

    def _implied_token(self, cluster_id: str, user: str) -> Replica:
        """Return the cluster's implied token, or raise an error that names the missing setting."""
        from hsmctl.token.replicas import missing_setting, no_token_error
        from hsmctl.token.rules.replica import Replica

        if missing := missing_setting(self.context_of(cluster_id), user):
            raise no_token_error(self.context, cluster_id, missing)
        return Replica.implied(cluster_id)

    def token_replicas(self) -> tuple[Replica, ...]:
        """Return the context's PKCS#11 tokens.

        Raises:
            UsageError: the context names none.
        """
        from hsmctl.token.replicas import token_replicas

        return token_replicas(self.context)

    def tokens_by_name(self) -> dict[str, Replica]:
        """Return the context's tokens by their names and labels; empty where it names none."""
        if not self.context.tokens:
            return {}
        by_name = {replica.name: replica for replica in self.token_replicas()}
        by_label = {entry.label: by_name[entry.name] for entry in self.context.tokens if entry.label}
        return by_name | by_label

    def token(self, name: str) -> Replica:
        """Return the context's token of this name, or the token of the cluster with this id."""
        if name.startswith(ID_PREFIX) and all(entry.name != name for entry in self.context.tokens):
            for replica in self.key_replicas(self.account.find_in_any_region(name)):
                return replica
        for replica in self.token_replicas():
            if replica.name == name:
                return replica
        raise Conflict(
            f"no cluster or token {name}", "it existed when the plan was made", Command("config show", cluster=None)
        )

    def login(self, replica: Replica) -> Login:
        """Return the crypto user of a replica with its password, read from the configured source.

        The user is the one set by `as_user`, else the one chosen for this replica (`replica.user`), else the one in the
        settings that `login_entry` returns. If those name no source, the password is prompted for.
        """
        if self._user is not None:
            return self._user
        if replica.user:
            return self._cluster_login(replica.user, replica.cluster_id)
        entry = self.login_entry(replica)
        source = entry.password or Source(SourceKind.PROMPT)
        if entry.user and source.in_aws:  # the username in a secret is compared with this name
            name = entry.user
        else:
            name = self.login_name(replica)
        return _make_login(entry.user, self.secret(source, Prompt(PromptKind.PASSWORD, name), replica.cluster_id))

    def _cluster_login(self, user: str, cluster_id: str) -> Login:
        """Return the login of any crypto user of a cluster, and ask for a password that no setting names.

        The context's own user has the setting `password`. For other users, or without that setting, a stored source in
        `passwords` comes first, and then the password of a token entry for this cluster and user.

        Args:
            user: The name in lower case, as `--crypto-user` supplies it.
        """
        context = self.context_of(cluster_id)
        source = context.passwords.get(user, Source(SourceKind.PROMPT))
        for entry in context.tokens:
            if entry.cluster == cluster_id and entry.user.lower() == user and not is_stored(source):
                source = entry.password or source
        if user == context.user.lower() and context.password:
            source = context.password
        return _make_login(user, self.secret(source, Prompt(PromptKind.PASSWORD, user), cluster_id))

    def login_name(self, replica: Replica) -> str:
        """Return the name under which the typed password of a replica is cached.

        That is the user's name, or the token's if it has no user. An ambiguous name becomes "NAME on CLUSTER_OR_TOKEN".
        Unrelated tokens therefore never get the same name, and a password is never sent to the wrong token.

        A replica without an entry under `tokens` logs in as the context's own user, and keeps the bare name. If an
        entry names a user of that same name, the name is ambiguous if the replica belongs to no cluster, or to one that
        the context's list of `clusters` leaves out. Any other name is ambiguous if the entries of several clusters or
        tokens use it.
        """
        user_settings = self.login_entry(replica)
        context = self.context
        name = user_settings.user or replica.name
        if isinstance(user_settings, Context):
            return name
        cluster_or_token = replica.cluster_id or replica.name
        if name == context.user:
            # The bare name is that of the context's own user, on the context's clusters.
            is_ambiguous = replica.cluster_id not in (context.clusters or {cluster_or_token})
        else:
            namesakes = [entry for entry in context.tokens if (entry.user or entry.name) == name]
            is_ambiguous = len({entry.cluster or entry.name for entry in namesakes}) > 1
        if is_ambiguous:
            return f"{name} on {cluster_or_token}"
        return name

    def login_entry(self, replica: Replica) -> Context | TokenEntry:
        """Return the settings that name a replica's crypto user: the token's entry, else the context.

        A password source that contains the placeholder `{cluster}` is a template. Such an entry is taken from the
        cluster's own context, where the placeholder is filled in.
        """
        for entry in self.context.tokens:
            if entry.name == replica.name and not (entry.password and is_template(entry.password)):
                return entry
        context = self.context_of(replica.cluster_id)
        return next((entry for entry in context.tokens if entry.name == replica.name), context)

    def checking_login(self, cluster: Cluster | str | None) -> Login | None:
        """Return the crypto user that checks keys; None where the context does not name one with its password."""
        entry = self._checking_entry(cluster)
        if not entry.user or entry.password is None:
            return None
        return _make_login(entry.user, self.secret(entry.password, Prompt(PromptKind.PASSWORD, entry.user), cluster))

    def _checking_entry(self, cluster: Cluster | str | None) -> Context | TokenEntry:
        """Return the settings that name the crypto user that checks a cluster's keys.

        That is the cluster's context if it has a user, and otherwise the first of the cluster's tokens that has one.
        """
        context = self.context_of(cluster)
        if context.user or not cluster:
            return context
        cluster_id = _id_of(cluster)
        return next((token for token in context.tokens if token.cluster == cluster_id and token.user), context)

    def checking_source(self, cluster_id: str, user: str) -> Source | None:
        """Return the source of a crypto user's password for listing keys; None if no setting names one."""
        context = self.context_of(cluster_id)
        entry = self._checking_entry(cluster_id)
        if user.lower() == entry.user.lower() and entry.password:
            return entry.password
        tokens = [
            token for token in context.tokens if (token.cluster, token.user.lower()) == (cluster_id, user.lower())
        ]
        stored_sources = (token.password for token in tokens if is_stored(token.password))
        return context.passwords.get(user.lower()) or next(stored_sources, None)

    def named_crypto_users(self, cluster_id: str) -> tuple[str, ...]:
        """Return the crypto user that checks a cluster's keys and its `crypto_users`, in lower case."""
        entry = self._checking_entry(cluster_id)
        names = self.context_of(cluster_id).crypto_users
        if entry.user and self.checking_source(cluster_id, entry.user):
            names = (entry.user, *names)
        return tuple(dict.fromkeys(map(str.lower, names)))

    def user_login(self, cluster_id: str, user: str) -> Login:
        """Return the login of a crypto user for listing keys; prompt if no setting names the password."""
        checking_user = self._checking_entry(cluster_id).user
        if user == checking_user.lower():
            user = checking_user  # a typed password is kept under the name as it is written
        source = self.checking_source(cluster_id, user) or Source(SourceKind.PROMPT)
        return _make_login(user, self.secret(source, Prompt(PromptKind.PASSWORD, user), cluster_id))

    def secret(self, source: Source, prompt: Prompt, cluster: Cluster | str | None) -> Secret:
        """Return a secret from its source, which is read once in a run.

        A secret that must be typed is asked for once for each cluster.
        """
        return self._read_once(self.passwords, source, prompt, cluster)

    def secret_for_change(self, prompt: Prompt, cluster: Cluster | str | None) -> Secret:
        """Return a secret that a change needs: the stored password if there is one, else a typed one.

        Only a user's existing password can be stored; `prompt.owner` is that user. Its source is the user's entry in
        the setting `passwords` or, for the context's own crypto user, the setting `password`. Any other secret, such as
        a new password, is typed. The secret is read once for each change.

        Args:
            cluster: None only for a secret that belongs to no cluster, such as the passphrase of a key file.
        """
        source = None
        if prompt.kind in (PromptKind.PASSWORD, PromptKind.CURRENT_PASSWORD):
            context = self.context_of(cluster)
            source = context.password_source(prompt.owner)
            if source is None and prompt.owner.lower() == context.user.lower() and is_stored(context.password):
                source = context.password
        secret = self._read_once(self.answers, source or Source(SourceKind.PROMPT), prompt, cluster)
        if is_stored(source):
            _refuse_whole_pin(prompt.owner, secret)
        return secret

    def carry_answers(self, name: str, cluster_id: str) -> None:
        """Move the secrets that were typed for a planned cluster from its name to its new id."""
        self.answers.move(_prompt_source_for(name), _prompt_source_for(cluster_id))
        self.passwords.move(_prompt_source_for(name), _prompt_source_for(cluster_id))

    def keep_password(self, user: str, cluster_id: str, password: Secret) -> None:
        """Cache a crypto user's password that was just typed, so that its login needs no prompt."""
        self.passwords.forget_refused()
        self.passwords.get_or_read(
            _prompt_source_for(cluster_id), Prompt(PromptKind.PASSWORD, user), lambda _: password
        )

    def _read_once(self, cache: SecretCache, source: Source, prompt: Prompt, cluster: Cluster | str | None) -> Secret:
        """Read a secret, or take it from the cache. A secret typed for one cluster is never used for another.

        A stored secret is cached by its source, and a typed one by its cluster. Before an existing password is prompted
        for, `known_password` may supply a source for it.

        Raises UsageError if the source still contains the placeholder `{cluster}`.
        """
        if is_template(source):
            why = f"its source has {PLACEHOLDER}, and it is not known which cluster is meant"
            raise UsageError(prompt, why, set_token_cluster())
        if source.kind is SourceKind.FD:  # it can be read only once, for checks and changes alike
            return self.passwords.get_or_read(source, prompt, self.ask)
        if source.kind is not SourceKind.PROMPT or not cluster:
            return cache.get_or_read(source, prompt, self._secret_reader(source))
        cluster_id = _id_of(cluster)
        is_existing = prompt.kind in (PromptKind.PASSWORD, PromptKind.CURRENT_PASSWORD)
        if is_existing and self.known_password and (known_source := self.known_password(cluster_id, prompt.owner)):
            return cache.get_or_read(known_source, prompt, self.ask)
        return cache.get_or_read(
            _prompt_source_for(cluster_id), prompt, lambda _: self.ask(self._prompt_with_cluster(prompt, cluster_id))
        )

    def _prompt_with_cluster(self, prompt: Prompt, cluster_id: str) -> Prompt:
        """Return the prompt with the cluster's id, where the operator could think of another cluster.

        That is so if the settings can differ by cluster, or if another cluster is known: from the settings, from an
        earlier `context_of`, or, if the context lists no clusters, from an account that is already open. A prompt for
        "NAME on CLUSTER" (see `login_name`) has the id already.
        """
        if prompt.owner.endswith(cluster_id):
            return prompt
        context_clusters = self.context.clusters or tuple(entry.cluster for entry in self.context.tokens)
        other_clusters = {*self._cluster_names, *context_clusters} - {cluster_id, ""}
        if "account" in vars(self) and not self.context.clusters:
            other_clusters |= self.account.names.by_id.keys() - {cluster_id}
        if not other_clusters and not differs_by_cluster(self.context):
            return prompt
        return Prompt(prompt.kind, prompt.owner, again=prompt.again, cluster=cluster_id)

    def _secret_reader(self, source: Source) -> Callable[[Prompt], Secret]:
        """Return the function that a cache calls for a missing secret: it prompts, or reads from AWS.

        A secret in AWS is refused if it names another user than the prompt's owner. For a token without a user the
        owner is the token's name, so no user is passed.
        """
        if not source.in_aws:
            return self.ask
        from hsmctl.aws.secrets import AwsPassword

        tokens_without_user = {entry.name for entry in self.context.tokens if not entry.user}

        def read_from_aws(prompt: Prompt) -> Secret:
            user = "" if prompt.owner in tokens_without_user else prompt.owner
            return AwsPassword(self.aws, source, user).read_required()

        return read_from_aws

    def check_may_write(self) -> str | None:
        """Refuse a change that the context forbids, and return the break-glass reason or None.

        Raises Denied if no context is chosen, or it is read-only, or it is protected and no reason was given.
        """
        check_may_write(self.context, self.break_glass)
        return self.break_glass or None


class Service:
    """The base class of all services. A service holds only its connection; `Connection.use` creates it."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection

    def use(self, kind: Callable[..., T]) -> T:
        """Return another service, or an adapter, of the same connection."""
        return self.connection.use(kind)

    @property
    def context(self) -> Context:
        """Return the context that the connection currently uses."""
        return self.connection.context

    @property
    def clock(self) -> Clock:
        """Return the machine's clock."""
        return self.connection.clock

    @property
    def journal(self) -> Journal:
        """Return the append-only record of changes."""
        return self.connection.journal

    @property
    def account(self) -> Account:
        """Return the account, which knows the caller and the clusters."""
        return self.connection.account

    @property
    def aws(self) -> Aws:
        """Return the session with AWS."""
        return self.connection.aws

    @property
    def plane(self) -> ControlPlane:
        """Return the cloudhsmv2 service of the context's region."""
        return self.connection.aws.plane


def is_stored(password: Source | None) -> bool:
    """Return whether a password can be read without a prompt."""
    return password is not None and password.kind is not SourceKind.PROMPT


def _id_of(cluster: Cluster | str) -> str:
    if isinstance(cluster, str):
        return cluster
    return cluster.cluster_id


def _prompt_source_for(cluster: str) -> Source:
    """Return the cache key for the secrets that were typed for a cluster, given its id or name."""
    return Source(SourceKind.PROMPT, (cluster,))


def _make_login(user: str, password: Secret) -> Login:
    """Return the login of a crypto user with this password.

    Raises UsageError if there is a user and the password looks like a whole PIN, `user:password`.
    """
    from hsmctl.token.login import Login

    if user:
        _refuse_whole_pin(user, password)
    return Login(user, password)


def _refuse_whole_pin(user: str, password: Secret) -> None:
    """Refuse a password that looks like a whole PIN, `user:password`; it would waste a login attempt."""
    if password.reveal().startswith(f"{user}:"):
        why = f"not used, because it begins with '{user}:' and hsmctl adds the user name itself"
    elif ":" in password.reveal():
        why = "not used, because it has a colon, which no CloudHSM password has"
    else:
        return
    raise UsageError(f"password of {user}", why, "write only the password")
