"""The data types and checks for mutual TLS (mTLS) between client hosts and HSMs.

Enforcement drops every connection without a client certificate at once. So the `mtls` commands keep a fixed order:
register the anchor, check it on every HSM, give every client its certificate, check the connections, enforce. AWS gives
no order (user guide, cluster mtls); this one is hsmctl's.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from enum import StrEnum

from hsmctl.host.rules.user import ADMIN_NAME, FULL, HsmUser

MAX_ANCHORS = 2
MAX_ANCHOR_BYTES = 6980
"""User guide, cluster mtls register-trust-anchor."""
LEAST_LIFE = timedelta(days=180)
"""The shortest remaining validity of trust anchors and client certificates when mTLS is enforced."""
LEAST_HOSTS = 2
"""How many client hosts must connect with a certificate, so that one can fail; a context with one host needs one."""
NO_CERTIFICATE = "no client certificate is configured"
CERTIFICATE_EXPIRED = "its client certificate expired on {:%Y-%m-%d}"
ANCHOR_EXPIRED = "the trust anchor of its client certificate expired on {:%Y-%m-%d}"
"""Why a host is rejected. Only the sentence is stored, so `status` recognizes it by these words."""


class MtlsEnforcement(StrEnum):
    """Which connections need a client certificate: none, or all of the cluster."""

    NONE = "none"
    CLUSTER = "cluster"


@dataclass(frozen=True, slots=True, kw_only=True)
class Anchor:
    """One trust anchor for client certificates."""

    reference: str
    """Its certificate-reference, such as 0x01."""
    certificate: str
    """PEM."""
    coverage: str
    """`full` if every connected HSM has the anchor; otherwise `inconsistent` or `unknown`."""
    more: Mapping[str, object] = field(default_factory=dict)
    """The members of cloudhsm-cli's answer that hsmctl does not know, unchanged."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MtlsState:
    """The trust anchors of a cluster, as one client host reports them."""

    cluster_id: str
    host: str
    active: int
    """The number of HSMs that AWS reports as ACTIVE."""
    connected: int
    """The number of HSMs that the host is connected to."""
    anchors: tuple[Anchor, ...]
    ends: Mapping[str, datetime | None]
    """The expiry of each anchor, by reference; None if its certificate cannot be read."""
    hosts: Mapping[str, str]
    """For each client host, why it does not present a valid certificate; empty if it does."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MtlsPolicy:
    """The trust anchors of a cluster, and whether it requires client certificates."""

    anchors: tuple[str, ...]
    """The trust anchors, in PEM."""
    is_enforced: bool | None = None
    """None if that is not known."""
    is_derived: bool = False
    """Whether this was inferred from hsmctl's journal, which lacks changes that were made by other means."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostTrust:
    """Whether the trust anchors of a cluster accept the certificates of a client host."""

    host: str
    problems: Mapping[str, str] = field(default_factory=dict)
    """For each SDK component without a certificate that the anchors accept, the reason."""
    unread: str = ""
    """Why a certificate of the host could not be read."""
    untested: str = ""
    """What else could not be tested, such as a key that only an application's user can read."""
    fix: str = ""
    """The next step, if the problems need another one than a new certificate."""

    @property
    def lacks_only_certificates(self) -> bool:
        """Return whether its only problem is a missing certificate, which matters only if mTLS is enforced."""
        return set(self.problems.values()) == {NO_CERTIFICATE}

    @property
    def reason(self) -> str:
        """Return the problems in words, each with the components that have it."""
        components_by_problem: dict[str, list[str]] = {}
        for component, problem in self.problems.items():
            components_by_problem.setdefault(problem, []).append(component)
        return "; ".join(f"{problem} ({', '.join(names)})" for problem, names in components_by_problem.items())


def missing_anchors(anchors: Sequence[Anchor]) -> str:
    """Describe the anchors that some HSM lacks, or that none is registered; empty if all is well."""
    if not anchors:
        return "no trust anchor is registered"
    return ", ".join(f"{anchor.reference} is {anchor.coverage}" for anchor in anchors if anchor.coverage != FULL)


def too_few_hosts(problems_by_host: Mapping[str, str]) -> str:
    """Return why too few client hosts present a valid certificate; empty if enough do."""
    ready_hosts = [host for host, problem in problems_by_host.items() if not problem]
    if len(ready_hosts) >= min(LEAST_HOSTS, len(problems_by_host)):
        return ""
    problems = "; ".join(f"{host}: {problem}" for host, problem in problems_by_host.items() if problem)
    return f"only {len(ready_hosts)} ({problems})"


def admin_problem(users: Sequence[HsmUser]) -> str:
    """Return why the user `admin`, who alone can enforce mTLS, cannot act; empty if nothing is wrong.

    It cannot if it is missing, locked, or not the same on all HSMs.
    """
    for user in users:
        if user.name == ADMIN_NAME:
            return user.problems
    return "there is no such user"


def date_or_unknown(moment: datetime | None) -> str:
    """The date, or `unknown`."""
    if moment:
        return f"{moment:%Y-%m-%d}"
    return "unknown"
