"""Compares two clusters in everything but keys, for `sync diff`: settings, CA, users, quorum and mutual TLS.

`settings_of` turns one cluster into values as text, by kind and name, and `compare_settings` pairs those of the two
sides. AWS reports the cluster and its certificate, and cloudhsm-cli on a client host the rest. If one side could not be
read, the result is unknown: neither equal nor different.
"""

import hashlib
import ssl
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum

from hsmctl.aws.cluster import Cluster
from hsmctl.base.evidence import Grade
from hsmctl.host.rules.user import HsmUser
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence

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


type ClusterSettings = Mapping[SettingKind, Mapping[str, str] | None]
"""The values of one cluster by kind and name; None for a kind that could not be read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ComparedSetting:
    """One setting, user or policy with its value on both clusters."""

    kind: SettingKind
    name: str
    first: str | None
    """The first cluster's value; None if it could not be read, and ABSENT if there is no such thing."""
    second: str | None
    grade: Grade = Grade.REPORTED

    @property
    def same(self) -> bool | None:
        """Whether both sides are equal; None if unknown."""
        if None in (self.first, self.second):
            return None
        return self.first == self.second


def compare_settings(first: ClusterSettings, second: ClusterSettings) -> tuple[ComparedSetting, ...]:
    """Compare two clusters value by value. Values of a kind that one side could not read are unknown."""
    return tuple(setting for kind in SettingKind for setting in _compare_kind(kind, first.get(kind), second.get(kind)))


def _compare_kind(
    kind: SettingKind, first: Mapping[str, str] | None, second: Mapping[str, str] | None
) -> Iterator[ComparedSetting]:
    """Yield each value of one kind. If a side is unread and no name is known, yield one unknown value, `all`."""
    names = {**(first or {}), **(second or {})}
    if not names and (first is None or second is None):
        yield ComparedSetting(kind=kind, name="all", first=_value(first, "all"), second=_value(second, "all"))
    for name in names:
        yield ComparedSetting(kind=kind, name=name, first=_value(first, name), second=_value(second, name))


def _value(values: Mapping[str, str] | None, name: str) -> str | None:
    if values is None:
        return None
    return values.get(name, ABSENT)


def settings_of(cluster: Cluster, evidence: ClusterEvidence) -> ClusterSettings:
    """Return a cluster's values: from AWS's description, and from the client host's `evidence` as far as it goes."""
    retention = ABSENT
    if cluster.backup_retention_days is not None:
        retention = f"{cluster.backup_retention_days} days"
    certificate = ABSENT
    if cluster.certificates.cluster:
        certificate = fingerprint(cluster.certificates.cluster)
    settings: dict[SettingKind, Mapping[str, str] | None] = dict.fromkeys(SettingKind)
    settings[SettingKind.CLUSTER] = {
        "HSM type": cluster.hsm_type,
        "mode": cluster.mode,
        "network type": cluster.network_type,
        "active HSMs": str(len(cluster.active_hsms)),
        "backups kept": retention,
    }
    settings[SettingKind.CA] = {"certificate": certificate}
    if evidence.users is not None:
        settings[SettingKind.USER] = {user.name: _describe_user(user) for user in evidence.users}
    if evidence.values is not None:
        settings[SettingKind.QUORUM] = {name: _describe_quorum_value(value) for name, value in evidence.values.items()}
    if evidence.anchors is not None:
        settings[SettingKind.ANCHOR] = {fingerprint(anchor.certificate): anchor.coverage for anchor in evidence.anchors}
    if evidence.enforcement:
        settings[SettingKind.MTLS] = {"enforcement": evidence.enforcement}
    return settings


def fingerprint(certificate: str) -> str:
    """Return the first 16 hex digits of a PEM certificate's SHA-256; of the text if it is not a certificate."""
    try:
        data = ssl.PEM_cert_to_DER_cert(certificate.strip())
    except ValueError:
        data = certificate.encode()
    return f"sha256:{hashlib.sha256(data).hexdigest()[:16]}"


def _describe_user(user: HsmUser) -> str:
    """Describe a user's role, MFA status and approver status in one string."""
    registrations = {"MFA required": user.mfa, "approver": user.quorum}
    return ", ".join([user.role, *(f"{name} {word}" for name, word in registrations.items() if word)])


def _describe_quorum_value(value: int | None) -> str:
    if value is None:
        return "inconsistent"
    return str(value)
