"""Gives commands and services their access to AWS, stored state, client hosts, tokens and secrets.

A command gets a service with `connection.use(Class)`, and the service takes whatever it needs from the connection. Each
part is opened when it is first used.

Four adapters deal with client hosts:

- `hosts` connects to them, for example by SSH. The other three go through it.
- `clients` inspects, installs and configures the Client SDK on a host.
- `consoles` runs cloudhsm-cli on a host that the caller names.
- `console` takes a cluster instead, chooses one of its hosts, and uses `consoles` there.

Four methods return a copy of the connection. A copy creates its own services. It shares typed secrets and the adapters
that are open already, and such an adapter keeps the settings of the connection that opened it. The differences are:

- `with_new_settings`: the copy has other settings, and opens again the adapters that `use_settings` drops.
- `as_user`: the copy logs in to every token as one user.
- `for_change`: the copy keeps the secrets that were typed for its change, whatever other changes do.
- `for_one_reading`: the copy has its own `account`, which caches AWS's replies, and its own `console`.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from copy import copy
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import TYPE_CHECKING, Any

from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import Conflict
from hsmctl.base.secret import Prompt, Secret
from hsmctl.base.settings import Context, Settings, check_may_write
from hsmctl.base.settings.clusters import (
    ID_PREFIX,
    PLACEHOLDER,
    depends_on_name,
    for_cluster,
)
from hsmctl.base.settings.hints import FILE, PASSWORD_SOURCE, ClusterSection
from hsmctl.base.settings.loader import load_lab_context
from hsmctl.base.settings.tokens import has_only_tokens
from hsmctl.connection import adapters
from hsmctl.connection.logins import Logins, id_of
from hsmctl.host.skip_notices import SkipNotices

if TYPE_CHECKING:
    from hsmctl.aws.account import Account
    from hsmctl.aws.cluster import Cluster
    from hsmctl.aws.control_plane import ControlPlane
    from hsmctl.aws.key_store_listing import AwsKeyStores
    from hsmctl.aws.session import Aws
    from hsmctl.base.clock import Clock
    from hsmctl.change.operations import Operations
    from hsmctl.change.rules.new_settings import NewSettings
    from hsmctl.change.rules.plan import Plan, Precondition, Step
    from hsmctl.change.storage import Holds, Journal, Locks
    from hsmctl.change.surroundings import NameMeanings
    from hsmctl.connection.replicas import ReplicaFinder
    from hsmctl.host.host_choice import HostChoice
    from hsmctl.host.io.cli_console import CliConsoles
    from hsmctl.host.io.client_hosts import HostConnections
    from hsmctl.host.io.client_setup import HostClients
    from hsmctl.host.io.console_chooser import ConsoleChooser
    from hsmctl.host.library_check import LibraryCheck
    from hsmctl.host.rules.user import HsmUser
    from hsmctl.state.io.history_file import History
    from hsmctl.state.io.initialization_files import InitializationStore
    from hsmctl.state.io.roster_files import RosterFiles
    from hsmctl.state.io.s3_bucket import Bucket
    from hsmctl.state.local_state import LocalState
    from hsmctl.state.shared_state import SharedState
    from hsmctl.token.io.agent_tokens import Tokens
    from hsmctl.token.io.pin_breaker import FileBreaker
    from hsmctl.token.login import Login
    from hsmctl.token.token_opener import TokenOpener


@dataclass
class Connection:
    """The access to everything in one context; each part is opened when it is first used."""

    settings: Settings
    ask: Callable[[Prompt], Secret]
    """Prompts for a secret. The command line and the terminal UI each supply their own function."""
    break_glass: str = ""
    """The operator's reason for changing a protected context in this run."""
    outside: dict[Callable[..., Any], Any] = field(default_factory=dict, repr=False)
    """Adapters that `use` returns instead of creating them, by class. Tests put their fakes here."""
    named_hosts: dict[str, str] = field(default_factory=dict, init=False, repr=False)
    """By cluster id, the only client host that this command may use for the cluster; see `use_host`."""
    skip_notices: SkipNotices = field(default_factory=SkipNotices, init=False, repr=False)
    """Collects the notices about client hosts that were skipped because they did not work."""
    _parts: dict[Callable[..., Any], Any] = field(default_factory=dict, init=False, repr=False)
    """The services and adapters that `use` has created, by class."""
    _cluster_names: dict[str, str | None] = field(default_factory=dict, init=False, repr=False)
    """The Name tags of the clusters whose settings were asked for, by id; None if the tag was not needed."""

    def __post_init__(self) -> None:
        self.logins = Logins(self)

    def use[T](self, kind: Callable[..., T]) -> T:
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

    def use_new_settings(self, new: NewSettings | None, *, keep: Collection[type[Service]] = ()) -> None:
        """Apply the settings that a plan adds to the context, without saving them.

        Args:
            keep: The services that are not dropped, because they carry something from one step to the next.
        """
        from hsmctl.change.saving import context_with

        kept_services = {kind: self.use(kind) for kind in keep}
        self.use_settings(replace(self.settings, context=context_with(self.context, new)))
        self._parts.update(kept_services.items())

    def _copy(self) -> Connection:
        clone = copy(self)
        clone._parts = {}
        clone.logins = self.logins.copy_for(clone)
        return clone

    def with_new_settings(self, new: NewSettings | None) -> Connection:
        """Return a copy of this connection with the settings that a plan adds, saved or not."""
        if new is None:
            return self
        _ = self.clients, self.consoles  # made now, so that both use the same connections to hosts
        clone = self._copy()
        clone.use_new_settings(new)
        return clone

    def as_user(self, user: Login) -> Connection:
        """Return a copy of this connection whose services log in to every token as this crypto user."""
        clone = self._copy()
        clone.logins.fixed_login = user
        return clone

    def for_change(self) -> Connection:
        """Return a copy of this connection for one change, with its own cache of entered secrets."""
        clone = self._copy()
        clone.logins.detach_answers()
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
        clone = self._copy()
        vars(clone).pop("console", None)  # it asks the account
        clone.account = Account(lambda: self.aws, self.context, self._add_to_rosters)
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

    def for_advice(self, users: Sequence[HsmUser], cluster: Cluster | str, admin: str = "") -> tuple[HsmUser, ...]:
        """Mark the admins whom advice should prefer: the `admin` in use, or else those whom the settings name."""
        from hsmctl.host.rules.user import ADMIN_NAME, with_known

        return with_known(users, self.context_of(cluster).known_users if admin in ("", ADMIN_NAME) else (admin,))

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

    def known_cluster_ids(self) -> set[str]:
        """Return the clusters that the settings name or that this run has met, without asking AWS."""
        context_clusters = self.context.clusters or tuple(entry.cluster for entry in self.context.tokens)
        cluster_ids = {*self._cluster_names, *context_clusters}
        if "account" in vars(self) and not self.context.clusters:
            cluster_ids |= self.account.names.by_id.keys()
        return cluster_ids - {""}

    def host_names(self, cluster: Cluster | str | None, among: Iterable[str] | None = None) -> tuple[str, ...]:
        """Return the names of a cluster's client hosts, in the context's order.

        A cluster's own section of the settings (in `context.cluster`) can list its hosts. If the context has no such
        sections, every host belongs to every cluster.

        Args:
            among: The hosts to choose from. By default these are the hosts with cloudhsm-cli, or only the host that
                `use_host` has set.
        """
        if among is None:
            if cluster and id_of(cluster) in self.named_hosts:
                return (self.named_hosts[id_of(cluster)],)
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
        """Return the session with AWS."""
        return adapters.open_aws(self)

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
            return Account(lambda: self.aws, self.context, self._add_to_rosters)
        aws = self.aws  # opened before threads ask
        return Account(lambda: aws, self.context, self._add_to_rosters)

    @cached_property
    def rosters(self) -> RosterFiles:
        """Return what this machine has seen of the clusters' HSMs. Every reading of `account` is added."""
        from hsmctl.state.io.roster_files import RosterFiles

        return RosterFiles(self.settings.state_folder / "rosters")

    def _add_to_rosters(self, clusters: Sequence[Cluster]) -> None:
        self.rosters.add(clusters, self.clock.now())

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

    @cached_property
    def operations(self) -> Operations:
        """Return the service that applies plans and resumes interrupted ones."""
        from hsmctl.change.operations import Operations

        return Operations(
            clock=self.clock, journal=self.journal, locks=self.locks, account=self.account, guard=self.check_may_write
        )

    @cached_property
    def surroundings(self) -> NameMeanings:
        """Return the object that resolves the names in a plan, such as those of hosts and tokens."""
        return adapters.open_surroundings(self)

    @cached_property
    def hosts(self) -> HostConnections:
        """Return the connections to the context's client hosts and to this machine."""
        return adapters.open_hosts(self)

    @cached_property
    def consoles(self) -> CliConsoles:
        """Return the adapter that runs cloudhsm-cli on the client hosts."""
        return adapters.open_consoles(self)

    @cached_property
    def host_choice(self) -> HostChoice:
        """Return the service that falls back to a cluster's next client host if one does not work."""
        return adapters.open_host_choice(self)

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
        """Return the adapter that opens PKCS#11 tokens, on this machine or on a client host."""
        return adapters.open_tokens(self)

    @property
    def replicas(self) -> ReplicaFinder:
        """Return the service that finds tokens and the replicas of clusters."""
        from hsmctl.connection.replicas import ReplicaFinder

        return self.use(ReplicaFinder)

    @property
    def token_opener(self) -> TokenOpener:
        """Return the service that opens the first token that answers, and logs in."""
        from hsmctl.token.token_opener import TokenOpener

        return TokenOpener(clock=self.clock, tokens=self.tokens, login=self.logins.get)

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

        If there is a cluster, its current state is listed as the first precondition.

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

    def use[T](self, kind: Callable[..., T]) -> T:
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
