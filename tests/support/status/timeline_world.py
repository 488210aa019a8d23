"""CloudTrail and the audit logs in memory: an operator added an HSM; tests change it."""

from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

from hsmctl.base.errors import HsmctlError
from hsmctl.cluster.io.audit_log import AuditLogEntries
from hsmctl.cluster.io.cloudtrail import CloudTrailEvents
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.cluster.rules.cloudtrail_event import CloudTrailEvent

WHEN = datetime(2026, 11, 23, 2, 0, tzinfo=UTC)
ALICE = "arn:aws:sts::111122223333:assumed-role/admin/alice"


def event(name: str, *mentions: str, minutes: float = 0, who: str = ALICE, **more: object) -> CloudTrailEvent:
    """A CloudTrail event some minutes after two."""
    at = WHEN + timedelta(minutes=minutes)
    known: dict[str, object] = {"event_id": f"{name}-{minutes}", "service": "cloudhsm", "address": "192.0.2.7", **more}
    return CloudTrailEvent(at=at, name=name, who=who, mentions=frozenset(mentions), **known)  # type: ignore[arg-type]


def logged(sequence: int, opcode: str, *, seconds: float = 0, user: str = "", code: int = 0) -> AuditEntry:
    """An audit log entry some seconds after two."""
    at = WHEN + timedelta(seconds=seconds)
    response = "SUCCESS" if code == 0 else "RET_USER_LOGIN_FAILURE"
    return AuditEntry(at=at, sequence=sequence, opcode=opcode, code=code, response=response, user=user)


@dataclass
class FakeTrail:
    """Stands in for AwsCloudTrail."""

    events: list[CloudTrailEvent] = field(default_factory=list)
    error: HsmctlError | None = None
    cut: bool = False

    def cloudhsm_changes(self, since: datetime, until: datetime) -> CloudTrailEvents:
        return self._of([each for each in self.events if each.service == "cloudhsm"], since, until)

    def operation_events(self, name: str, since: datetime, until: datetime) -> CloudTrailEvents:
        return self._of([each for each in self.events if each.name == name], since, until)

    def kms_events(self, since: datetime, until: datetime) -> CloudTrailEvents:
        return self._of([each for each in self.events if each.service == "kms"], since, until)

    def resource_events(self, name: str, since: datetime, until: datetime) -> CloudTrailEvents:
        return self._of([each for each in self.events if name in each.mentions], since, until)

    def _of(self, events: list[CloudTrailEvent], since: datetime, until: datetime) -> CloudTrailEvents:
        if self.error:
            raise self.error
        return CloudTrailEvents(events=[each for each in events if since <= each.at <= until], cut=self.cut)


@dataclass
class FakeAuditLog:
    """Stands in for AwsAuditLog."""

    logs: dict[str, list[AuditEntry]] = field(default_factory=dict)
    errors: dict[str, HsmctlError] = field(default_factory=dict)
    """By HSM; the empty name is for the log group."""

    def streams(self, cluster_id: str, since: datetime) -> tuple[str, ...]:
        if "" in self.errors:
            raise self.errors[""]
        return tuple(self.logs)

    def stream_starts(self, cluster_id: str) -> dict[str, datetime]:
        return {hsm_id: self.logs[hsm_id][0].at for hsm_id in self.streams(cluster_id, WHEN) if self.logs[hsm_id]}

    def entries(self, cluster_id: str, hsm_id: str, since: datetime, until: datetime, **_: object) -> AuditLogEntries:
        if hsm_id in self.errors:
            raise self.errors[hsm_id]
        return AuditLogEntries(entries=[each for each in self.logs.get(hsm_id, []) if since <= each.at <= until])
