"""One context, opened as far as it is used: AWS, stored state, client hosts, tokens and secrets.

A command asks the connection for a service, and a service asks it for whatever it needs. Each part is imported when it
is first used, because boto3, paramiko and SQLite take long to load. Tests put fakes in the place of the outside.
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
    from hsmctl.change.surroundings import Surroundings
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
"""How long one login through cloudhsm-cli keeps the user's next one waiting: a refusal must be known before it."""


@dataclass
class Connection:
    """One context, opened as far as it is used."""

    settings: Settings
    ask: Callable[[Prompt], Secret]
    """Prompts for a secret; each front end has its own way."""
    break_glass: str = ""
    """The operator's reason for changing a protected context in this run."""
    passwords: SecretCache = field(default_factory=SecretCache, repr=False)
    """The passwords that reading needs."""
    answers: SecretCache = field(default_factory=SecretCache, repr=False)
    """Secrets typed for a change; the UI forgets them when the change has ended."""
    known_password: Callable[[str, str], Source | None] | None = field(default=None, repr=False)
    """Finds, by cluster id and user, a password that need not be typed although the context does not name it."""
    outside: dict[Callable[..., Any], Any] = field(default_factory=dict, repr=False)
    """Adapters that stand in for those of these classes; tests give fakes."""
    named_hosts: dict[str, str] = field(default_factory=dict, init=False, repr=False)
    """The only client host through which this command works on a cluster, by the cluster's id."""
    skip_notices: SkipNotices = field(default_factory=SkipNotices, init=False, repr=False)
    _parts: dict[Callable[..., Any], Any] = field(default_factory=dict, init=False, repr=False)
    _user: Login | None = field(default=None, init=False, repr=False)
    _cluster_names: dict[str, str] = field(default_factory=dict, init=False, repr=False)
    """The Name tags of the clusters whose settings were asked for, by id."""

    def use(self, kind: Callable[..., T]) -> T:
        """Return this connection's service or adapter of a class, and make it at the first request.

        It is made from the connection; an adapter that also serves without one has a class method `of` for that.
        """
        parts = self.outside if kind in self.outside else self._parts
        if kind not in parts:
            parts.setdefault(kind, getattr(kind, "of", kind)(self))
        part: T = parts[kind]
        return part

    def use_settings(self, settings: Settings) -> None:
        """Go on with other hosts or users; what was made from the old ones is made again."""
        outdated = ["surroundings", "libraries"]
        if (settings.context.clients, settings.context.ssh_config) != (self.context.clients, self.context.ssh_config):
            outdated += ["hosts", "consoles", "console", "clients"]
        self.settings = settings
        self._parts = {}
        for name in outdated:
            vars(self).pop(name, None)

    def use_new_settings(self, new: NewSettings | None) -> None:
        """Go on with the settings of a plan."""
        from hsmctl.change.saving import context_with

        self.use_settings(replace(self.settings, context=context_with(self.context, new)))

    def with_new_settings(self, new: NewSettings | None) -> Connection:
        """Return the same connection as it is with the settings of a plan, whether or not they are saved."""
        if new is None:
            return self
        _ = self.clients, self.consoles  # made now, so that both use the same connections to hosts
        twin = copy(self)
        twin.use_new_settings(new)
        return twin

    def as_user(self, user: Login) -> Connection:
        """Return the same connection for services that log in to every token as this crypto user."""
        twin = copy(self)
        twin._parts = {}
        twin._user = user
        return twin

    def for_change(self) -> Connection:
        """Return the same connection for the services of one change, which keep what is typed for it to themselves."""
        twin = copy(self)
        twin._parts = {}
        twin.answers = self.answers.copy()
        if self.context.clients:
            twin.hosts = self.hosts  # it keeps its SSH connections open
        return twin

    def use_host(self, cluster_id: str, host: str) -> None:
        """Work on a cluster only through this client host; a connection that this one is a copy of is not affected."""
        self.named_hosts = {**self.named_hosts, cluster_id: host}
        for name in ("console", "libraries", "tokens"):  # they ask the connection that made them for its hosts
            vars(self).pop(name, None)

    def for_one_reading(self) -> Connection:
        """Return a connection for many reads at one moment: it asks AWS each question once, and changes nothing."""
        from hsmctl.aws.account import Account

        _ = self.clients, self.consoles  # made now, so that both use the same connections to hosts
        twin = copy(self)
        twin._parts = {}
        vars(twin).pop("console", None)  # it asks the account
        twin.account = Account(lambda: self.aws, self.context)
        twin.account.keep_answers()
        return twin

    @property
    def context(self) -> Context:
        """Return the context in force."""
        return self.settings.context

    def context_of(self, cluster: Cluster | str | None) -> Context:
        """Return the context with the users, passwords, CA file and client hosts of one cluster.

        A text is the cluster's id, or the name of a cluster that has yet to be created. Without a cluster it is the
        context as written. AWS is asked for the Name tag of an id once, and only if a setting depends on it.
        """
        if not cluster:
            return self.context
        if not isinstance(cluster, str):
            if cluster.cluster_id:
                self._cluster_names[cluster.cluster_id] = cluster.name
            return for_cluster(self.context, cluster.cluster_id, cluster.name)
        if not cluster.startswith(ID_PREFIX):
            return for_cluster(self.context, "", cluster)
        if cluster not in self._cluster_names:
            self._cluster_names[cluster] = self._name_for_settings(cluster)
        return for_cluster(self.context, cluster, self._cluster_names[cluster])

    def _name_for_settings(self, cluster_id: str) -> str:
        """Return the cluster's Name tag; empty, without a request, if no setting depends on it."""
        if not depends_on_name(self.context, cluster_id):
            return ""
        try:
            return self.account.anywhere(cluster_id).name
        except Conflict as error:
            command = ClusterSection(cluster_id).command({"password": PASSWORD_SOURCE, "customer_ca": FILE})
            fix = f"name its settings without {PLACEHOLDER}: " + command
            why = f"the context's settings depend on its Name tag, but {error.why}"
            raise Conflict(error.what, why, fix) from error

    def host_names(self, cluster: Cluster | str | None, among: Iterable[str] | None = None) -> tuple[str, ...]:
        """Return a cluster's client hosts in the context's order; by default only those with cloudhsm-cli."""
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
        if self.context.kind is ContextKind.LAB:
            check_lab_runs(self.settings.lab_home)

    @property
    def aws_requests(self) -> int:
        """Count the requests sent to AWS, without opening the session, which tokens alone do not need."""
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
        """Return the holds on clusters."""
        return self.state.holds

    @cached_property
    def history(self) -> History:
        """Return the store of earlier sync checks."""
        return self.state.history

    @cached_property
    def initializations(self) -> InitializationStore:
        """Return how far the initializations of clusters have come."""
        return self.state.initializations

    @cached_property
    def breaker(self) -> FileBreaker:
        """Return the record of refused PINs, which keeps them from being tried again."""
        from hsmctl.token.io.pin_breaker import FileBreaker

        return FileBreaker(self.settings.state_folder, self.clock)

    def login_gate(self, breaker: FileBreaker) -> LoginGate:
        """Return the gate that stops a login whose password was refused before in the team, or whose user KMS uses."""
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
    def surroundings(self) -> Surroundings:
        """Return what the names in plans mean on this machine and in this context."""
        from hsmctl.change.surroundings import Surroundings
        from hsmctl.host.io.context_meanings import ContextMeanings
        from hsmctl.state.local_state import LocalState

        def machine() -> str:
            if isinstance(self.state, LocalState):
                return ""
            return self.state.machine

        meanings = ContextMeanings(self.context, self.context_of)
        return Surroundings(machine=machine, client=meanings.client, token=meanings.token, setting=meanings.setting)

    @cached_property
    def hosts(self) -> HostConnections:
        """Return the client hosts of the context, and this machine."""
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
        """Return the service that goes on to a cluster's next client host if one does not work."""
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
        """Return the set-up of the CloudHSM client on the client hosts."""
        from hsmctl.host.io.client_setup import HostClients

        return HostClients(self.hosts, self.context.clients, self.clock)

    @cached_property
    def libraries(self) -> LibraryCheck:
        """Return the check that knows which cluster CloudHSM's PKCS#11 library serves on each host."""
        from hsmctl.host.library_check import LibraryCheck

        return LibraryCheck(self.context, lambda: self.hosts, lambda: self.account, self.host_names, self.clock)

    @cached_property
    def tokens(self) -> Tokens:
        """Return the adapter that opens tokens over every transport.

        A cluster's library must be configured for that cluster. The client hosts are then asked whether the user is
        locked.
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
        """Return the most seconds between two looks at a change that takes its time."""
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
        """Return a plan about resources of this account and region, made now; the playbook of `noun` runs its steps."""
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
        """Return a connection to the lab, whose context a started lab has written."""
        return Connection(load_lab_context(self.settings), self.ask)

    def replica(self, name: str, cluster_id: str | None, user: str = "") -> Replica:
        """Find the replica of this name, among the context's tokens or in a cluster; `user` is a crypto user."""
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
        from hsmctl.token.replicas import cluster_tokens, lab_replicas, no_entry, no_token_error

        if self.context.conveniences.hsms_are_tokens:
            return lab_replicas(cluster)
        if entries := cluster_tokens(self.context, cluster.cluster_id):
            return entries
        raise no_token_error(self.context, cluster.cluster_id, no_entry(cluster.cluster_id))

    def key_replicas(self, cluster: Cluster, user: str = "") -> tuple[Replica, ...]:
        """Return where key work on a cluster is done: its `replicas`, or its implied token if it has no entry.

        `user` is a crypto user that was chosen instead of the cluster's; the caller gives it to the replicas.

        Raises:
            HsmctlError: the cluster has no entry, and no client host or no crypto user.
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
            for replica in self.key_replicas(self.account.anywhere(name)):
                return replica
        for replica in self.token_replicas():
            if replica.name == name:
                return replica
        raise Conflict(
            f"no cluster or token {name}", "it existed when the plan was made", Command("config show", cluster=None)
        )

    def login(self, replica: Replica) -> Login:
        """Return the crypto user of a replica, its password read from where the context says."""
        if self._user is not None:
            return self._user
        if replica.user:
            return self._cluster_login(replica.user, replica.cluster_id)
        owner = self.login_entry(replica)
        source = owner.password or Source(SourceKind.PROMPT)
        if owner.user and source.in_aws:  # the username in a secret is compared with this name
            name = owner.user
        else:
            name = self.login_name(replica)
        return _login(owner.user, self.secret(source, Prompt(PromptKind.PASSWORD, name), replica.cluster_id))

    def _cluster_login(self, user: str, cluster_id: str) -> Login:
        """Return the login of any crypto user of a cluster, and ask for a password that no setting names."""
        context = self.context_of(cluster_id)
        source = context.passwords.get(user, Source(SourceKind.PROMPT))
        for entry in context.tokens:
            if entry.cluster == cluster_id and entry.user.lower() == user and not is_stored(source):
                source = entry.password or source
        if user == context.user.lower() and context.password:
            source = context.password
        return _login(user, self.secret(source, Prompt(PromptKind.PASSWORD, user), cluster_id))

    def login_name(self, replica: Replica) -> str:
        """Return the name under which a replica's typed password is reused; unrelated tokens never share it."""
        owner = self.login_entry(replica)
        context = self.context
        name = owner.user or replica.name
        if isinstance(owner, Context):
            return name
        cluster_or_token = replica.cluster_id or replica.name
        if name == context.user:
            # The bare name is that of the context's own user, on the context's clusters.
            is_ambiguous = replica.cluster_id not in (context.clusters or {cluster_or_token})
        else:
            same_name = [entry for entry in context.tokens if (entry.user or entry.name) == name]
            is_ambiguous = len({entry.cluster or entry.name for entry in same_name}) > 1
        if is_ambiguous:
            return f"{name} on {cluster_or_token}"
        return name

    def login_entry(self, replica: Replica) -> Context | TokenEntry:
        """Return the settings that name the crypto user of a replica: its token's, else its cluster's."""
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
        return _login(entry.user, self.secret(entry.password, Prompt(PromptKind.PASSWORD, entry.user), cluster))

    def _checking_entry(self, cluster: Cluster | str | None) -> Context | TokenEntry:
        """Return the settings that name the crypto user of a cluster: its own, else those of one of its tokens."""
        context = self.context_of(cluster)
        if context.user or not cluster:
            return context
        cluster_id = _id_of(cluster)
        return next((token for token in context.tokens if token.cluster == cluster_id and token.user), context)

    def checking_source(self, cluster_id: str, user: str) -> Source | None:
        """Return where a listing of a cluster's keys reads the password of a crypto user; None if no setting says."""
        context = self.context_of(cluster_id)
        entry = self._checking_entry(cluster_id)
        if user.lower() == entry.user.lower() and entry.password:
            return entry.password
        tokens = [
            token for token in context.tokens if (token.cluster, token.user.lower()) == (cluster_id, user.lower())
        ]
        stored = (token.password for token in tokens if is_stored(token.password))
        return context.passwords.get(user.lower()) or next(stored, None)

    def named_crypto_users(self, cluster_id: str) -> tuple[str, ...]:
        """Return the crypto user that checks a cluster's keys and its `crypto_users`, in lower case."""
        entry = self._checking_entry(cluster_id)
        names = self.context_of(cluster_id).crypto_users
        if entry.user and self.checking_source(cluster_id, entry.user):
            names = (entry.user, *names)
        return tuple(dict.fromkeys(map(str.lower, names)))

    def user_login(self, cluster_id: str, user: str) -> Login:
        """Return a crypto user that lists a cluster's keys; a password that no setting names is asked for."""
        checking_user = self._checking_entry(cluster_id).user
        if user == checking_user.lower():
            user = checking_user  # a typed password is kept under the name as it is written
        source = self.checking_source(cluster_id, user) or Source(SourceKind.PROMPT)
        return _login(user, self.secret(source, Prompt(PromptKind.PASSWORD, user), cluster_id))

    def secret(self, source: Source, prompt: Prompt, cluster: Cluster | str | None) -> Secret:
        """Return the secret from its source, read once in a run; a typed one is asked for once for each cluster."""
        return self._read_once(self.passwords, source, prompt, cluster)

    def asked(self, prompt: Prompt, cluster: Cluster | str | None) -> Secret:
        """Return a secret that is read once for each change: from where the cluster's password is kept, else typed.

        The cluster is None only for a secret that belongs to none, such as the passphrase of a key file.
        """
        source = None
        if prompt.kind in (PromptKind.PASSWORD, PromptKind.CURRENT_PASSWORD):
            context = self.context_of(cluster)
            source = context.password_source(prompt.owner)
            if source is None and prompt.owner.lower() == context.user.lower() and is_stored(context.password):
                source = context.password
        secret = self._read_once(self.answers, source or Source(SourceKind.PROMPT), prompt, cluster)
        if is_stored(source):
            _check_without_user(prompt.owner, secret)
        return secret

    def carry_answers(self, name: str, cluster_id: str) -> None:
        """Keep the secrets that were typed for a cluster before it was created, now under its id."""
        self.answers.move(_typed_for(name), _typed_for(cluster_id))
        self.passwords.move(_typed_for(name), _typed_for(cluster_id))

    def keep_password(self, user: str, cluster_id: str, password: Secret) -> None:
        """Log a crypto user in with the password that was just typed for it, without another prompt."""
        self.passwords.forget_refused()
        self.passwords.of(_typed_for(cluster_id), Prompt(PromptKind.PASSWORD, user), lambda _: password)

    def _read_once(self, cache: SecretCache, source: Source, prompt: Prompt, cluster: Cluster | str | None) -> Secret:
        """Read a secret once. What is typed for one cluster is never used for another."""
        if is_template(source):
            why = f"its source has {PLACEHOLDER}, and it is not known which cluster is meant"
            raise UsageError(prompt, why, set_token_cluster())
        if source.kind is SourceKind.FD:  # it can be read only once, for checks and changes alike
            return self.passwords.of(source, prompt, self.ask)
        if source.kind is not SourceKind.PROMPT or not cluster:
            return cache.of(source, prompt, self._asker(source))
        cluster_id = _id_of(cluster)
        is_existing = prompt.kind in (PromptKind.PASSWORD, PromptKind.CURRENT_PASSWORD)
        if is_existing and self.known_password and (known := self.known_password(cluster_id, prompt.owner)):
            return cache.of(known, prompt, self.ask)
        return cache.of(
            _typed_for(cluster_id), prompt, lambda _: self.ask(self._prompt_with_cluster(prompt, cluster_id))
        )

    def _prompt_with_cluster(self, prompt: Prompt, cluster_id: str) -> Prompt:
        """Return the prompt with the cluster's id, where the operator could think of another cluster."""
        if prompt.owner.endswith(cluster_id):
            return prompt
        context_clusters = self.context.clusters or tuple(entry.cluster for entry in self.context.tokens)
        other_clusters = {*self._cluster_names, *context_clusters} - {cluster_id, ""}
        if "account" in vars(self) and not self.context.clusters:
            other_clusters |= self.account.names.by_id.keys() - {cluster_id}
        if not other_clusters and not differs_by_cluster(self.context):
            return prompt
        return Prompt(prompt.kind, prompt.owner, again=prompt.again, cluster=cluster_id)

    def _asker(self, source: Source) -> Callable[[Prompt], Secret]:
        if not source.in_aws:
            return self.ask
        from hsmctl.aws.secrets import AwsPassword

        tokens_without_user = {entry.name for entry in self.context.tokens if not entry.user}

        def read_from_aws(prompt: Prompt) -> Secret:
            user = "" if prompt.owner in tokens_without_user else prompt.owner
            return AwsPassword(self.aws, source, user).required()

        return read_from_aws

    def check_may_write(self) -> str | None:
        """Refuse a change that the context forbids; else the reason given for changing a protected context, if any.

        Raises:
            Denied: no context is chosen, or it is read-only, or it is protected and no reason was given.
        """
        check_may_write(self.context, self.break_glass)
        return self.break_glass or None


class Service:
    """One subject of an area, with the connection it works on; `Connection.use` makes it."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection

    def use(self, kind: Callable[..., T]) -> T:
        """Return another service, or an adapter, of the same connection."""
        return self.connection.use(kind)

    @property
    def context(self) -> Context:
        """Return the context in force."""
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
    """Return whether a password can be read without somebody who types it."""
    return password is not None and password.kind is not SourceKind.PROMPT


def _id_of(cluster: Cluster | str) -> str:
    if isinstance(cluster, str):
        return cluster
    return cluster.cluster_id


def _typed_for(cluster: str) -> Source:
    """Return the source under which the secrets that were typed for a cluster are kept."""
    return Source(SourceKind.PROMPT, (cluster,))


def _login(user: str, password: Secret) -> Login:
    """Return the crypto user with its password.

    Raises:
        UsageError: as `_check_without_user`.
    """
    from hsmctl.token.login import Login

    if user:
        _check_without_user(user, password)
    return Login(user, password)


def _check_without_user(user: str, password: Secret) -> None:
    """Refuse a whole PIN of PKCS#11, `user:password`, which would cost a login attempt."""
    if password.reveal().startswith(f"{user}:"):
        why = f"not used, because it begins with '{user}:' and hsmctl adds the user name itself"
    elif ":" in password.reveal():
        why = "not used, because it has a colon, which no CloudHSM password has"
    else:
        return
    raise UsageError(f"password of {user}", why, "write only the password")
