"""Changes backups with cloudhsmv2. A change is sent once; reads are retried."""

from __future__ import annotations

from functools import cached_property
from typing import Any

from hsmctl.aws import control_plane as answers
from hsmctl.aws.cluster import Backup
from hsmctl.aws.control_plane import pages
from hsmctl.aws.errors import translated
from hsmctl.base.errors import Conflict
from hsmctl.connection import Service


class AwsBackups(Service):
    """Changes to the backups of this region, and their copies in other regions."""

    def copy(self, backup_id: str, region: str) -> None:
        """Start a copy to another region; AWS does not return the id of the copy."""
        with translated("cloudhsm:CopyBackupToRegion"):
            self._changes.copy_backup_to_region(BackupId=backup_id, DestinationRegion=region)

    def copies(self, backup_id: str, region: str) -> tuple[Backup, ...]:
        """The copies of a backup in another region."""
        return self._described(region, Filters={"sourceBackupIds": [backup_id]})

    def delete(self, backup_id: str) -> None:
        """Delete the backup; AWS keeps it for 7 days."""
        with translated("cloudhsm:DeleteBackup"):
            self._changes.delete_backup(BackupId=backup_id)

    def restore(self, backup_id: str) -> None:
        """Cancel a pending deletion."""
        with translated("cloudhsm:RestoreBackup"):
            self._changes.restore_backup(BackupId=backup_id)

    def retain(self, backup_id: str, *, for_ever: bool) -> None:
        """Exempt the backup from the retention policy, or apply the policy again."""
        with translated("cloudhsm:ModifyBackupAttributes"):
            self._changes.modify_backup_attributes(BackupId=backup_id, NeverExpires=for_ever)

    def policy(self, arn: str) -> str | None:
        """The backup's resource policy as JSON, or None; AWS can answer with an error if there is none."""
        try:
            with translated("cloudhsm:GetResourcePolicy"):
                policy: str | None = self.aws.client("cloudhsmv2").get_resource_policy(ResourceArn=arn).get("Policy")
        except Conflict:
            return None
        return policy

    def share(self, arn: str, policy: str | None) -> None:
        """Set the backup's resource policy; None deletes it."""
        if policy is None:
            with translated("cloudhsm:DeleteResourcePolicy"):
                self._changes.delete_resource_policy(ResourceArn=arn)
            return
        with translated("cloudhsm:PutResourcePolicy"):
            self._changes.put_resource_policy(ResourceArn=arn, Policy=policy)

    def shared(self) -> tuple[Backup, ...]:
        """The backups that other accounts share with this one."""
        return self._described(self.account.region, Shared=True)

    def _described(self, region: str, **request: object) -> tuple[Backup, ...]:
        with translated(f"cloudhsm:DescribeBackups in {region}"):
            answer_pages = pages(self.aws.client("cloudhsmv2", region).describe_backups, **request)
            return tuple(answers.backup(raw) for page in answer_pages for raw in page["Backups"])

    @cached_property
    def _changes(self) -> Any:  # noqa: ANN401 - one client for all operations
        return self.aws.changing()
