"""Facts about a cluster, as collected before they are evaluated."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING

from hsmctl.aws.cluster import Backup, Cluster
from hsmctl.aws.key_store import KeyStore
from hsmctl.aws.metrics import Samples
from hsmctl.base.evidence import Failed, Ok, Outcome, value_or
from hsmctl.change.rules.operation import Operation
from hsmctl.change.storage import Hold
from hsmctl.cluster.rules.past_drills import PastDrill
from hsmctl.state.rules.past_check import KnownProblem
from hsmctl.status.rules.problem import Problem
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport

if TYPE_CHECKING:
    from hsmctl.net.rules.finding import NetFinding
    from hsmctl.net.rules.links import Link


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateExpiry:
    """A certificate and its expiry time."""

    what: str
    expires: datetime


@dataclass(frozen=True, slots=True, kw_only=True)
class LastCheck:
    """The last sync check made from this machine."""

    at: datetime
    verdict: str
    says: str
    passed: bool
    listed_keys: bool = False
    """Whether it listed keys, and did not only count them."""
    found_only_new_keys: bool = False
    """Whether it compared all HSMs, and only keys that were still being copied differed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Comparison:
    """What this process found when it read the HSMs or tokens one by one."""

    problems: tuple[Problem, ...]
    at: datetime | None
    """When it ended; None while the first one is running."""
    saw_every_key: bool
    stores_problems: bool
    """Whether its problems are stored for other commands, if it read every HSM."""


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
    links: Mapping[str, str] = field(default_factory=dict)
    """What each client connects through, such as VPC peering."""
    link_states: Mapping[str, Sequence[Link]] = field(default_factory=dict)
    """The peerings, VPN tunnels and Direct Connect interfaces of each client."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    """All facts about one cluster; None means that a fact was not requested."""

    cluster: Cluster
    at: datetime
    clients: frozenset[str] = frozenset()
    """The names of the clients that the context gives the cluster."""
    unhealthy: Outcome[Samples] | None = None
    sessions: Outcome[Samples] | None = None
    coverage: Outcome[CoverageReport] | None = None
    last_check: Outcome[LastCheck | None] | None = None
    stores: Outcome[Sequence[KeyStore]] | None = None
    backups: Outcome[Sequence[Backup]] | None = None
    drills: Outcome[Sequence[PastDrill]] | None = None
    """The cluster's restore drills that passed or failed, newest first."""
    expiries: Outcome[Sequence[CertificateExpiry]] | None = None
    reach: Outcome[ClientReach] | None = None
    hold: Outcome[Hold | None] | None = None
    operations: Outcome[Sequence[Operation]] | None = None
    """All operations of the journal; read only for a cluster without HSMs, which may be parked."""
    open_operations: Outcome[Sequence[str]] | None = None
    known_problems: Outcome[Sequence[KnownProblem]] | None = None
    journal_losses: Outcome[Sequence[str]] | None = None
    own_check: Failed | None = None
    """Why the last sync check of this process failed as a whole."""
    comparison: Comparison | None = None

    @property
    def stored_problems(self) -> Sequence[KnownProblem]:
        """The problems and notes of earlier commands; none if they could not be read."""
        return value_or(self.known_problems, ())

    @property
    def is_held(self) -> bool:
        """Whether the cluster is known to be on hold."""
        return isinstance(self.hold, Ok) and self.hold.value is not None

    def is_unhealthy(self, hsm_id: str) -> bool:
        """Whether CloudWatch's last value says so."""
        if not isinstance(self.unhealthy, Ok):
            return False
        series = self.unhealthy.value.get(hsm_id)
        if not series:
            return False
        return series[-1].value > 0

    @property
    def last_drill(self) -> PastDrill | None:
        """The last restore drill that passed or failed; None if none is known."""
        drills = value_or(self.drills, ())
        return next(iter(drills), None)
