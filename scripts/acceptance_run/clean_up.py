"""Deletes what a run has made, with plain AWS calls, puts the host back, and reads what is left."""

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial

from acceptance_run.account import AWS_ERRORS, Row, hsms_of, is_denial, is_outage
from acceptance_run.errors import ConnectionLost, StepFailed
from acceptance_run.trial import CA, Trial
from acceptance_run.waiting import MINUTE, attempts
from hsmctl.base.text_format import pluralize

_SECONDS = 60 * MINUTE
_GROUP_SECONDS = 10 * MINUTE
"""How long a security group may stay in use by the interfaces of deleted HSMs."""
_OUTAGE_SECONDS = 3 * MINUTE
"""How long the last two parts wait for the host and for AWS, within the time that the deletions have left."""
_GONE_BACKUPS = ("PENDING_DELETION", "DELETED")


@dataclass(frozen=True, slots=True, kw_only=True)
class Left:
    """What AWS shows after the clean-up, by id."""

    hsms: list[str]
    clusters: list[str]
    backups: list[str]
    security_groups: list[str]
    pending_backups: list[str]
    unknown_clusters: list[str]
    """Clusters that have appeared since the run began, and are not known to be its own."""

    @property
    def is_clean(self) -> bool:
        return not (self.hsms or self.clusters or self.backups or self.security_groups)


class CleanUp:
    """It may be repeated, and does not use hsmctl."""

    def __init__(self, trial: Trial) -> None:
        self._trial = trial
        self._record = trial.record
        self._account = trial.account
        self._denied_ids: set[str] = set()
        self._said: set[str] = set()
        self.left: Left | None = None
        """None if AWS could not be read."""

    def run(self) -> None:
        """Clean up, say what is left, and close the record if nothing is."""
        self._trial.tell(f"Cleaning up {self._record.cluster_name}")
        deadline = time.monotonic() + _SECONDS + _GROUP_SECONDS
        self._repeat(self._cluster_deletions, _SECONDS)
        self._repeat(self._group_deletions, _GROUP_SECONDS)
        for attempt in (self._try_to_restore_host, self._try_to_read_left):
            for _ in attempts(min(_OUTAGE_SECONDS, deadline - time.monotonic())):
                if attempt():
                    break
        is_clean = self.left is not None and self.left.is_clean
        self._record.is_open = not is_clean or bool(self._record.host_files)
        self._record.save_if_possible()
        for line in self._describe_left():
            self._trial.tell(line)

    def _repeat(
        self, deletions: Callable[[], Iterator[tuple[str, Callable[[], object] | None]]], seconds: float
    ) -> None:
        """Send the deletions that are due until nothing remains but what IAM denies.

        `deletions` yields the id of everything that remains, with the request that deletes it, or None while AWS is at
        work. Other errors may pass: AWS refuses many deletions for a while, and new credentials are read.
        """
        for _ in attempts(seconds):
            try:
                remaining = [(name, request) for name, request in deletions() if name not in self._denied_ids]
            except AWS_ERRORS as error:
                self._say_once(str(error))
                if is_outage(error):
                    self._say_once(f"{self._account.outage_fix}; the clean-up keeps trying")
                if is_denial(error):
                    return
                continue
            if not remaining:
                return
            for name, request in remaining:
                if request:
                    self._send(name, request)

    def _send(self, name: str, request: Callable[[], object]) -> None:
        try:
            request()
        except AWS_ERRORS as error:
            self._say_once(f"{name}: {error}")
            if is_denial(error):
                self._denied_ids.add(name)

    def _cluster_deletions(self) -> Iterator[tuple[str, Callable[[], object] | None]]:
        """HSMs go first, then their cluster. Backups go last, because they identify a restored cluster."""
        call = self._account.call
        clusters = self._trial.watch.look()
        for cluster in clusters:
            cluster_id = cluster["ClusterId"]
            for hsm in hsms_of([cluster]):
                request = partial(call, "delete_hsm", ClusterId=cluster_id, HsmId=hsm["HsmId"])
                yield hsm["HsmId"], _unless_in_deletion(hsm, request)
            if not hsms_of([cluster]):
                yield cluster_id, _unless_in_deletion(cluster, partial(call, "delete_cluster", ClusterId=cluster_id))
        if not clusters:
            for backup in self._account.backups(self._record.clusters):
                if backup["BackupState"] not in _GONE_BACKUPS:
                    yield backup["BackupId"], partial(call, "delete_backup", BackupId=backup["BackupId"])

    def _group_deletions(self) -> Iterator[tuple[str, Callable[[], object]]]:
        if not self._trial.watch.look():
            for group_id in self._existing_groups():
                yield group_id, partial(self._account.call, "delete_security_group", "ec2", GroupId=group_id)

    def _existing_groups(self) -> list[str]:
        own_ids = self._record.security_groups
        if not own_ids:
            return []
        filters = [{"Name": "group-id", "Values": own_ids}]
        answer = self._account.call("describe_security_groups", "ec2", Filters=filters)
        return [group["GroupId"] for group in answer["SecurityGroups"] if group["GroupId"] in own_ids]

    def _try_to_restore_host(self) -> bool:
        """Return False if the host has not answered."""
        record = self._record
        if not record.host_files:
            return True
        try:
            own_ca = (record.folder / CA).read_text()
            if self._trial.host.serves_others(own_ca):
                self._trial.tell(f"{record.site.host} now serves another cluster, so its configuration stays as it is.")
            else:
                self._trial.host.restore_configuration(own_ca)
                self._trial.tell(f"{record.site.host} has its old configuration again.")
        except ConnectionLost as error:
            self._say_once(f"{record.site.host} cannot be put back while it does not answer: {error.output.strip()}")
            return False
        except (StepFailed, OSError) as error:
            self._trial.tell(f"{record.site.host} was not put back: {error}")
        else:
            record.host_files = {}
        return True

    def _try_to_read_left(self) -> bool:
        """Return False if AWS has not answered."""
        try:
            self.left = self._read_left()
        except AWS_ERRORS as error:
            self._say_once(str(error))
            return not is_outage(error)
        return True

    def _read_left(self) -> Left:
        clusters = [cluster for cluster in self._account.clusters() if cluster["State"] != "DELETED"]
        own = self._account.own_clusters(self._record, clusters)
        known_ids = {*self._record.clusters, *self._record.earlier_clusters}
        backups = self._account.backups(self._record.clusters)
        return Left(
            hsms=[hsm["HsmId"] for hsm in hsms_of(own)],
            clusters=[cluster["ClusterId"] for cluster in own],
            backups=[backup["BackupId"] for backup in backups if backup["BackupState"] not in _GONE_BACKUPS],
            security_groups=self._existing_groups(),
            pending_backups=[backup["BackupId"] for backup in backups if backup["BackupState"] == "PENDING_DELETION"],
            unknown_clusters=[cluster["ClusterId"] for cluster in clusters if cluster["ClusterId"] not in known_ids],
        )

    def _describe_left(self) -> Iterator[str]:
        left = self.left
        price = self._record.site.price
        if left is None:
            yield f"× AWS could not be read. HSMs may be left, and each costs {price:.2f} USD per hour."
        elif left.is_clean:
            yield "✓ No HSM or cluster of the run is left: 0.00 USD per hour."
        else:
            names = ", ".join((*left.hsms, *left.clusters, *left.backups, *left.security_groups))
            yield f"× Left, at {len(left.hsms) * price:.2f} USD per hour: {names}"
        if left and left.pending_backups:
            yield f"  AWS keeps {pluralize(len(left.pending_backups), 'deleted backup')} pending for 7 days."
        if left and self._record.clusters:
            yield "  The log groups /aws/cloudhsm/CLUSTER and the role AWSServiceRoleForCloudHSM stay; logs cost cents."
        if left and left.unknown_clusters:
            yield f"warning: new since the run began, and not known to be its own: {', '.join(left.unknown_clusters)}"
        if self._record.is_open:
            yield "next: remove the cause, and run: scripts/acceptance --clean-up"
            if left and left.is_clean:
                yield f"  If {self._record.site.host} no longer exists, delete {self._record.record_file} instead."

    def _say_once(self, text: str) -> None:
        if text not in self._said:
            self._said.add(text)
            self._trial.tell(f"  {text}")


def _unless_in_deletion(row: Row, request: Callable[[], object]) -> Callable[[], object] | None:
    return None if row["State"] == "DELETE_IN_PROGRESS" else request
