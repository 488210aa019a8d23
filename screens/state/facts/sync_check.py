"""`SyncCheck`, the UI's record of a cluster's last or running sync check.

A sync check finds out whether all HSMs hold the same keys, in one of two ways. It compares *replicas*, and the result
is in `judgement`. Or it relies on what the cluster reports about itself through CloudWatch and cloudhsm-cli, and the
result is in `coverage`. `run_sync_check.py` fills the record, and `FleetState.checks` holds it.
"""

from dataclasses import dataclass, replace
from datetime import datetime
from typing import TYPE_CHECKING

from hsmctl.base.errors import Denied, HsmctlError, LoginBlocked, PinRefused, UsageError
from hsmctl.base.evidence import Outcome
from hsmctl.base.marks import Tone
from hsmctl.sync.rules.checking.request import SyncRequest

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.screens.state.facts.check_summary import CheckSummary
    from hsmctl.state.rules.observation import Memory
    from hsmctl.state.rules.past_check import PastCheck
    from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
    from hsmctl.sync.rules.replicas.comparison import Report
    from hsmctl.token.rules.replica import Reading, Replica


@dataclass(frozen=True, kw_only=True)
class CheckOptions(SyncRequest):
    """The options of a sync check that the UI runs."""

    in_background: bool = True
    once: bool = False
    """Whether the check is the next step of a problem, and was not typed."""
    lacks_password: bool = False
    """Whether the operator has declined to type a password for it."""

    def after_declining(self) -> CheckOptions:
        """Return the options with which the result says whose keys were left out, and does not pass."""
        return replace(self, lacks_password=True, requirements=replace(self.requirements, every_owner=True))

    @property
    def skips_keys(self) -> bool:
        """Whether they ask for a check that lists no keys."""
        return self.via in ("control", "host")


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncCheck:
    """The last check of a cluster, and the one that is running."""

    options: CheckOptions | None = None
    """The options that were typed for this check; None for a plain check, or a problem's step."""
    not_read: HsmctlError | None = None
    """Why single HSMs were not read through a client host, so that `coverage` was read instead."""
    through_host: bool = False
    """Whether the HSMs of `judgement` were read through a client host."""
    replicas: tuple[Replica, ...] = ()
    judgement: CheckSummary | None = None
    """The comparison of the replicas that have answered so far."""
    coverage: CoverageReport | None = None
    """What the cluster reports about itself, if its HSMs cannot be asked one by one."""
    past: tuple[PastCheck, ...] = ()
    """The stored recent checks of the same cluster or tokens, including this one, oldest first."""
    at: datetime | None = None
    """When the last complete reading ended."""
    began: datetime | None = None
    """When the check of `coverage` began. It may lack whatever has happened since."""
    hsm_ids: frozenset[str] | None = None
    """The HSMs that the results cover; None until a check of a cluster has run to its end."""
    waiting_for: frozenset[str] = frozenset()
    """Replicas that have not answered yet."""
    running: bool = False
    error: HsmctlError | None = None
    """Why the last check failed."""
    ended: datetime | None = None
    """When the last check ended."""
    memory: Outcome[Memory] | None = None
    """What was stored about the cluster right after the check; later differences show that it is outdated."""
    is_overtaken: bool = False
    """Whether the results are outdated: a problem was found or closed since, or a failed check's HSM is gone."""

    @property
    def current(self) -> SyncCheck:
        """Return the check, without its results if they are outdated."""
        return self.without_results if self.is_overtaken else self

    @property
    def without_results(self) -> SyncCheck:
        """Return the check with only its history, and whether it is running or has failed."""
        return SyncCheck(past=self.past, running=self.running, error=self.error)

    @property
    def report(self) -> Report | None:
        """Return the comparison so far."""
        return self.judgement.report if self.judgement else None

    @property
    def complete(self) -> bool:
        """Return whether all replicas have answered."""
        if self.report is None:
            return self.coverage is not None
        return len(self.report.readings) == len(self.replicas)

    @property
    def skips_keys(self) -> bool:
        """Return whether the operator chose to leave keys out, by an option or by declining a password."""
        return self.options is not None and (self.options.skips_keys or self.options.lacks_password)

    @property
    def has_missed_keys(self) -> bool:
        """Whether a check that did not pass has left out keys or HSMs. Its verdict may be about a user instead."""
        if self.coverage is None or self.coverage.verdict.mark.tone is Tone.GOOD:
            return False
        evidence = self.coverage.evidence
        if scope := evidence.key_scope:
            return not (scope.is_enough and evidence.reaches_all)
        return not evidence.are_counts_enough

    @property
    def login_refused(self) -> bool:
        """Return whether a login was refused. Nothing then retries by itself: five wrong PINs lock a user."""
        readings = self.report.readings if self.report else ()
        login_errors = self.coverage.evidence.failed_logins.values() if self.coverage else ()
        return (
            any(isinstance(error, PinRefused) for error in login_errors)
            or isinstance(self.error, Denied)
            or isinstance(self.not_read, PinRefused)
            or any(reading.was_refused for reading in readings)
        )

    @property
    def needs_operator(self) -> bool:
        """Return whether a login was refused or a password not entered, so that no check may start unasked.

        A `UsageError` is taken as a password that was not entered.
        """
        login_errors = self.coverage.evidence.failed_logins.values() if self.coverage else ()
        errors = (self.error, *login_errors)
        return self.login_refused or any(isinstance(error, LoginBlocked | UsageError) for error in errors)

    @property
    def may_be_repeated(self) -> bool:
        """Return whether the check failed in whole or in part, and a new attempt would not try a refused PIN.

        It failed in part if `coverage` could not ask one of its sources, such as CloudWatch or cloudhsm-cli.
        """
        if self.error:
            return not isinstance(self.error, PinRefused | LoginBlocked)
        return bool(self.coverage and self.coverage.evidence.failures) and not self.login_refused

    @property
    def is_of_hsms(self) -> bool:
        """Whether HSMs are compared, and not the tokens of a context."""
        return all(replica.name.startswith("hsm-") for replica in self.replicas)

    @property
    def noun(self) -> str:
        """The word for what is compared."""
        return "HSM" if self.is_of_hsms else "token"

    def misses_an_hsm_of(self, cluster: Cluster) -> bool:
        """Return whether an HSM has become active since the results were read."""
        return self.hsm_ids is not None and not self.hsm_ids.issuperset(hsm.hsm_id for hsm in cluster.active_hsms)

    def reading(self, name: str) -> Reading | None:
        """Return the answer of a replica."""
        readings = self.report.readings if self.report else ()
        return next((reading for reading in readings if reading.replica.name == name), None)
