"""The comparison of two clusters besides keys: settings, CA, users, quorum values, trust anchors, mTLS.

AWS reports the cluster and its certificate, a client host the rest. If one side could not be read, the result is
unknown, neither equal nor different.
"""

from __future__ import annotations

import hashlib
import ssl
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum

from hsmctl.aws.cluster import Cluster
from hsmctl.base.evidence import Grade
from hsmctl.host.rules.user import HsmUser
from hsmctl.sync.rules.cluster_evidence import ClusterEvidence

ABSENT = "–"
"""The value if a side has no such thing."""


class SettingKind(StrEnum):
    """What is compared."""

    CLUSTER = "cluster"
    CA = "cluster CA"
    USER = "user"
    QUORUM = "quorum"
    ANCHOR = "trust anchor"
    MTLS = "mTLS"


ClusterSettings = Mapping[SettingKind, Mapping[str, str] | None]
"""The values of one cluster by kind and name; None for a kind that could not be read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ComparedSetting:
    """One value of both sides."""

    kind: SettingKind
    name: str
    first: str | None
    """None if it could not be read; ABSENT if there is no such thing."""
    second: str | None
    grade: Grade = Grade.REPORTED

    @property
    def same(self) -> bool | None:
        """Whether both sides are equal; None if unknown."""
        return None if None in (self.first, self.second) else self.first == self.second


def compare_settings(first: ClusterSettings, second: ClusterSettings) -> tuple[ComparedSetting, ...]:
    """Compare two clusters value by value. A kind that could not be read on one side gives one unknown value."""
    return tuple(fact for kind in SettingKind for fact in _facts(kind, first.get(kind), second.get(kind)))


def _facts(
    kind: SettingKind, first: Mapping[str, str] | None, second: Mapping[str, str] | None
) -> Iterator[ComparedSetting]:
    names = {**(first or {}), **(second or {})}
    if not names and (first is None or second is None):
        yield ComparedSetting(kind=kind, name="all", first=_value(first, "all"), second=_value(second, "all"))
    for name in names:
        yield ComparedSetting(kind=kind, name=name, first=_value(first, name), second=_value(second, name))


def _value(things: Mapping[str, str] | None, name: str) -> str | None:
    return None if things is None else things.get(name, ABSENT)


def settings_of(cluster: Cluster, told: ClusterEvidence) -> ClusterSettings:
    """The values of a cluster from AWS, and from a client host as far as it answered."""
    certificate = cluster.certificates.cluster
    users, values, anchors = told.users, told.values, told.anchors
    days = cluster.backup_retention_days
    return {
        SettingKind.CLUSTER: {
            "HSM type": cluster.hsm_type,
            "mode": cluster.mode,
            "network type": cluster.network_type,
            "active HSMs": str(len(cluster.active_hsms)),
            "backups kept": ABSENT if days is None else f"{days} days",
        },
        SettingKind.CA: {"certificate": fingerprint(certificate) if certificate else ABSENT},
        SettingKind.USER: None if users is None else {user.name: _user(user) for user in users},
        SettingKind.QUORUM: None if values is None else {name: _approvals(value) for name, value in values.items()},
        SettingKind.ANCHOR: None
        if anchors is None
        else {fingerprint(each.certificate): each.coverage for each in anchors},
        SettingKind.MTLS: {"enforcement": told.enforcement} if told.enforcement else None,
    }


def fingerprint(certificate: str) -> str:
    """The first 16 hex digits of a PEM certificate's SHA-256; of the text itself if it is not a certificate."""
    try:
        data = ssl.PEM_cert_to_DER_cert(certificate.strip())
    except ValueError:
        data = certificate.encode()
    return f"sha256:{hashlib.sha256(data).hexdigest()[:16]}"


def _user(user: HsmUser) -> str:
    """The role, MFA status and approver status of a user."""
    more = {"MFA required": user.mfa, "approver": user.quorum}
    return ", ".join([user.role, *(f"{name} {word}" for name, word in more.items() if word)])


def _approvals(value: int | None) -> str:
    return "inconsistent" if value is None else str(value)
