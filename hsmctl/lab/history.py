"""The past of a lab with a history: its cluster is created on a clock that is behind, which then catches up.

On the way the cluster lives through what a real one does in a day: batch jobs create and delete keys, CloudHSM makes
its daily backup, and an operator copies it. All of it is recorded by the parts that record the present.
"""

from __future__ import annotations

import json
import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict
from functools import partial

from hsmctl.lab.aws.cloudhsm import CloudHsm
from hsmctl.lab.aws.cloudhsm_backup import repeat_backup
from hsmctl.lab.aws.past_metrics import PastCounts
from hsmctl.lab.aws.protocol import Answer, Call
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
    """The time of the emulated AWS and of the audit logs, in seconds since the epoch."""

    def __init__(self, lab: LabFolder, *, has_history: bool) -> None:
        self.behind = 0.0
        self.skipped = 0.0
        """The seconds that have passed without waiting."""
        if has_history and not lab.history.exists():
            self.behind = _AGE

    def __call__(self) -> float:
        """The time now."""
        return self.present() - self.behind

    def present(self) -> float:
        """The time that a history catches up with."""
        return time.time() + self.skipped


class History:
    """Records the day between the creation of the cluster and now."""

    def __init__(
        self,
        lab: LabFolder,
        configuration: LabConfiguration,
        clock: LabClock,
        fleet: Fleet,
        audit: AuditTrail,
        service: CloudHsm,
        answer: Callable[[Call], Answer],
    ) -> None:
        self._lab = lab
        self._access_key_id = configuration.access_key_id
        self._clock = clock
        self._fleet = fleet
        self._audit = audit
        self._service = service
        self._answer = answer

    @property
    def seconds_behind(self) -> float:
        """How far the clock is behind."""
        return self._clock.behind

    def catch_up(self, cluster_id: str) -> None:
        """Bring the clock to the present, unless it is there."""
        if not self._clock.behind:
            return
        places = [hsm.place for hsm in self._fleet.hsms() if hsm.place.cluster_id == cluster_id]
        try:
            # Written first: after an interruption the rest is missing, which is better than having it twice.
            self._write_counts(places)
            for age, happen in sorted(self._happenings(places), key=lambda happening: -happening[0]):
                self._clock.behind = age
                happen()
        finally:
            self._clock.behind = 0.0

    def _write_counts(self, places: Sequence[HsmPlace]) -> None:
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

    def _happenings(self, places: Sequence[HsmPlace]) -> list[tuple[float, Callable[[], object]]]:
        """What happens, and how many seconds ago."""
        cluster_id = places[0].cluster_id
        tags = {"ResourceId": cluster_id, "TagList": [{"Key": "team", "Value": "payments"}]}
        happenings: list[tuple[float, Callable[[], object]]] = [
            (20.4 * _HOUR, partial(self._call, "TagResource", tags)),
            (_BACKUP_AGE, partial(self._back_up, places[0])),
            (_BACKUP_AGE - 41 * _MINUTE, partial(self._copy_newest_backup, cluster_id)),
            (3.7 * _HOUR, partial(self._log_in, places, "CKR_PIN_INCORRECT")),
            (3.7 * _HOUR - _MINUTE, partial(self._log_in, places, "CKR_OK")),
        ]
        for number, age in enumerate(_JOB_AGES):
            names = [secrets.token_hex(16) for _ in range(_JOB_KEYS)]
            happenings.append((age, partial(self._log_keys, [places[number % len(places)]], "created", names)))
            happenings.append((age - _JOB_SECONDS, partial(self._log_keys, places, "destroyed", names)))
        return happenings

    def _log_keys(self, places: Sequence[HsmPlace], event: str, names: Sequence[str]) -> None:
        for name in names:
            for place in places:
                self._audit.handle(place, {"event": event, "names": [name], "user": OTHER_USER})

    def _log_in(self, places: Sequence[HsmPlace], response: str) -> None:
        login = {"event": "login", "user": OTHER_USER, "role": UserRole.CRYPTO_USER, "response": response}
        for place in places:
            self._audit.handle(place, login)

    def _back_up(self, place: HsmPlace) -> None:
        self._service.run_lab_operation(repeat_backup, {"ClusterId": place.cluster_id})
        self._audit.backed_up(place)

    def _copy_newest_backup(self, cluster_id: str) -> None:
        ready = {"Filters": {"clusterIds": [cluster_id], "states": ["READY"]}}
        for backup in json.loads(self._call("DescribeBackups", ready).body)["Backups"][:1]:
            self._call("CopyBackupToRegion", {"BackupId": backup["BackupId"], "DestinationRegion": _OTHER_REGION})

    def _call(self, operation: str, request: Mapping[str, object]) -> Answer:
        headers = {"x-amz-target": f"BaldrApiService.{operation}"}
        body = json.dumps(request).encode()
        return self._answer(
            Call(access_key_id=self._access_key_id, region=REGION, service="cloudhsm", headers=headers, body=body)
        )
