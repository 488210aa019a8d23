"""Gives a `lab up --demo` lab a day of history: metrics, backups, audit logs and CloudTrail events.

The cluster of such a lab is created while the lab's clock is set back by almost a day. `BackdatedHistory.catch_up` then
moves the clock to the present in jumps, and at each stop plays one event of a normal day: batch jobs create and delete
keys, CloudHSM takes its daily backup, and an operator copies it. The events are recorded by the same code as live ones.
Names that end in `_AGE` are seconds before the present.
"""

import json
import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict
from functools import partial

from hsmctl.lab.aws.cloudhsm import CloudHsmService
from hsmctl.lab.aws.cloudhsm_backup import repeat_backup
from hsmctl.lab.aws.past_metrics import PastCounts
from hsmctl.lab.aws.protocol import AwsRequest, AwsResponse
from hsmctl.lab.configuration import REGION, LabConfiguration
from hsmctl.lab.context import OTHER_USER
from hsmctl.lab.folder import LabFolder, write_private
from hsmctl.lab.hsm.audit_log import AuditTrail
from hsmctl.lab.hsm.fleet import Fleet
from hsmctl.lab.hsm.user import UserRole
from hsmctl.lab.hsm_processes import HsmPlace

_MINUTE = 60.0
_HOUR = 3_600.0
_AGE = 23.5 * _HOUR
"""How long ago the cluster was created. The lab's CA issues certificates that are valid from one day ago."""
_BACKUP_AGE = 4.6 * _HOUR
_JOB_AGES = tuple(hours * _HOUR + 13 * _MINUTE for hours in (21, 18, 14, 10, 6, 2))
_JOB_SECONDS = 25 * _MINUTE
_JOB_KEYS = 3
_OTHER_REGION = "us-west-2"


class LabClock:
    """The clock of the emulated AWS and the audit logs, in seconds since the epoch.

    It is `behind` seconds late until the history is generated, and tests can move it forward by raising `skipped`.
    """

    def __init__(self, lab: LabFolder, *, has_history: bool) -> None:
        self.behind = 0.0
        self.skipped = 0.0
        """The seconds that have passed without waiting."""
        if has_history and not lab.history.exists():
            self.behind = _AGE

    def __call__(self) -> float:
        """Return the lab's current time, which is in the past while the history is being generated."""
        return self.present() - self.behind

    def present(self) -> float:
        """Return the real time plus the skipped seconds."""
        return time.time() + self.skipped


class BackdatedHistory:
    """Generates the events of the day between the creation of the cluster and now."""

    def __init__(
        self,
        lab: LabFolder,
        configuration: LabConfiguration,
        clock: LabClock,
        fleet: Fleet,
        audit: AuditTrail,
        service: CloudHsmService,
        answer_request: Callable[[AwsRequest], AwsResponse],
    ) -> None:
        self._lab = lab
        self._access_key_id = configuration.access_key_id
        self._clock = clock
        self._fleet = fleet
        self._audit = audit
        self._service = service
        self._answer_request = answer_request

    @property
    def seconds_behind(self) -> float:
        """How far the clock is behind."""
        return self._clock.behind

    def catch_up(self, cluster_id: str) -> None:
        """Play the cluster's past events and bring the clock to the present. Does nothing the second time."""
        if not self._clock.behind:
            return
        places = [hsm.place for hsm in self._fleet.hsms() if hsm.place.cluster_id == cluster_id]
        try:
            # This file marks the history as done. Write it first: after a crash, missing events beat duplicates.
            self._write_past_counts(places)
            for age, play_event in sorted(self._past_events(places), key=lambda event: -event[0]):
                self._clock.behind = age
                play_event()
        finally:
            self._clock.behind = 0.0

    def _write_past_counts(self, places: Sequence[HsmPlace]) -> None:
        """Store the key and user counts from which CloudWatch's past metrics are computed."""
        now = time.time()
        counts = self._fleet.counts(places[0].hsm_id) or {"objects": 0, "users": ()}
        past = PastCounts(
            cluster_id=places[0].cluster_id,
            hsm_ids=[place.hsm_id for place in places],
            since=now - _AGE,
            until=now,
            keys=counts["objects"],
            users=len(counts["users"]),
            jobs=[(now - age, now - age + _JOB_SECONDS, _JOB_KEYS) for age in _JOB_AGES],
        )
        write_private(self._lab.history, json.dumps(asdict(past)).encode())

    def _past_events(self, places: Sequence[HsmPlace]) -> list[tuple[float, Callable[[], object]]]:
        """Return each past event as its age in seconds and a function that plays it."""
        cluster_id = places[0].cluster_id
        tags = {"ResourceId": cluster_id, "TagList": [{"Key": "team", "Value": "payments"}]}
        events: list[tuple[float, Callable[[], object]]] = [
            (20.4 * _HOUR, partial(self._call_cloudhsm, "TagResource", tags)),
            (_BACKUP_AGE, partial(self._back_up, places[0])),
            (_BACKUP_AGE - 41 * _MINUTE, partial(self._copy_newest_backup, cluster_id)),
            (3.7 * _HOUR, partial(self._log_login, places, "CKR_PIN_INCORRECT")),
            (3.7 * _HOUR - _MINUTE, partial(self._log_login, places, "CKR_OK")),
        ]
        for number, age in enumerate(_JOB_AGES):
            key_names = [secrets.token_hex(16) for _ in range(_JOB_KEYS)]
            events.append((age, partial(self._log_key_events, [places[number % len(places)]], "created", key_names)))
            events.append((age - _JOB_SECONDS, partial(self._log_key_events, places, "destroyed", key_names)))
        return events

    def _log_key_events(self, places: Sequence[HsmPlace], event: str, names: Sequence[str]) -> None:
        for name in names:
            for place in places:
                self._audit.handle(place, {"event": event, "names": [name], "user": OTHER_USER})

    def _log_login(self, places: Sequence[HsmPlace], response: str) -> None:
        login = {"event": "login", "user": OTHER_USER, "role": UserRole.CRYPTO_USER, "response": response}
        for place in places:
            self._audit.handle(place, login)

    def _back_up(self, place: HsmPlace) -> None:
        self._service.run_lab_operation(repeat_backup, {"ClusterId": place.cluster_id})
        self._audit.log_backup(place)

    def _copy_newest_backup(self, cluster_id: str) -> None:
        ready_filter = {"Filters": {"clusterIds": [cluster_id], "states": ["READY"]}}
        for backup in json.loads(self._call_cloudhsm("DescribeBackups", ready_filter).body)["Backups"][:1]:
            self._call_cloudhsm(
                "CopyBackupToRegion", {"BackupId": backup["BackupId"], "DestinationRegion": _OTHER_REGION}
            )

    def _call_cloudhsm(self, operation: str, request: Mapping[str, object]) -> AwsResponse:
        """Send a request to the emulated CloudHSM API as the lab's IAM user, so that CloudTrail records it."""
        headers = {"x-amz-target": f"BaldrApiService.{operation}"}
        body = json.dumps(request).encode()
        return self._answer_request(
            AwsRequest(access_key_id=self._access_key_id, region=REGION, service="cloudhsm", headers=headers, body=body)
        )
