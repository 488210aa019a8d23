"""Evidence about the keys, users and policies of a real cluster.

To its clients a CloudHSM cluster is one replica, so this evidence cannot name the HSM that lacks a key. The service
reports `full` or `inconsistent` for the HSMs that a client host is connected to, and AWS counts objects on each HSM.
Whatever could not be read is reported as such and never counts as equal.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from hsmctl.base.evidence import Grade
from hsmctl.cluster.rules.audit_log import MissedChange
from hsmctl.host.rules.mtls import Anchor
from hsmctl.host.rules.quorum import QuorumToken, QuorumValues
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmUser

KEY_METRIC = "HsmKeysTokenOccupied"
USER_METRIC = "HsmUsersAvailable"
"""CloudWatch's metrics per HSM (user guide, hsm-metrics-cw)."""
_COUNTED = {KEY_METRIC: "token keys by count", USER_METRIC: "free user slots by count"}
"""For users, CloudWatch reports how many more an HSM can take."""

SESSION = "session"
"""The coverage of a session key, which exists on one HSM only."""


class EvidenceLevel(StrEnum):
    """The levels of evidence: AWS's API, a client host without a login, a client host as crypto user."""

    CONTROL = "control"
    HOST = "host"
    LOGIN = "login"


REPAIRABLE: Mapping[str, tuple[str, ...]] = {
    **dict.fromkeys(
        ("encrypt", "decrypt", "sign", "verify", "wrap", "unwrap", "derive", "destroyable"), ("true", "false")
    ),
    **dict.fromkeys(("extractable", "modifiable"), ("false",)),
    "wrap-with-trusted": ("true",),
}
"""The attributes that `key set-attribute` can repair, with the values that every HSM still accepts. Some attributes can
change in one direction only (user guide, cloudhsm_cli-key-attributes-table)."""


class EvidenceKind(StrEnum):
    """What a finding is about."""

    CONNECTION = "connection"
    HSM = "hsm"
    USER = "user"
    KEY = "key"
    QUORUM = "quorum"
    ANCHOR = "trust anchor"
    COUNT = "count"
    AUDIT = "audit log"


class EvidenceSeverity(StrEnum):
    """How serious a finding is, worst first."""

    DRIFT = "drift"
    ATTRIBUTES = "attributes"
    UNSEEN = "unseen"
    NOTE = "note"


@dataclass(frozen=True, slots=True)
class CoverageFinding:
    """One finding: something is wrong, or could not be seen."""

    kind: EvidenceKind
    name: str
    says: str
    severity: EvidenceSeverity
    source: EvidenceLevel
    grade: Grade = Grade.REPORTED
    repair: str = ""
    """The command that repairs it; empty if there is none."""

    @property
    def sentence(self) -> str:
        """The finding in one line; a CloudWatch metric is described, not named."""
        named = self.name if self.kind is EvidenceKind.HSM else f"{self.kind} {self.name}"
        return f"{_COUNTED.get(self.name) or named}: {self.says}"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterEvidence:
    """Everything that was read about one cluster; None if it was not asked for or not answered."""

    cluster_id: str
    active: tuple[str, ...]
    """The ids of the ACTIVE HSMs."""
    moving: tuple[str, ...] = ()
    """The ids of HSMs that are being added or removed."""
    degraded: tuple[str, ...] = ()
    """The ids of HSMs that AWS calls DEGRADED."""
    unhealthy: tuple[str, ...] = ()
    """The ids of ACTIVE HSMs that CloudWatch reports as unhealthy; read only if an HSM seems to be silent."""
    counts: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    """The latest CloudWatch values by metric and HSM."""
    lasting: frozenset[str] = frozenset()
    """The metrics in which two HSMs differed during the whole period that was read."""
    host: str = ""
    connected: int | None = None
    users: tuple[HsmUser, ...] | None = None
    anchors: tuple[Anchor, ...] | None = None
    values: QuorumValues | None = None
    tokens: Sequence[QuorumToken] = ()
    as_user: str = ""
    enforcement: str = ""
    """none, cluster, or another word of the service; empty without a login."""
    keys: tuple[ReportedKey, ...] | None = None
    total: int | None = None
    """The number of keys that the user can see, as the service reports it."""
    failures: Mapping[EvidenceLevel, str] = field(default_factory=dict)
    """Why a level of evidence could not be read."""
    missed: tuple[MissedChange, ...] = ()
    """Changes that are missing in an HSM's audit log; read only if users or quorum values differ."""
