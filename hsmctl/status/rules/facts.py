"""Facts about a cluster, as collected before they are evaluated."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from typing import TYPE_CHECKING

from hsmctl.aws.cluster import Backup, Cluster
from hsmctl.aws.key_store import KeyStore
from hsmctl.aws.metrics import Samples
from hsmctl.base.evidence import Failed, Ok, Outcome, value_or
from hsmctl.base.settings.hints import CLUSTER_ID, ClusterSection
from hsmctl.change.rules.operation import Operation
from hsmctl.change.storage import Hold
from hsmctl.cluster.rules.intended_size import IntendedSize
from hsmctl.cluster.rules.parking import Parking, find_parking
from hsmctl.cluster.rules.past_drills import PastDrill
from hsmctl.host.rules.client_check import ClientFinding
from hsmctl.password.rules.stored_password import StoredPassword
from hsmctl.state.rules.observation import RECENT, Memory, Observation
from hsmctl.state.rules.open_problems import OpenProblem, open_problems
from hsmctl.status.rules.problem import Problem
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.situation import EarlierActions, Situation

if TYPE_CHECKING:
    from hsmctl.net.rules.finding import NetFinding
    from hsmctl.net.rules.links import Link


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateExpiry:
    """A certificate and its expiry time."""

    what: str
    expires: datetime


@dataclass(frozen=True, slots=True, kw_only=True)
class Comparison:
    """What this process found when it read the HSMs or tokens one by one."""

    problems: tuple[Problem, ...]
    at: datetime | None
    """When it ended; None while the first one is running."""
    saw_every_key: bool
    stores_problems: bool
    """Whether its problems are shown as they were stored, one for each key."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientReach:
    """Whether the context's clients can reach the HSMs, according to the AWS configuration."""

    verdicts: Mapping[str, str]
    """The worst verdict for each client: reachable, degraded, unknown or blocked."""
    causes: Mapping[str, NetFinding] = field(default_factory=dict)
    """The finding behind each verdict other than reachable."""
    hsms: int = 0
    reached: Mapping[str, int] = field(default_factory=dict)
    """How many of these HSMs each client reaches."""
    blocked: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The HSMs to which a path of each client is blocked."""
    unassigned: Sequence[str] = ()
    """The blocked hosts that may serve another cluster, for all that is known."""
    links: Mapping[str, str] = field(default_factory=dict)
    """What each client connects through, such as VPC peering."""
    link_states: Mapping[str, Sequence[Link]] = field(default_factory=dict)
    """The peerings, VPN tunnels and Direct Connect interfaces of each client."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    """All facts about one cluster; None means that a fact was not requested."""

    cluster: Cluster
    at: datetime
    size: IntendedSize = field(default_factory=IntendedSize)
    section: ClusterSection = field(default_factory=lambda: ClusterSection(CLUSTER_ID))
    """Where its own settings are written."""
    clients: frozenset[str] = frozenset()
    """The names of the clients that the context gives the cluster."""
    context_clients: frozenset[str] = frozenset()
    """Those of all its clusters."""
    checked_users: tuple[str, ...] = ("",)
    """The crypto users whose keys a complete check lists; the empty name stands for any."""
    retired_users: frozenset[str] = frozenset()
    """The users who are meant to stay locked, in lower case."""
    accepted_users: frozenset[str] = frozenset()
    """The crypto users whose keys it need not list."""
    client_hosts: tuple[str, ...] = ()
    """Those of the clients on which hsmctl can run programs."""
    has_client_hosts: bool = False
    is_only_counted: bool = False
    """Whether it has no client host, and its settings accept that."""
    refused_passwords: Mapping[str, StoredPassword] = field(default_factory=dict)
    """By user, where today's settings read a password that an earlier check found refused."""
    password_command: str = ""
    """The command that lets checks list the keys that the last one has left out."""
    price_per_hour: Decimal | None = None
    actions: EarlierActions = field(default_factory=EarlierActions)
    unhealthy: Outcome[Samples] | None = None
    new_hsms: frozenset[str] = frozenset()
    """The HSMs without metrics that are known to have just joined."""
    sessions: Outcome[Samples] | None = None
    coverage: Outcome[CoverageReport] | None = None
    stores: Outcome[Sequence[KeyStore]] | None = None
    backups: Outcome[Sequence[Backup]] | None = None
    drills: Outcome[Sequence[PastDrill]] | None = None
    """The cluster's restore drills that passed or failed, newest first."""
    expiries: Outcome[Sequence[CertificateExpiry]] | None = None
    reach: Outcome[ClientReach] | None = None
    hold: Outcome[Hold | None] | None = None
    operations: Outcome[Sequence[Operation]] | None = None
    """All operations of the journal; read only for a cluster that may be parked, or waiting for an offline CA."""
    open_operations: Outcome[Sequence[str]] | None = None
    memory: Outcome[Memory] | None = None
    journal_losses: Outcome[Sequence[str]] | None = None
    own_check: Failed | None = None
    """Why the last sync check of this process failed as a whole."""
    comparison: Comparison | None = None
    client_checks: Mapping[str, Outcome[tuple[ClientFinding, ...]]] | None = None
    """By host, what a check of the client hosts has just found."""

    @property
    def observations(self) -> tuple[Observation, ...]:
        """Return what is remembered, and the look of `coverage` if that came later or could not be stored."""
        memory = value_or(self.memory, Memory())
        own_look = self.coverage.value.observation if isinstance(self.coverage, Ok) else None
        if own_look and memory.position <= own_look.follows:
            return *memory.observations, own_look
        return memory.observations

    @property
    def parking(self) -> Parking | None:
        """Return how the cluster is parked; None unless it is known to be."""
        backups = value_or(self.backups, None)
        return find_parking(self.cluster, self.size, value_or(self.operations, ()), backups, self.at)

    @property
    def open_problems(self) -> tuple[OpenProblem, ...]:
        """Return what these observations leave open."""
        return open_problems(self.observations, self.cluster, self.at)

    @property
    def last_check(self) -> Observation | None:
        """Return the last stored sync check, if it is recent."""
        return value_or(self.memory, Memory()).last_check(self.at)

    @property
    def situation(self) -> Situation:
        """Return what the next steps depend on."""
        series = self.coverage.value.evidence.series if isinstance(self.coverage, Ok) else {}
        return Situation(
            cluster=self.cluster,
            now=self.at,
            hold=value_or(self.hold, None),
            observations=self.observations,
            actions=self.actions,
            interrupted=value_or(self.open_operations, ()),
            unhealthy=[hsm.hsm_id for hsm in self.cluster.active_hsms if self.is_unhealthy(hsm.hsm_id)],
            key_counts=series.get(KEY_METRIC, {}),
            has_client_hosts=self.has_client_hosts,
            price_per_hour=self.price_per_hour,
            password_command=self.password_command,
            checked_users=self.checked_users,
            section=self.section,
        )

    def has_hosts_beside(self, client: str) -> bool:
        """Return whether a client is one of several hosts of the cluster."""
        return client in self.client_hosts and len(self.client_hosts) > 1

    def is_host_gone(self, client: str, seen_at: datetime) -> bool:
        """Return whether a client is another cluster's, or unknown to the context and not looked at for a day."""
        if client in self.clients:
            return False
        return client in self.context_clients or self.at - seen_at > RECENT

    def is_unhealthy(self, hsm_id: str) -> bool:
        """Return whether CloudWatch's last value says that the HSM is unhealthy."""
        if not isinstance(self.unhealthy, Ok):
            return False
        series = self.unhealthy.value.get(hsm_id)
        if not series:
            return False
        return series[-1].value > 0

    @property
    def last_drill(self) -> PastDrill | None:
        """Return the last restore drill that passed or failed; None if none is known."""
        drills = value_or(self.drills, ())
        return next(iter(drills), None)
