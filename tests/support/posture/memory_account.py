"""An AWS account in memory, as an auditor wants it until a test changes it."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta

from support.sample_cluster import ACCOUNT, CLUSTER, HSMS, NOW, REGION

from hsmctl.base.errors import HsmctlError
from hsmctl.posture.rules.account import SubnetSettings
from hsmctl.posture.rules.event_pattern import DELETIONS
from hsmctl.posture.rules.identity import IamUser, PolicyStatement, Principal, RootUser
from hsmctl.posture.rules.records import AuditLogGroup, EventWatch, MetricAlarm, Recipient, Trail, TrailBucket

PAGER = (Recipient(arn=f"arn:aws:sns:{REGION}:{ACCOUNT}:pager"),)

PROFILE = "arn:aws:iam::111122223333:instance-profile/app"


@dataclass
class FakeAccount:
    """Stands in for AwsAccountAccess, AwsAccountRecords and AwsVpcSettings."""

    root_user: RootUser = field(default_factory=lambda: RootUser(has_mfa=True, has_access_keys=False))
    people: tuple[IamUser, ...] = (
        IamUser(name="alice", has_password=True, has_mfa=True, keys_since=(NOW - timedelta(days=9),)),
    )
    policies: dict[str, tuple[PolicyStatement, ...]] = field(
        default_factory=lambda: {"role/ops": (PolicyStatement(allows=True, actions=("cloudhsm:Describe*",)),)}
    )
    """Statements by principal."""
    trail: Trail = field(
        default_factory=lambda: Trail(
            name="all",
            is_logging=True,
            is_validated=True,
            owner=ACCOUNT,
            home_region=REGION,
            bucket=TrailBucket(name="logs"),
        )
    )
    alarm: MetricAlarm = field(
        default_factory=lambda: MetricAlarm(
            name="sick", metric="HsmUnhealthy", dimensions={"ClusterId": CLUSTER}, recipients=PAGER
        )
    )
    kept_days: int | None = None
    """How long audit logs are kept."""
    iam_error: HsmctlError | None = None

    def root(self) -> RootUser:
        self._check()
        return self.root_user

    def users(self) -> tuple[IamUser, ...]:
        self._check()
        return self.people

    def principals(self) -> tuple[Principal, ...]:
        self._check()
        return tuple(
            Principal(name=name, statements=statements, profiles=(PROFILE,))
            for name, statements in self.policies.items()
        )

    def host_roles(self, instance_ids: Sequence[str]) -> Mapping[str, str]:
        return dict.fromkeys(instance_ids, PROFILE)

    def trails(self) -> tuple[Trail, ...]:
        return (self.trail,)

    def alarms(self) -> tuple[MetricAlarm, ...]:
        return (self.alarm,)

    def audit_log(self, cluster_id: str) -> AuditLogGroup:
        return AuditLogGroup(hsm_ids=frozenset(HSMS), kept_days=self.kept_days)

    def watches(self):
        return (EventWatch(name="deletions", operations=DELETIONS, recipients=PAGER),)

    def subnets(self):
        return {
            f"subnet-{letter}": SubnetSettings(free_addresses=250, gives_public_addresses=False) for letter in "abc"
        }

    def flow_logs(self):
        return frozenset({"vpc-0a1b2c3d"})

    api_endpoints = flow_logs

    def _check(self) -> None:
        if self.iam_error:
            raise self.iam_error
